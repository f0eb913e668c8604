"""The text of a query → its tree, by recursive descent. docs/search-queries.md describes the language.

    query        = union ["=>[KNN" ... "]" [attributes]]
    union        = intersection {"|" intersection}
    intersection = clause {clause}
    clause       = ("-" | "~" | "@field:") clause | ("(" union ")" | term | predicate) [attributes]

In dialect 1 `|` binds tighter than an intersection, but adjacent words are one clause. A clause of stop
words is None, and drops out of what contains it. A parameter is looked up after its place has been parsed, so
its value is never syntax.

Applications send the same text again and again with another vector, so the trees of such queries are kept.
"""

import re
from itertools import chain
from typing import cast

from node.base.errors import CommandError
from node.search.arguments import shown
from node.search.index.schema import Field, FieldType, Schema
from node.search.index.shapes import RELATIONS, parse_geometry
from node.search.index.tokens import fold, words_in
from node.search.query import clauses
from node.search.query.clauses import escaped, pattern_of, set_attributes, unescaped
from node.search.query.options import QueryOptions
from node.search.query.tree import (
    DEPTH_MAX,
    And,
    Everything,
    Fuzzy,
    Missing,
    Not,
    Nothing,
    Optional,
    Or,
    Pattern,
    QueryNode,
    Shape,
    Tags,
    Word,
)

QUERY_BYTES_MAX = 1 << 18  # with the parameters that stand for anything but a vector
CLAUSES_MAX = 16384
KEPT_MAX = 32  # trees of one index
KEPT_BYTES_MAX = 1024  # the tree of a longer query is not kept

Fields = frozenset[bytes] | None
Found = re.Match[bytes]


def _compile(pattern: bytes) -> re.Pattern[bytes]:
    for name, part in (
        (b"WORD", rb"(?:[\w\x80-\xff]++|\\.)+"),
        (b"LETTER", rb"[\w\x80-\xff]"),
        (b"IN_DOUBLE", rb'(?:[^"\\]++|\\.)*'),
        (b"IN_SINGLE", rb"(?:[^'\\]++|\\.)*"),
    ):
        pattern = pattern.replace(name, part)
    return re.compile(pattern, re.DOTALL | re.VERBOSE)


# Matches everywhere. It first skips blanks, and punctuation that means nothing where it stands.
_TOKEN = _compile(
    rb"""(?: [\x00-\x20!\#&+,./<>?^`\x7f]++ | =(?!>) | \$(?!LETTER) | (?<=LETTER)(?:'|-(?=\d))
           | '(?!IN_SINGLE') | \\\Z )*
    (?: (?P<end>\Z)
      | (?P<field>@(?P<names>WORD(?:\|WORD)*) \s*+
           (?: :\s*+(?P<bracket>[\[{])? | (?P<operator>[<>!=]=|[<>]) ))
      | (?P<open>\() | (?P<close>\)) | (?P<or>\|) | (?P<not>-) | (?P<optional>~)
      | (?P<knn>=>\s*+\[) | (?P<attributes>=>\s*+\{)
      | (?P<wildcard>w'IN_SINGLE')
      | (?P<missing>(?i:ismissing)\s*+\(\s*+@(?P<name>WORD)\s*+\))
      | (?P<affix>\*\$?WORD\*? | \$?WORD\*)
      | (?P<word>\$?WORD)
      | (?P<star>\*)
      | (?P<phrase>"IN_DOUBLE" | 'IN_SINGLE')
      | (?P<fuzzy>(?P<marks>%{1,3})\$?WORD(?P=marks))
      | (?P<other>.) )"""
)
_TAG = _compile(
    rb"""\s*+ (?: (LETTER++) | (\*? (?:\s*+(?:"IN_DOUBLE"|'IN_SINGLE'))++ \*?) | w'(IN_SINGLE)'
                | ((?:\s*+(?:[^\s|{}\\]++|\\.))++) )
    \s*+ (?: (\|) | \} )"""
)
_QUOTED = _compile(rb""" "IN_DOUBLE" | 'IN_SINGLE' """)
_TAG_PARAMETER = _compile(rb"(?<![^\s*]) (\$LETTER++) (?![^\s*])")
_ESCAPE_OR_HYPHEN = _compile(rb"\\. | (?<=\S)-\d?")
_ESCAPE = _compile(rb"\\.")
_ESCAPE_IN_QUOTES = _compile(rb"\\([\s!-/:-@\[-`{-~])")  # elsewhere a backslash stands for itself
_OPERAND = _compile(rb"\s*+([-+]?\$?[\w.]++(?:(?<=[eE])[-+]\d+)?)")
_ATTRIBUTE = _compile(rb"\s*+ (?: \$(\w++) \s*+:\s*+ ([^\s;}]++) \s*+ (?:;|(?=\})) | \} )")
_NEAR = _compile(rb"\s*+@?(LETTER{1,128}|.?)")
_LAST_WORD = _compile(rb"(LETTER+)[^\w\x80-\xff]*\Z")
_HAS_VECTOR_CLAUSE = _compile(rb"=>\s*+\[ | \[\s*+(?i:VECTOR_RANGE)")
_ENDS_INTERSECTION = frozenset(("end", "close", "or", "knn"))
_DOLLAR, _STAR, _HYPHEN = b"$*-"


