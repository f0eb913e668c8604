"""The arguments of FT.CREATE and FT.ALTER ⇄ a `Schema`. The functions that read raise CommandError."""

import math
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from node.base.errors import CommandError
from node.formats.rdb import search as layout
from node.formats.rdb.foreign import ModuleAux
from node.search.arguments import Arguments, shown
from node.search.expressions import parse_expression
from node.search.index.languages import language_named
from node.search.index.phonetics import MATCHERS
from node.search.index.reading import Source
from node.search.index.schema import FIELDS_MAX, TEXT_FIELDS_MAX, Field, FieldType, Schema, VectorOptions
from node.search.index.tokens import fold

DEFINITION_BYTES_MAX = 1 << 20
PREFIXES_MAX = STOP_WORDS_MAX = 1024
DIMENSIONS_MAX = 32768
LINKS_MAX = 4096
EF_MAX = 1_000_000

_OPTIONS = (b"MAXTEXTFIELDS", b"NOOFFSETS", b"NOHL", b"NOFIELDS", b"NOFREQS")
_TEXTS = {
    b"FILTER": "filter",
    b"LANGUAGE_FIELD": "language_field",
    b"SCORE_FIELD": "score_field",
    b"PAYLOAD_FIELD": "payload_field",
}
_WORDS = (FieldType.TEXT, FieldType.TAG)
FIELD_FLAGS: dict[bytes, tuple[str, bool, tuple[FieldType, ...]]] = {
    b"CASESENSITIVE": ("is_case_sensitive", True, (FieldType.TAG,)),
    b"SORTABLE": ("is_sortable", True, tuple(FieldType)),
    b"UNF": ("is_unnormalized", True, tuple(FieldType)),
    b"NOSTEM": ("is_stemmed", False, (FieldType.TEXT,)),
    b"WITHSUFFIXTRIE": ("has_suffix_trie", True, _WORDS),
    b"INDEXEMPTY": ("indexes_empty", True, _WORDS),
    b"INDEXMISSING": ("indexes_missing", True, tuple(FieldType)),
    b"NOINDEX": ("is_indexed", False, tuple(FieldType)),
}
"""The attribute that a flag sets, its value, and the kinds that take it; in the order of FT.INFO."""
_KINDS = {kind.value: kind for kind in FieldType}
_VECTOR_CHOICES = {
    b"TYPE": ("element", (b"FLOAT32", b"FLOAT64", b"BFLOAT16", b"FLOAT16", b"INT8", b"UINT8")),
    b"DISTANCE_METRIC": ("metric", (b"L2", b"IP", b"COSINE")),
}
_GRAPH_COUNTS = {
    b"M": ("links", 2, LINKS_MAX),
    b"EF_CONSTRUCTION": ("ef_construction", 1, EF_MAX),
    b"EF_RUNTIME": ("ef_runtime", 1, EF_MAX),
}


def parse_definition(name: bytes, arguments: list[bytes]) -> tuple[Schema, bool]:
    """Parses the arguments that follow the name in FT.CREATE.

    Also returns whether existing keys are to be indexed.

    The schema has no identity yet.
    """
    _check_size([name, *arguments])
    args, scans = Arguments(arguments, 0), True
    found: dict[str, Any] = {"options": ()}
    while not args.skips(b"SCHEMA"):
        if not args:
            raise CommandError(b"No schema found")
        if args.skips(b"SKIPINITIALSCAN"):
            scans = False
        else:
            _take_option(args, found)
    schema = Schema(name, b"", (), **found)
    _check_rule(schema)
    return with_fields(schema, args), scans


def with_fields(schema: Schema, args: Arguments) -> Schema:
    """Adds the fields that the remaining arguments define."""
    _check_size(args.argv)
    if not args:
        raise CommandError(b"Fields arguments are missing")
    fields = dict(schema.by_name)
    while args:
        field = _field(schema, args)
        if field.name in fields:
            raise CommandError(b"Duplicate field in schema - %b" % shown(field.name))
        if len(fields) == FIELDS_MAX:
            raise CommandError(b"Schema is limited to %d fields" % FIELDS_MAX)
        fields[field.name] = field
    if sum(field.kind is FieldType.TEXT for field in fields.values()) > TEXT_FIELDS_MAX:
        raise CommandError(b"Schema is limited to %d TEXT fields" % TEXT_FIELDS_MAX)
    return replace(schema, fields=tuple(fields.values()))


def _check_size(arguments: list[bytes]) -> None:
    if len(arguments) + sum(map(len, arguments)) > DEFINITION_BYTES_MAX:
        raise CommandError(b"The definition of an index is limited to %d bytes" % DEFINITION_BYTES_MAX)


