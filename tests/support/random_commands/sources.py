"""Which values an argument gets: chosen by its command and name, else by its type."""

from fnmatch import fnmatchcase

from node.registry.syntax import Argument
from random_commands import documents, indexes, series_commands, server_commands
from random_commands.values import FUTURE_ID_MS, MAX, NOT_INTEGERS, Source, Values, either, one_of


def _if_deterministic(source: Source, otherwise: Source) -> Source:
    return lambda values: source(values) if values.deterministic else otherwise(values)


def _key_of(family: bytes) -> Source:
    return lambda values: values.key_of(family)


def _sort_pattern(values: Values) -> bytes:
    pattern = values.pick((b"string:*", b"hash:*->a", b"hash:*->1", b"hash:*->", b"list:*", b"#", b"nosort"))
    return values.prefix + pattern if b"*" in pattern else pattern


def _recorded_id(values: Values) -> bytes:
    """A server forgets the producer of an old entry whenever it likes."""
    id = values.id()
    ms = id.partition(b"-")[0]
    return (
        b"%d" % FUTURE_ID_MS if values.deterministic and ms.isdigit() and int(ms) < FUTURE_ID_MS // 2 else id
    )


def _any_pattern(values: Values) -> bytes:
    return bytes(values.pick(b"***??[[]]^-\\abm1x") for _ in range(values.below(7)))


def _any_encoding(values: Values) -> bytes:
    return b"%c%d" % (values.pick(b"iu"), 1 + values.below(63))


def _bit_offset(values: Values) -> bytes:
    return b"#%d" % values.below(20) if values.random() < 0.3 else values.offset()


_DATABASE = one_of(0, 0, 0, 1, edges=(-1, 16, "x", 2**31, MAX))
_USUAL_PATTERN = one_of("*", "*", "a*", "?", "*1*", "[a-c]*", "[^a]", "m*", "*:0")
_PATTERN = either(_USUAL_PATTERN, _USUAL_PATTERN, _any_pattern)
_REGEX = one_of("a", "^a.*", "[0-9]+$", "^(a|b)c?", "x{8,}", "^$", "\\d", edges=("", "(", "[", "a{2,1}", "*"))
_FILTER = one_of(".n > 1", ".n == 1 or .s == 'a'", ".s in ['a', 'b']", "!.n", edges=("", "(", ".n ==", "1/0"))
_JSON = one_of('{"n": 1}', '{"n": 2.5, "s": "a"}', "", edges=("{", "[]", '{"n": null}', '{"s": "\\u00e9"}'))
_ENCODING = one_of(
    "u1", "u4", "i5", "u8", "i8", "i16", "u32", "u63", "i64", edges=("u64", "i0", "i65", "x", "I8")
)
_DIGEST = one_of(
    "e6c632b61e964e1f", "E6C632B61E964E1F", "0" * 16, edges=("", "abc", "z" * 16)
)  # first: of "a"
_DUMPS = (
    "0001610a00bffeef9b8f367db4",
    "1201020c0c00000002008161020101ff0a0094962b23ac17aa85",
    "0b0c0200000002000000010002000a006f7938b134eb202e",
    "100c0c00000002008161020101ff0a0084a693e8aa17e4db",
    "110c0c00000002008161020101ff0a00a805ceb8d7a93302",
)
"""A small string, list, set, hash and sorted set in the format of Redis 7.0."""
_PAYLOAD = one_of(*map(bytes.fromhex, _DUMPS), edges=("", "x", b"\x00\x01a\x09\x00" + b"\x01" * 8))
_TYPE = one_of("string", "list", "set", "zset", "hash", "stream", "array", "vectorset", edges=("HASH", "x"))
_BIT = one_of(0, 1, edges=(2, -1, "x", ""))
_SMALL = one_of(0, 1, 5, 200, edges=(-1, 256, "x", MAX))
_ANY_BOUND = either(Values.index, Values.index, Values.score_bound, Values.lex_bound)
_GROUP = one_of(*"gggggh", edges=("", "G", "g" * 70))