def parse_query(text: bytes, schema: Schema, options: QueryOptions) -> QueryNode:
    """Parses a query into its tree. Raises CommandError."""
    if len(text) > QUERY_BYTES_MAX:
        raise _too_long()
    if text.isalnum():
        word = text.lower()
        is_dropped = options.has_stop_words and word in schema.stop_words
        return Nothing() if is_dropped else Word(word, options.in_fields)
    if text == b"*":
        return Everything()
    return (
        _with_parameters(text, schema, options) if options.params else _Parser(text, schema, options).query()
    )


def _with_parameters(text: bytes, schema: Schema, options: QueryOptions) -> QueryNode:
    """Parses a query, or reuses a cached tree whose parameters have the same values."""
    settings = options.dialect, options.names_dialect, options.has_stop_words, options.in_fields
    key = text, settings, options.affix_min, *options.params
    kept: tuple[QueryNode, dict[bytes, bytes]] | None = schema.trees.get(key)
    if kept is not None and kept[1].items() <= options.params.items():
        return kept[0]
    parser = _Parser(text, schema, options)
    root = parser.query()
    names = chain(options.params, options.in_fields or ())
    if parser.has_vector and parser.size + sum(map(len, names)) <= KEPT_BYTES_MAX:
        if len(schema.trees) == KEPT_MAX:
            schema.trees.clear()
        schema.trees[key] = root, parser.values
    return root


def _too_long() -> CommandError:
    return CommandError(b"Query is too long: the limit is %d bytes" % QUERY_BYTES_MAX)


def _joined(kind: type[And] | type[Or], nodes: list[QueryNode | None]) -> QueryNode | None:
    children = [node for node in nodes if node is not None]
    return kind(children) if len(children) > 1 else children[0] if children else None