def _take_option(args: Arguments, found: dict[str, Any]) -> None:
    match keyword := args.keyword():
        case b"ON":
            rule = args.text(keyword)
            if rule.upper() not in (b"HASH", b"JSON"):
                raise CommandError(b"Invalid rule type: %b" % shown(rule))
            found["is_json"] = rule.upper() == b"JSON"
        case b"PREFIX":
            found["prefixes"] = tuple(dict.fromkeys(_at_most(PREFIXES_MAX, args, keyword))) or (b"",)
        case b"STOPWORDS":
            found["own_stop_words"] = frozenset(map(fold, _at_most(STOP_WORDS_MAX, args, keyword)))
        case b"NOSTOPWORDS":
            found["own_stop_words"] = frozenset()
        case b"LANGUAGE":
            found["language"] = language_named(args.text(keyword))
        case b"SCORE":
            found["score"] = _number(args, keyword, high=1)
        case b"TEMPORARY":
            found["idle_s"] = float(args.integer(keyword, 1, 1 << 32))
        case b"INDEXALL":  # it chooses how `*` is evaluated, and there is only one way here
            if args.text(keyword).upper() not in (b"ENABLE", b"DISABLE"):
                raise CommandError(b"Invalid argument for `INDEXALL`, use ENABLE/DISABLE")
        case b"WITHOFFSETS":
            found["options"] = tuple(each for each in found["options"] if each != b"NOOFFSETS")
        case b"MINSTEMSIZE" | b"PUNCTUATION":
            raise CommandError(b"%b is not supported" % keyword)
        case _ if keyword in _TEXTS:
            found[_TEXTS[keyword]] = args.text(keyword)
        case _ if keyword in _OPTIONS:
            found["options"] = tuple(each for each in _OPTIONS if each in (keyword, *found["options"]))
        case _:
            raise CommandError(b"Unknown argument `%b`" % shown(args.argv[args.at - 1]))


def _at_most(limit: int, args: Arguments, of: bytes) -> list[bytes]:
    values = args.counted(of)
    if len(values) > limit:
        raise CommandError(b"%b is limited to %d values" % (of, limit))
    return values


def _number(args: Arguments, of: bytes, high: float = math.inf) -> float:
    value = args.number(of)
    if not 0 <= value <= high or math.isinf(value):
        raise CommandError(b"Bad arguments for %b: Value is outside acceptable bounds" % of)
    return value


def _check_rule(schema: Schema) -> None:
    if schema.filter is not None:
        parse_expression(schema.filter, {})
    for identifier in (schema.language_field, schema.score_field, schema.payload_field):
        if identifier is not None:
            _check_path(schema, identifier, identifier)


def _check_path(schema: Schema, identifier: bytes, name: bytes) -> None:
    try:
        Source(identifier, schema.is_json)
    except CommandError:
        names = shown(identifier), shown(name), shown(schema.name)
        raise CommandError(b"Invalid JSONPath '%b' in attribute '%b' in index '%b'" % names) from None


def _field(schema: Schema, args: Arguments) -> Field:
    identifier = args.text(b"SCHEMA")
    name = args.text(b"AS") if args.skips(b"AS") else identifier
    if not args:
        raise CommandError(b"Field `%b` does not have a type" % shown(name))
    kind = _KINDS.get(args.keyword())
    if kind is None:
        raise CommandError(b"Invalid field type for field `%b`" % shown(name))
    _check_path(schema, identifier, name)
    found: dict[str, Any] = {}
    if kind is FieldType.VECTOR:
        found["vector"] = _vector(args)
    elif kind is FieldType.GEOSHAPE:
        found["is_spherical"] = args.skips(b"SPHERICAL") or not args.skips(b"FLAT")
    elif kind is FieldType.TAG and schema.is_json:
        found["separator"] = b""
    while args and _take_field_option(kind, args, found):
        pass
    if schema.is_json and found.get("is_sortable"):
        found["is_unnormalized"] = True  # as in Redis
    field = Field(identifier, name, kind, **found)
    if field.indexes_missing and not field.is_indexed:
        raise CommandError(
            b"Field `%b` cannot be defined with both `NOINDEX` and `INDEXMISSING`" % shown(name)
        )
    return field


def _take_field_option(kind: FieldType, args: Arguments, found: dict[str, Any]) -> bool:
    """Parses one option of a field. Returns False if the next argument starts another field."""
    keyword = args.keyword()
    following = args.argv[args.at].upper() if args else b""
    if following == b"AS" or (following in _KINDS and keyword not in FIELD_FLAGS):
        keyword = b""  # `weight NUMERIC` is a field, but `SORTABLE text TEXT` starts with a flag
    if keyword in FIELD_FLAGS and kind in FIELD_FLAGS[keyword][2]:
        attribute, value, _ = FIELD_FLAGS[keyword]
        found[attribute] = value
    elif (kind, keyword) == (FieldType.TEXT, b"WEIGHT"):
        found["weight"] = _number(args, keyword)
    elif (kind, keyword) == (FieldType.TEXT, b"NOSUFFIXTRIE"):
        found["has_suffix_trie"] = False
    elif (kind, keyword) == (FieldType.TEXT, b"PHONETIC"):
        if args.text(keyword) not in MATCHERS:
            raise CommandError(b"The matcher of PHONETIC must be one of " + b", ".join(MATCHERS))
        found["is_phonetic"] = True
    elif (kind, keyword) == (FieldType.TAG, b"SEPARATOR"):
        found["separator"] = args.text(keyword)
        if len(found["separator"]) != 1:
            raise CommandError(
                b"Tag separator must be a single character. Got `%b`" % shown(found["separator"])
            )
    else:
        args.at -= 1
        return False
    return True


