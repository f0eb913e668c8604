"""Queries → trees. The transcript's queries are replayed elsewhere, and the model checks what trees match."""

import contextlib
import math
import random

import pytest

from node.base.errors import CommandError
from node.base.steps import at_once
from node.config.config import Config
from node.search.arguments import Arguments
from node.search.index.schema import Field, FieldType, Schema, VectorOptions
from node.search.query import tree
from node.search.query.explain import explain
from node.search.query.options import QueryOptions
from node.search.query.parser import CLAUSES_MAX, QUERY_BYTES_MAX, parse_query
from node.search.query.tree import And, Not, Nothing, NumericRange, Or, Pattern, Tags, Word

TAG = Field(b"g", b"g", FieldType.TAG)
EXACT = Field(b"e", b"e", FieldType.TAG, is_case_sensitive=True, indexes_empty=True, indexes_missing=True)
NUMBER = Field(b"n", b"n", FieldType.NUMERIC)
DOTTED = Field(b"$.a", b"$.a", FieldType.NUMERIC)
GRAPH = Field(b"v", b"v", FieldType.VECTOR, vector=VectorOptions(b"HNSW", b"FLOAT32", 1, b"L2"))
OTHERS = (
    Field(b"t", b"t", FieldType.TEXT, indexes_empty=True),
    Field(b"u", b"u", FieldType.TEXT),
    Field(b"off", b"off", FieldType.TEXT, is_indexed=False),
    Field(b"at", b"at", FieldType.GEO),
    Field(b"s", b"s", FieldType.GEOSHAPE),
)
SCHEMA = Schema(b"i", b"1", (TAG, EXACT, NUMBER, DOTTED, GRAPH, *OTHERS))
PARAMS = [b"PARAMS", b"10", b"q", b"1234", b"k", b"3", b"m", b"-2", b"p", b"X} | -y*", b"s", b"POINT(1 2)"]
CONFIG = Config()
T = frozenset([b"t"])
X, Y, Z = Word(b"x"), Word(b"y"), Word(b"z")


def parsed(text: str | bytes, options: str = "DIALECT 2") -> tree.QueryNode:
    args, read = Arguments([*PARAMS, *options.encode().split()], 0), QueryOptions(CONFIG)
    while args:
        assert read.take(args.keyword(), args)
    return parse_query(text.encode() if isinstance(text, str) else text, SCHEMA, read)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("X, y!", And([X, Y])),
        ("ÄRGER", Word("ärger".encode())),
        (r"x\-y\ z", Word(b"x-y z")),
        ("x-19", And([X, Word(b"19")])),
        ("x'y z'x", And([X, Y, Z, X])),
        ("the x | -a | (of)", X),
        ("(the)=>{$weight: 2}", Nothing()),
        ('"X, the y"', And([Word(b"x", None, True), Word(b"y", None, True)], 0, True)),
        ('@t:""', Word(b"", T, True)),
        ("@off:x", Nothing()),
        (r"x\*y*", Pattern(b"x*y", rb"x\*y*")),
        (r"w'X\?[?*'", Pattern(b"x?[", rb"x\?\[?*")),
        ("%%xy%%", tree.Fuzzy(b"xy", 2)),
        ("(x y) => { $weight: 0.5; $slop: $k; $inorder: true; }", And([X, Y], 3, True, weight=0.5)),
        (
            r"@g:{ A b |the| x\@y\.z\-1\  | 'q|r' | -1.5}",
            Tags(TAG, [b"a b", b"the", b"x@y.z-1", b"q|r", b"-1.5"]),
        ),
        (r'@e:{Ab|""|a\*|*B?}', Tags(EXACT, [b"Ab", b"", b"a*", Pattern(b"", rb"*B\?")])),
        ("@n:[(1e-3, +inf]", NumericRange(NUMBER, 0.001, math.inf, True)),
        ("@n:[$m (-$m]", NumericRange(NUMBER, -2, 2, False, True)),
        ("@n < -1e+3", NumericRange(NUMBER, -math.inf, -1000, False, True)),
        ("@n!=$k", Not(NumericRange(NUMBER, 3, 3))),
        (r"@\$\.a:[1]", NumericRange(DOTTED, 1, 1)),
        ("-ismissing(@e)", Not(tree.Missing(EXACT))),
        (
            "@v:[VECTOR_RANGE $k $q]=>{$EPSILON: 0.5; $YIELD_DISTANCE_AS: d}",
            tree.VectorRange(GRAPH, b"q", 3, 0.5, b"d"),
        ),
    ],
)
def test_clauses(text: str, expected: tree.QueryNode) -> None:
    assert parsed(text) == expected


@pytest.mark.parametrize(
    ("text", "old", "new"),
    [
        ("-x y", "-(x y)", "(-x) y"),
        ("~x y", "~(x y)", "(~x) y"),
        ("@t:x y", "@t:(x y)", "(@t:x) y"),
        ("@t:x|y", "@t:(x|y)", "(@t:x)|y"),
        ("x y|z", "(x y)|z", "(x y)|z"),
        ("@g:{x}|@g:{y} z", "(@g:{x}|@g:{y}) z", "@g:{x}|(@g:{y} z)"),
    ],
)
def test_precedence_depends_on_the_dialect(text: str, old: str, new: str) -> None:
    assert parsed(text, "DIALECT 1") == parsed(old)
    assert parsed(text, "DIALECT 4") == parsed(new)