class _Parser:
    """Parses a query by recursive descent.

    `token` is the next one, which has not been consumed, and `kind` the name of its group.
    """

    def __init__(self, text: bytes, schema: Schema, options: QueryOptions) -> None:
        self.text, self.schema, self.options = text, schema, options
        # Valkey's clients send vector queries without a dialect.
        self.is_old = options.dialect == 1 and (options.names_dialect or not _HAS_VECTOR_CLAUSE.search(text))
        self.depth = self.clauses = 0
        self.size = len(text)
        self.values: dict[bytes, bytes] = {}  # of the parameters that are in the tree
        self.has_vector = False
        self.is_bare = False  # the query is an intersection without parentheses
        self._scan(0)

    def query(self) -> QueryNode:
        if self.kind == "end":
            return Nothing()
        node = self._group(self.options.in_fields) or Nothing()
        if self.kind == "knn":
            if self.is_old or (self.is_bare and self.options.names_dialect):
                at = self.token.start("knn") if self.is_old else self.token.end() - 1
                raise CommandError(b"Syntax error at offset %d near >[" % at)
            node = self._nearest(node)
        if self.kind != "end":
            raise self._unexpected()
        return node

    # Scanning

    def _scan(self, at: int) -> None:
        token = _TOKEN.match(self.text, at)
        assert token is not None
        self.token, self.kind = token, token.lastgroup or ""

    def _error(self, at: int, what: bytes = b"Syntax error") -> CommandError:
        near = cast(Found, _NEAR.match(self.text, at))[1]
        if not near and (last := _LAST_WORD.search(self.text, max(0, len(self.text) - 128))):
            at, near = last.start(), last[1]
        return CommandError(b"%b at offset %d near %b" % (what, at, near))

    def _unexpected(self) -> CommandError:
        return self._error(self.token.start(self.kind))

    def _count(self, added: int = 1) -> None:
        self.clauses += added
        if self.clauses > CLAUSES_MAX:
            raise CommandError(b"Query has too many clauses: the limit is %d" % CLAUSES_MAX)

    def _is_parameter(self, word: bytes) -> bool:
        """Whether a word refers to a parameter.

        In dialect 1 a dollar sign is punctuation, unless the parameter exists.
        """
        return word[:1] == b"$" and (not self.is_old or word[1:] in self.options.params)

    def _parameter(self, word: bytes) -> bytes:
        """Returns the name of the parameter that a word refers to."""
        if word[1:] not in self.options.params:
            raise CommandError(b"No such parameter `%b`" % shown(word[1:]))
        return word[1:]

    def _vector(self, word: bytes) -> bytes:
        self.has_vector = True
        return self._parameter(word)

    def _value(self, word: bytes) -> bytes:
        """Returns a parameter's value, or else the word itself."""
        if word[0] != _DOLLAR:
            return unescaped(word)
        name = self._parameter(word)
        value = self.values[name] = self.options.params[name]
        self.size += len(value)
        if self.size > QUERY_BYTES_MAX:
            raise _too_long()
        return value

    def _number(self, word: bytes) -> bytes:
        """Substitutes the parameter in a number, where it may follow `(` and a sign."""
        if _DOLLAR not in word:
            return word
        before, dollar, name = word.partition(b"$")
        number = before + self._value(dollar + name)
        return number.replace(b"--", b"+").replace(b"+-", b"-").replace(b"-+", b"-").replace(b"++", b"+")

    def _field(self, name: bytes, at: int, *kinds: FieldType) -> Field | None:
        """Looks up a field; None if nothing can match."""
        field = self.schema.by_name.get(name) or self.schema.by_name.get(unescaped(name))
        if field is not None and field.kind in kinds:
            return field if field.is_indexed else None
        if self.is_old:
            return None
        raise self._error(at, b"Unknown field" if field is None else b"Expected a %b field" % kinds[0].value)

    # Operators

    def _group(self, fields: Fields) -> QueryNode | None:
        if self.kind == "star":
            self._scan(self.token.end())
            return Everything()
        return self._intersection(fields) if self.is_old else self._union(fields)

    def _union(self, fields: Fields) -> QueryNode | None:
        operand = self._clause if self.is_old else self._intersection
        node = operand(fields)
        if self.kind != "or":
            return node
        nodes = [node]
        while self.kind == "or":
            self._scan(self.token.end())
            nodes.append(operand(fields))
        return _joined(Or, nodes)

    def _intersection(self, fields: Fields) -> QueryNode | None:
        operand = self._union if self.is_old else self._clause
        node = operand(fields)
        if self.kind in _ENDS_INTERSECTION:
            return node
        nodes = [node]
        while self.kind not in _ENDS_INTERSECTION:
            nodes.append(operand(fields))
        self.is_bare = self.depth == 0
        return _joined(And, nodes)

    def _clause(self, fields: Fields) -> QueryNode | None:
        self._count()
        self.depth += 1
        if self.depth > DEPTH_MAX:
            raise CommandError(b"Query is nested too deeply: the limit is %d levels" % DEPTH_MAX)
        token, kind = self.token, self.kind
        if kind == "field":
            node = self._predicate(token)
        elif kind == "open":
            self._scan(token.end())
            node = self._group(fields)
            if self.kind != "close":
                raise self._unexpected()
            self._scan(self.token.end())
        elif kind in ("not", "optional"):
            self._scan(token.end())
            node = self._clause(fields)
            node = node and (Not(node) if kind == "not" else Optional(node))
        else:
            node = self._term(fields)
            if self.is_old and kind == "word" and self.kind == "word":
                node = self._adjacent_words(node, fields)
        while self.kind == "attributes":
            self._attributes(node or Nothing())
        self.depth -= 1
        return node

    def _adjacent_words(self, first: QueryNode | None, fields: Fields) -> QueryNode | None:
        nodes = [first]
        while self.kind == "word":
            self._count()
            nodes.append(self._term(fields))
        return _joined(And, nodes)

    def _attributes(self, node: QueryNode) -> None:
        at = self.token.end()
        while found := _ATTRIBUTE.match(self.text, at):
            at = found.end()
            if found[1] is None:
                return self._scan(at)
            self._count()
            set_attributes(node, [(found[1], self._value(found[2]))])
        raise self._error(at)

    # Text

    def _term(self, fields: Fields) -> QueryNode | None:
        token, kind = self.token, self.kind
        text = token[kind]
        node: QueryNode | None
        if kind == "word" and text[0] != _DOLLAR:
            word = fold(unescaped(text))
            is_dropped = self.options.has_stop_words and word in self.schema.stop_words
            node = None if is_dropped else Word(word, fields)
        elif kind == "word":
            node = self._words(self._literal(text), fields, is_phrase=False)
        elif kind == "phrase":
            node = self._words(text[1:-1], fields, is_phrase=True)
        elif kind == "affix":
            start, end = text[0] == _STAR, _ESCAPE.sub(b"_", text)[-1] == _STAR
            word = fold(self._literal(text[start : len(text) - end]))
            glob = b"*" * start + escaped(word) + b"*" * end
            is_long = len(word) >= self.options.affix_min
            node = Pattern(b"" if start else word, glob, fields) if is_long else Nothing()
        elif kind == "wildcard":
            node = pattern_of(fold(self._wildcards(text[2:-1])), b"*?", fields)
        elif kind == "fuzzy":
            distance = len(token["marks"])
            node = Fuzzy(fold(self._literal(text[distance:-distance])), distance, fields)
        elif kind == "missing":
            node = self._missing(token["name"], token.start("name") - 1)
        else:
            raise self._unexpected()
        self._scan(token.end())
        return node if fields is None or fields or kind == "missing" else Nothing()

    def _literal(self, word: bytes) -> bytes:
        return self._value(word) if self._is_parameter(word) else unescaped(word.removeprefix(b"$"))

    def _wildcards(self, text: bytes) -> bytes:
        return self._value(text) if self._is_parameter(text) else text

    def _words(self, text: bytes, fields: Fields, *, is_phrase: bool) -> QueryNode | None:
        """Splits the text as that of a document is split."""
        if not text:
            by_name = self.schema.by_name
            _check_empty([by_name[name] for name in fields or by_name if name in by_name])
            return Word(b"", fields, True)
        words = words_in(text)
        self._count(len(words))
        dropped = self.schema.stop_words if self.options.has_stop_words else ()
        node = _joined(And, [Word(word, fields, is_phrase) for word, _, _ in words if word not in dropped])
        if is_phrase and isinstance(node, And):
            node.slop, node.in_order = 0, True
        return node

    # Fields

    def _predicate(self, token: Found) -> QueryNode | None:
        names, bracket, operator = token.group("names", "bracket", "operator")
        at = token.start("field")
        if bracket == b"{":
            return self._tags(self._field(names, at, FieldType.TAG), token.end())
        if bracket:
            return self._bracketed(names, at)
        if operator:
            field = self._field(names, at, FieldType.NUMERIC)
            operand = _OPERAND.match(self.text, token.end())
            if operand is None:
                raise self._error(token.end())
            self._scan(operand.end())
            return clauses.comparison_of(field, operator, self._number(operand[1])) if field else Nothing()
        listed = [names] if unescaped(names) in self.schema.by_name else names.split(b"|")
        self._count(len(listed) - 1)
        fields = frozenset(field.name for name in listed if (field := self._field(name, at, FieldType.TEXT)))
        if self.options.in_fields is not None:
            fields &= self.options.in_fields
        self._scan(token.end())
        return self._union(fields) if self.is_old else self._clause(fields)

    def _missing(self, name: bytes, at: int) -> QueryNode:
        field = self._field(name, at, *FieldType)
        if field is not None and not field.indexes_missing:
            raise self._error(at, b"'ismissing' requires defining the field with 'INDEXMISSING'")
        return Missing(field) if field else Nothing()

    def _tags(self, field: Field | None, at: int) -> QueryNode:
        values: list[bytes | Pattern] = []
        folded = bytes if field is None or field.is_case_sensitive else fold
        while found := _TAG.match(self.text, at):
            word, quoted, wildcards, other, has_more = found.groups()
            if word:
                values.append(folded(word))
            elif quoted or other:
                text, is_pattern = _quoted_tag(quoted) if quoted else self._tag(other, at)
                values.append(pattern_of(folded(text), b"*") if is_pattern else folded(text.strip()))
            else:
                values.append(pattern_of(folded(self._wildcards(wildcards)), b"*?"))
            at = found.end()
            if not has_more:
                self._scan(at)
                if field is not None and b"" in values:
                    _check_empty([field])
                return Tags(field, values) if field else Nothing()
            self._count()
        raise self._error(at)

    def _tag(self, text: bytes, at: int) -> tuple[bytes, bool]:
        """The value of a tag without quotes, and whether it is a pattern, which keeps its escapes."""
        pieces = _TAG_PARAMETER.split(text) if _DOLLAR in text else [text]
        self._count(len(pieces) // 4)
        is_pattern = _STAR in text and _STAR in _ESCAPE.sub(b"_", text)
        for number, piece in enumerate(pieces):
            if number % 2 and self._is_parameter(piece):
                pieces[number] = escaped(self._value(piece)) if is_pattern else self._value(piece)
            else:
                literal = self._hyphenated(piece, at) if _HYPHEN in piece else piece
                pieces[number] = literal if is_pattern else unescaped(literal)
        return b"".join(pieces), is_pattern

    def _hyphenated(self, text: bytes, at: int) -> bytes:
        """Applies Redis's rules for hyphens.

        Redis reads `ab-1` as the word `ab` and the number `-1`, and refuses `ab-c`.
        """
        if not self.options.names_dialect or _HYPHEN not in _ESCAPE.sub(b"_", text):
            return text
        if b"-" in _ESCAPE_OR_HYPHEN.findall(text):
            raise self._error(at)
        return _ESCAPE_OR_HYPHEN.sub(lambda each: b" " * (each[0][0] == _HYPHEN) + each[0], text)

    def _words_in_brackets(self) -> list[bytes]:
        """Consumes them, with the token that ends with the opening bracket."""
        start = self.token.end()
        end = self.text.find(b"]", start)
        if end < 0:
            raise self._error(len(self.text))
        self._scan(end + 1)
        return self.text[start:end].replace(b",", b" ").replace(b"( ", b"(").split()

    def _bracketed(self, name: bytes, at: int) -> QueryNode:
        start = self.token.end()
        words = self._words_in_brackets()
        first = words[0].upper() if words else b""
        if len(words) == 2 and first in RELATIONS and words[1][0] == _DOLLAR:
            if field := self._field(name, at, FieldType.GEOSHAPE):
                return Shape(field, first, parse_geometry(self._value(words[1])))
        elif len(words) == 2 or (len(words) == 1 and first[:1] != b"("):
            if field := self._field(name, at, FieldType.NUMERIC):
                return clauses.range_of(field, self._number(words[0]), self._number(words[-1]))
        elif len(words) == 3 and first == b"VECTOR_RANGE" and words[2][0] == _DOLLAR:
            if field := self._field(name, at, FieldType.VECTOR):
                return clauses.vector_range_of(field, self._number(words[1]), self._vector(words[2]))
        elif len(words) == 4:
            if field := self._field(name, at, FieldType.GEO):
                return clauses.circle_of(field, *map(self._number, words))
        else:
            raise self._error(start)
        return Nothing()

    def _nearest(self, among: QueryNode) -> QueryNode:
        start = self.token.end()
        words = self._words_in_brackets()
        is_complete = len(words) >= 4 and len(words) % 2 == 0
        if not is_complete or words[0].upper() != b"KNN" or words[2][:1] != b"@" or words[3][0] != _DOLLAR:
            raise self._error(start)
        field = self._field(words[2][1:], self.text.find(b"@", start), FieldType.VECTOR)
        if field is None:
            return Nothing()
        node = clauses.nearest_of(among, field, self._value(words[1]), self._vector(words[3]))
        self._count(len(words) // 2)
        set_attributes(node, zip(words[4::2], map(self._value, words[5::2]), strict=True))
        if self.kind == "attributes":
            self._attributes(node)
        return node


def _quoted_tag(text: bytes) -> tuple[bytes, bool]:
    """Like `_Parser._tag`, for strings in quotes, which a star may precede and follow."""
    value = b" ".join([_ESCAPE_IN_QUOTES.sub(rb"\1", each[1:-1]) for each in _QUOTED.findall(text)])
    start, end = text[0] == _STAR, text[-1] == _STAR
    return (b"*" * start + escaped(value) + b"*" * end, True) if start or end else (value, False)


def _check_empty(fields: list[Field]) -> None:
    if fields and not any(field.indexes_empty for field in fields):
        raise CommandError(
            b"Use `INDEXEMPTY` in field creation in order to index and query for empty strings"
        )
