"""Definitions, documents and queries for the search commands. All have the same few fields, so they match."""

import json
import struct

from random_commands.values import EDGE_FLOATS, EDGE_INTEGERS, MAX, SHORT, Source, Values, either, one_of

_WORDS = ("red", "kettle", "kettles", "the", "boiling", "Café", "a-b", "7")
_FIELDS = {
    b"t": ("TEXT", "TEXT SORTABLE WEIGHT 2", "TEXT NOSTEM INDEXEMPTY"),
    b"g": ("TAG", "TAG SORTABLE INDEXMISSING", "TAG CASESENSITIVE SEPARATOR - INDEXEMPTY"),
    b"n": ("NUMERIC", "NUMERIC SORTABLE"),
    b"p": ("GEO",),
    b"v": (
        "VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2",
        "VECTOR HNSW 8 TYPE FLOAT32 DIM 2 DISTANCE_METRIC COSINE M 4",
    ),
}
_VECTOR = struct.pack("<2f", 1, 2)
QUERIES = (
    b"*", b"kettle", b"-red | boil*", b'"red kettle" | %cafe%', b"@g:{red | a\\-b}", b"@n:[(0 5]",
    b"@p:[3 3 400 km]", b"@v:[VECTOR_RANGE 9 $v]",
)  # fmt: skip
"""Each copy of an index must give the same results for these."""
PARAMETERS = [b"PARAMS", b"2", b"v", _VECTOR, b"DIALECT", b"2"]

_NAME = one_of("i", "i", "i", "j", "alias", edges=("", "x y", b"\xff\r\n"))
_FIELD = one_of(*_FIELDS, edges=("", "x", "$", "$.[", "__key"))
_WORD = one_of(*_WORDS, edges=("", b"\xff", "x" * 300))
_EXPRESSION = one_of("@n>2", "@n*2", "upper(@t)", "exists(@g)", edges=("", "(", "@x", "1/0", "(" * 300))
_OTHER_QUERY = one_of(
    *("*=>[KNN 2 @v $v]", "(@n:[0 9])=>[KNN 3 @v $v AS d]", "~red @t:ketle", "ismissing(@g)", "w'k?t*'"),
    r'@g:{"a\-b" | "c:\t"*}',
    edges=("", "(", "@n:[", "@x:y", "$x", b"\xff", "(" * 300, f"*=>[KNN {MAX} @v $v]"),
)
_OPTIONS = (
    "NOCONTENT|VERBATIM|WITHSCORES|WITHSORTKEYS|WITHPAYLOADS|RETURN 2 t n|RETURN 3 g AS x|SORTBY n DESC|"
    "SORTBY t|LIMIT 1 3|SLOP 1|INORDER|INFIELDS 1 t|INKEYS 1 hash:0|FILTER n 1 5|GEOFILTER p 3 3 400 km|"
    "HIGHLIGHT|SUMMARIZE LEN 2|SCORER TFIDF|LANGUAGE german|DIALECT 3|FORMAT STRING"
)
_STEPS = (
    "GROUPBY 1 @g REDUCE COUNT 0 AS n|GROUPBY 0 REDUCE SUM 1 @n AS n REDUCE QUANTILE 2 @n 0.5|"
    "GROUPBY 1 @n REDUCE FIRST_VALUE 4 @t BY @n ASC|APPLY @n/2 AS n|APPLY split(@t) AS g|"
    "SORTBY 2 @n DESC|FILTER @n>2|LIMIT 1 3"
)
_FUSIONS = "KNN 2 K 3|RANGE 2 RADIUS 9|FILTER @n>2|COMBINE RRF 2 WINDOW 3|COMBINE LINEAR 4 ALPHA 1 BETA 2"


def _text(values: Values) -> str:
    return " ".join(values.pick(_WORDS) for _ in range(values.below(4)))