def test_dialect_1_tolerates_unknown_fields_and_dollar_signs() -> None:
    assert parsed("$100 | (@nope:x) | @t:{y}", "") == Or([Word(b"100"), Nothing(), Nothing()])


def test_options_apply_to_words() -> None:
    assert parsed("the", "NOSTOPWORDS INFIELDS 1 t") == Word(b"the", T)
    assert parsed("x @u:y @t|u:z", "INFIELDS 1 t DIALECT 2") == And([Word(b"x", T), Nothing(), Word(b"z", T)])


def test_a_parameter_is_never_syntax() -> None:
    assert parsed("$p") == And([X, Y])
    assert parsed("$p*") == Pattern(b"x} | -y*", rb"x} | -y\**")
    assert parsed("@e:{$p | $p*}") == Tags(EXACT, [b"X} | -y*", Pattern(b"X} | -y*", rb"X} | -y\**")])
    assert parsed('"$p"') == Word(b"p", None, True)


@pytest.mark.parametrize(
    "text",
    [
        "x=>[KNN 3 @v $q EF_RUNTIME 3 HYBRID_POLICY ADHOC_BF AS d]",
        "(x) => [knn $k @v $q as d hybrid_policy adhoc_bf batch_size 5 ef_runtime $k]",
        "x=>[KNN 3 @v $q]=>{$EF_RUNTIME:$k;$HYBRID_POLICY:ADHOC_BF;$SHARD_K_RATIO:1;$YIELD_DISTANCE_AS:d}",
    ],
)
def test_spellings_of_knn(text: str) -> None:
    assert parsed(text) == tree.Nearest(X, GRAPH, b"q", 3, b"d", 3, True)


def test_queries_of_valkeys_clients_need_no_dialect() -> None:
    among = And([Tags(TAG, [b"a-1"]), Tags(TAG, [b"b-c"])])
    assert parsed("@g:{a-1} @g:{b-c} =>[KNN 3 @v $q]", "") == tree.Nearest(
        among, GRAPH, b"q", 3, b"__v_score"
    )


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("(x", "Syntax error at offset 1 near x"),
        ("x) y", "Syntax error at offset 1"),
        ("x | | y", "Syntax error at offset 4"),
        ('"x', "Syntax error at offset 0"),
        ("@g:{}", "Syntax error"),
        ("@g:{a-b}", "Syntax error"),
        ("(*=>[KNN 3 @v $q])", "Syntax error"),
        ("*=>[KNN 3 @v $q] x", "Syntax error"),
        ("*=>[KNN -1 @v $q]", "Invalid value"),
        ("*=>[KNN 1 @v $q WHAT 1]", "Invalid option"),
        ("x=>{$what: 1}", "Invalid attribute what"),
        ("x=>{$weight: inf}", "Invalid value"),
        ("x=>{$phonetic: maybe}", "phonetic"),
        ("@n:[nan 1]", "Bad lower range"),
        ("@n:[1 $p]", "Bad upper range"),
        ("@at:[181 0 1 m]", "Invalid value"),
        ("@s:[WITHIN $p]", "Invalid WKT"),
        ('@g:{""}', "INDEXEMPTY"),
        ('@u:""', "INDEXEMPTY"),
        pytest.param("(" * 10**5, "nested too deeply", id="parentheses"),
        pytest.param("-~@t:" * 10**4, "nested too deeply", id="operators"),
        pytest.param("x " * (CLAUSES_MAX + 1), "too many clauses", id="words"),
        pytest.param("@g:{" + "x|" * CLAUSES_MAX + "x}", "too many clauses", id="tags"),
        pytest.param("x" * (QUERY_BYTES_MAX + 1), "too long", id="text"),
        pytest.param(" " * (QUERY_BYTES_MAX - 2) + "$p", "too long", id="parameter"),
    ],
)
def test_errors(text: str, error: str) -> None:
    with pytest.raises(CommandError, match=error):
        parsed(text)


PIECES = [
    *b"""
    x the y* *yz %x% w'x?' "x 'x ( ) | - ~ * @t: @t|u: @g:{ @e:{ @n:[ @at:[ @v:[ @s:[ @n>= @nope: { } [ ] =>
    =>[ =>{ KNN VECTOR_RANGE WITHIN AS @v $q $k $p $s $nope $weight: $slop: ; 1 -1 1e999 inf km
    ismissing(@e) \\ \\\\ " ' $ @ % , @g:{x} @n:[1,2] =>[KNN,1,@v,$q] =>{$weight:2} @s:[WITHIN,$s]
    @at:[1,2,3,m] @v:[VECTOR_RANGE,1,$q]
    """.split(),
    *(b" ", b" ", b"\0", b"\xff", b"\xc3", b"\n"),
]


@pytest.mark.parametrize("dialect", [b"1", b"2"])
def test_random_text_is_explained_or_refused(dialect: bytes) -> None:
    rng, accepted = random.Random(dialect), 0
    for _ in range(10000):
        text = rng.choice([b"", b" "]).join(rng.choices(PIECES, k=rng.randint(1, 7)))
        with contextlib.suppress(CommandError):
            accepted += bool(at_once(explain(SCHEMA, CONFIG, [b"", b"", text, *PARAMS, b"DIALECT", dialect])))
    assert accepted > 500