def _vector(args: Arguments) -> VectorOptions:
    algorithm = args.text(b"vector similarity algorithm").upper()
    if algorithm == b"SVS-VAMANA":
        raise CommandError(b"The vector algorithm SVS-VAMANA is not supported: use HNSW or FLAT")
    if algorithm not in (b"FLAT", b"HNSW"):
        raise CommandError(b"Bad arguments for vector similarity algorithm: Unknown argument")
    pairs = Arguments(args.counted(b"vector similarity number of parameters"), 0)
    found: dict[str, Any] = {}
    while pairs:
        keyword = pairs.keyword()
        of = b"vector similarity %b index `%b`" % (algorithm, shown(keyword))
        if keyword in _VECTOR_CHOICES:
            attribute, choices = _VECTOR_CHOICES[keyword]
            found[attribute] = pairs.text(of).upper()
            if found[attribute] not in choices:
                raise CommandError(b"Bad arguments for %b: Unknown argument" % of)
        elif keyword == b"DIM":
            found["dimensions"] = pairs.integer(of, 1, DIMENSIONS_MAX)
        elif keyword in (b"INITIAL_CAP", b"BLOCK_SIZE"):  # memory grows with the vectors
            pairs.integer(of)
        elif algorithm == b"HNSW" and keyword in _GRAPH_COUNTS:
            attribute, low, high = _GRAPH_COUNTS[keyword]
            found[attribute] = pairs.integer(of, low, high)
        elif algorithm == b"HNSW" and keyword == b"EPSILON":
            found["epsilon"] = _number(pairs, of)
        else:
            raise CommandError(b"Bad arguments for algorithm %b: %b" % (algorithm, shown(keyword)))
    for keyword, attribute in ((b"TYPE", "element"), (b"DIM", "dimensions"), (b"DISTANCE_METRIC", "metric")):
        if attribute not in found:
            raise CommandError(
                b"Missing mandatory parameter: cannot create %b index without specifying %b argument"
                % (algorithm, keyword)
            )
    return VectorOptions(algorithm, **found)


def arguments_of(schema: Schema) -> list[bytes]:
    """What follows the name in the FT.CREATE of this schema. Aliases and synonyms have their own commands."""
    args = [b"ON", b"JSON" if schema.is_json else b"HASH", b"PREFIX", *_counted([*schema.prefixes])]
    args += [b"LANGUAGE", schema.language.encode(), b"SCORE", b"%a" % schema.score, *schema.options]
    for keyword, attribute in _TEXTS.items():
        if (text := getattr(schema, attribute)) is not None:
            args += [keyword, text]
    if schema.idle_s is not None:
        args += [b"TEMPORARY", b"%d" % math.ceil(schema.idle_s)]
    if schema.own_stop_words is not None:
        args += [b"STOPWORDS", *_counted(sorted(schema.own_stop_words))]
    args.append(b"SCHEMA")
    for field in schema.fields:
        args += [
            field.identifier,
            b"AS",
            field.name,
            field.kind.value,
            *_settings_of(field),
            *flags_of(field),
        ]
    return args


def flags_of(field: Field) -> list[bytes]:
    return [
        flag
        for flag, (attribute, value, kinds) in FIELD_FLAGS.items()
        if field.kind in kinds and getattr(field, attribute) == value
    ]


def _settings_of(field: Field) -> list[bytes]:
    if (vector := field.vector) is not None:
        pairs = [
            b"TYPE",
            vector.element,
            b"DIM",
            b"%d" % vector.dimensions,
            b"DISTANCE_METRIC",
            vector.metric,
        ]
        if vector.algorithm == b"HNSW":
            for keyword, (attribute, _, _) in _GRAPH_COUNTS.items():
                pairs += [keyword, b"%d" % getattr(vector, attribute)]
            pairs += [b"EPSILON", b"%a" % vector.epsilon]
        return [vector.algorithm, *_counted(pairs)]
    if field.kind is FieldType.GEOSHAPE:
        return [b"SPHERICAL" if field.is_spherical else b"FLAT"]
    if field.kind is FieldType.TEXT:
        return [b"WEIGHT", b"%a" % field.weight] + [b"PHONETIC", MATCHERS[0]] * field.is_phonetic
    return [b"SEPARATOR", field.separator] if field.kind is FieldType.TAG and field.separator else []


def _counted(values: list[bytes]) -> list[bytes]:
    return [b"%d" % len(values), *values]


def lost_definitions(record: ModuleAux) -> Iterator[str]:
    """Yields a clause for each part of a module's record that a node cannot load."""
    found = layout.read_definitions(record)
    yield from found.losses
    for index in found.indexes:
        try:
            parse_definition(index.name, arguments_of(parse_definition(index.name, index.arguments)[0]))
        except CommandError as refused:
            why = refused.text.decode(errors="backslashreplace")
            yield f"the search index {layout.shown(index.name)} cannot be created: {why}"