def writing_of_document(values: Values) -> list[bytes]:
    """Now and then a field has a value that cannot be indexed."""
    x, y = values.below(8), values.below(8)
    fields = {"t": _text(values), "g": values.pick(_WORDS), "n": x, "p": f"{x},{y}", "v": [x + 1, y]}
    fields = {name: value for name, value in fields.items() if values.random() < 0.8} or {"n": 0}
    if values.is_edge():
        fields[values.pick("npv")] = "x"
    number = values.below(12)
    if values.random() < 0.4:
        return [b"JSON.SET", b"%bjson:%d" % (values.prefix, number), b"$", json.dumps(fields).encode()]
    request = [b"HSET", b"%bhash:%d" % (values.prefix, number)]
    for name, value in fields.items():
        request += name.encode(), struct.pack("<2f", *value) if type(value) is list else str(value).encode()
    return request


def repair_definition(values: Values, request: list[bytes]) -> None:
    upper = [argument.upper() for argument in request]
    del request[upper.index(b"SCHEMA") + 1 :]
    for name, kinds in _FIELDS.items():
        request += [b"$." + name, b"AS", name] if b"JSON" in upper else [name]
        request += values.pick(kinds).encode().split()


def repair_alteration(values: Values, request: list[bytes]) -> None:
    name = values.pick(list(_FIELDS))
    del request[[argument.upper() for argument in request].index(b"ADD") + 1 :]
    request += name, b"AS", b"alias%d" % values.below(3), *values.pick(_FIELDS[name]).encode().split()


def _phrases(values: Values, choices: str) -> list[bytes]:
    """A few of the choices, which `|` separates. Now and then an argument is an extreme value."""
    chosen = [values.pick(choices.split("|")) for _ in range(values.below(4))]
    arguments = " ".join(chosen).encode().split()
    if arguments and values.is_edge():
        arguments[values.below(len(arguments))] = values.pick((*EDGE_INTEGERS, *EDGE_FLOATS, *SHORT))
    return arguments


def repair_search(values: Values, request: list[bytes]) -> None:
    request[3:] = *_phrases(values, _OPTIONS), *PARAMETERS[: 6 if b"$" in request[2] else 4]


def repair_aggregation(values: Values, request: list[bytes]) -> None:
    cursor = [b"WITHCURSOR", b"COUNT", b"2"] if not values.deterministic and values.random() < 0.2 else []
    request[3:] = *PARAMETERS, *cursor, b"LOAD", b"3", b"@t", b"@g", b"@n", *_phrases(values, _STEPS)


def repair_hybrid(values: Values, request: list[bytes]) -> None:
    del request[2 : [each.upper() for each in request].index(b"SEARCH", 2)]
    request[5:] = b"@v", b"$v", *_phrases(values, _FUSIONS), *_phrases(values, _STEPS), *PARAMETERS[:4]
    request[2:2] = values.pick(([], [b"2"]))


def _prefix(values: Values) -> bytes:
    return values.prefix + values.pick((b"", b"hash:", b"json:", b"hash:1"))


SOURCES: list[tuple[str, str, Source]] = [
    # As in sources.py.
    ("ft.sug*", "string prefix", either(_WORD, Values.element)),
    ("ft.sug*", "max", Values.amount),
    ("ft.config", "option", one_of("TIMEOUT", "MAXEXPANSIONS", "*", edges=("", "x"))),
    ("ft.*", "index dictionary", _NAME),
    ("ft.*", "alias", one_of("alias", edges=("", "i"))),
    ("ft.*", "query", either(one_of(*QUERIES), one_of(*QUERIES), _OTHER_QUERY)),
    ("ft.*", "prefix", _prefix),
    ("ft.*", "filter", _EXPRESSION),
    ("ft.*", "language", one_of("english", "german", edges=("", "x"))),
    ("ft.*", "field language-field score-field payload-field", _FIELD),
    ("ft.*", "word term group", _WORD),
    ("ft.*", "dialect", one_of(1, 2, 2, 3, 4, edges=(0, 5, "x"))),
    ("ft.spellcheck", "distance", one_of(1, 2, 4, edges=(0, 5, "x"))),
    ("ft.tagvals", "timeout", one_of(0, 60_000, edges=(-1, "x", MAX))),
    ("ft.create", "score", one_of(1, 0.5, edges=(2, "nan"))),
    ("ft.create", "seconds", one_of(100_000, edges=(-1, "x", MAX))),
]