_BY_NAME: list[tuple[str, str, Source]] = [
    # Patterns for commands, names of arguments, and the source. The first line that fits is used.
    ("bf.* cf.*", "capacity", one_of(4, 8, 20, 1000, edges=(0, 1, -1, "x", 2**30 + 1))),
    ("bf.* cms.*", "error probability", one_of(0.01, 0.01, 0.1, 0.5, edges=(0, 1, "1e-300", "nan", "x"))),
    ("bf.* cf.*", "expansion", one_of(0, 1, 2, 3, edges=(-1, "x", 32_769))),
    ("bf.* cf.*", "iterator", one_of(0, 1, 3, 3, 9, edges=(-1, "x", MAX))),
    ("bf.* cf.*", "data", one_of("ab", "ab", b"\xff" * 8, edges=("", "x" * 38, "x" * 73))),
    ("cf.*", "bucketsize maxiterations", one_of(1, 2, 2, 4, 255, edges=(0, "x", 65_536))),
    ("cms.* topk.*", "width", one_of(4, 4, 4, 50, edges=(0, 1, "x", 2**40, MAX))),
    ("cms.* topk.*", "depth topk", one_of(3, 3, 3, 1, edges=(0, 40, "x", 2**20, MAX))),
    ("cms.* topk.*", "increment weight", Values.amount),
    ("topk.*", "decay", one_of(0.9, 0.5, 1, edges=(0, 2, "5e-324", "x"))),
    ("tdigest.*", "compression", one_of(1, 2, 10, 100, edges=(0, "x", 100_001, MAX))),
    ("tdigest.*", "quantile low-quantile high-quantile", one_of(0, 0.1, 0.5, 0.99, 1, edges=(-1, 2, "nan"))),
    *series_commands.SOURCES,
    *indexes.SOURCES,
    ("sort", "destination", _key_of(b"list")),
    ("sort*", "key", either(_key_of(b"list"), _key_of(b"set"), _key_of(b"sorted-set"), Values.key)),
    ("sort*", "by-pattern get-pattern", _sort_pattern),
    ("zunion* zinter* zdiff*", "key", either(Values.key, Values.key, Values.key, _key_of(b"set"))),
    ("move", "db", one_of(0, 1, edges=(-1, 16, "x"))),
    ("select swapdb copy", "index index1 index2 destination-db", _DATABASE),
    ("hello", "protover", one_of(2, 3, edges=(1, 4, "x"))),
    ("restore*", "ttl", either(one_of(0), Values.ttl_ms)),
    ("restore*", "seconds frequency", _SMALL),
    ("restore*", "serialized-value", _PAYLOAD),
    ("*scan", "cursor", one_of(0, edges=(1, 17, -1, "x", "", 2**64 - 1, 2**64))),
    ("scan", "type", _TYPE),
    ("spop", "count", _if_deterministic(one_of(0, 10**6, edges=(-1, "x", MAX)), Values.amount)),
    ("?randmember hrandfield arlastitems", "count", Values.bounded_amount),
    ("setrange setbit", "offset", Values.offset),
    ("bitfield*", "offset", _bit_offset),
    ("bitfield*", "encoding", either(_ENCODING, _any_encoding)),
    ("getbit", "offset", either(Values.offset, Values.index)),
    ("setbit bitpos", "value bit", _BIT),
    ("increx", "lowerbound upperbound", either(Values.integer, Values.integer, Values.double)),
    ("pfdebug", "subcommand", one_of("GETREG", "DECODE", "ENCODING", "ENCODING", "TODENSE", edges=("x",))),
    ("zincrby", "increment", Values.score),
    ("z*", "score", Values.score),
    ("z*", "weight", Values.double),
    ("z*lex* vrange", "min max start end", Values.lex_bound),
    ("z*score zcount zmove", "min max", Values.score_bound),
    ("zrange zrangestore", "start stop min max", _ANY_BOUND),
    ("geo*", "storedistkey", _key_of(b"sorted-set")),
    ("geosearchstore", "destination", _key_of(b"sorted-set")),
    ("geo*", "longitude", Values.longitude),
    ("geo*", "latitude", Values.latitude),
    ("geo*", "radius width height", Values.distance),
    ("argrep", "start end", either(one_of("-", "+"), Values.array_index)),
    ("argrep", "pattern", either(_PATTERN, _REGEX)),
    ("arring", "size", one_of(1, 3, 5, 5, 5, 20, 300, 5000, edges=(0, -1, "x", 2**40, MAX))),
    ("ar*", "index start end", Values.array_index),
    ("xadd", "id", Values.new_id),
    ("xread", "id", either(Values.id, one_of(0, "$", "+"))),
    ("xreadgroup", "id", either(Values.id, one_of(">"), one_of(">", ">", 0))),
    ("xread*", "milliseconds", Values.timeout_ms),
    ("xreadgroup", "min-idle-time", Values.positive_min_idle_ms),
    ("xgroup*", "id", either(Values.id, one_of(0))),
    ("xclaim", "ms", Values.idle_ms),
    ("xclaim", "unix-time-milliseconds", one_of(1, 1000, 2000, edges=(0, -1, "x", MAX))),
    ("xcfgset", "idmp-duration", _if_deterministic(one_of(5000, 86_400, edges=(0, 86_401)), Values.amount)),
    ("x*", "min-idle-time", Values.min_idle_ms),
    ("xidmprecord", "stream-id", _recorded_id),
    ("x*", "id last-id lastid max-deleted-id", Values.id),
    ("x*", "start", lambda values: values.id_bound(b"-")),
    ("x*", "end", lambda values: values.id_bound(b"+")),
    ("x*", "threshold", either(Values.id, Values.amount)),
    ("x*", "group", _GROUP),
    ("x*", "consumer pid", one_of("alice", "alice", "bob", edges=("", "c" * 70))),
    ("x*", "iid", one_of(*range(6), edges=("", "i" * 70))),
    ("v*", "attributes json", _JSON),
    ("vsim", "expression", _FILTER),
    ("vadd", "dim", one_of(2, edges=(0, 1, 100, *NOT_INTEGERS))),
    ("vadd", "numlinks", one_of(16, 16, 4, edges=(0, 3, 4097, "x"))),
    ("v*", "build-exploration-factor search-exploration-factor", one_of(1, 10, 200, edges=(0, -1, "x", MAX))),
    *documents.SOURCES,
    *server_commands.SOURCES,
    ("*", "ifdeq-digest ifdne-digest", _DIGEST),
    ("*", "seconds", Values.ttl_s),
    ("*", "milliseconds", Values.ttl_ms),
    ("*", "unix-time-seconds", Values.unix_time_s),
    ("*", "unix-time-milliseconds", Values.unix_time_ms),
    ("b*", "timeout", Values.timeout_s),
    ("xread*", "maxcount", Values.amount),
    ("xread*", "maxsize", one_of(1, 60, 200, 5000, edges=(0, -1, "x", MAX))),
    ("himport*", "fieldset-name", one_of(*"1235", edges=("", b"\0fields:", b"\0fields:1:a9:b"))),
    ("lrem", "count", Values.integer),
    ("*", "index start stop end rank", Values.index),
    (
        "*",
        "count limit len offset num-matches min-match-len idmp-maxsize max-filtering-effort",
        Values.amount,
    ),
    ("*", "entries-read entriesread entries-added", Values.amount),
]
_BY_KIND: dict[str, Source] = {
    "key": Values.key,
    "string": Values.element,
    "integer": Values.integer,
    "double": Values.double,
    "unix-time": Values.unix_time_s,
    "pattern": _PATTERN,
}


def source_of(command: str, argument: Argument) -> Source:
    for patterns, names, source in _BY_NAME:
        if argument.name in names.split() and any(fnmatchcase(command, each) for each in patterns.split()):
            return source
    return _BY_KIND[argument.kind]
