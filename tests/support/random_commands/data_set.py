"""Everything that a node holds, as ordinary read commands return it.

DEBUG DIGEST would not do: like Redis's, it ignores when a key or a field expires, a stream's groups and
counters, and an array's cursor. DUMP would not either, because it is one of the copies under test.

Left out is what each node has for itself: encodings, the graph of a vector set, when a consumer was last
seen, and a stream's statistics on producers.
"""

from collections.abc import Iterator
from typing import Any, NamedTuple

from random_commands.generator import Request
from random_commands.indexes import PARAMETERS, QUERIES
from random_commands.nodes import Inspector, Node

NEVER = -1
Location = tuple[int, bytes]
"""A database and a key."""

_LAST_INDEX = b"%d" % (2**64 - 2)
_READS = {
    b"string": [[b"GET"]],
    b"list": [[b"LRANGE", b"0", b"-1"], [b"LLEN"]],
    b"set": [[b"SMEMBERS"], [b"SCARD"]],
    b"zset": [[b"ZRANGE", b"0", b"-1", b"WITHSCORES"], [b"ZCARD"]],
    b"hash": [[b"HGETALL"]],
    b"ReJSON-RL": [[b"JSON.GET"]],
    b"array": [[b"ARSCAN", b"0", _LAST_INDEX], [b"ARCOUNT"], [b"ARLEN"], [b"ARNEXT"]],
    b"TSDB-TYPE": [[b"TS.RANGE", b"-", b"+", b"LATEST"], [b"TS.INFO", b"DEBUG"]],
    b"trietype0": [[b"FT.SUGGET", b"", b"MAX", b"1000000", b"WITHSCORES", b"WITHPAYLOADS"], [b"FT.SUGLEN"]],
    b"vectorset": [[b"VRANGE", b"-", b"+"], [b"VINFO"]],
}
_SKETCHES = {
    b"MBbloom--": [[b"BF.DEBUG"], [b"BF.SCANDUMP", b"1"]],
    b"MBbloomCF": [[b"CF.DEBUG"], [b"CF.SCANDUMP", b"1"]],
    b"CMSk-TYPE": [[b"CMS.INFO"], [b"CMS.QUERY", b"a", b"b", b"1"]],
    b"TopK-TYPE": [[b"TOPK.INFO"], [b"TOPK.LIST", b"WITHCOUNT"]],
    b"TDIS-TYPE": [[b"TDIGEST.QUANTILE", b"0", b"0.1", b"0.5", b"0.9", b"1"], [b"TDIGEST.RANK", b"inf"]],
}
"""No command reads all of these, so their digests are compared too."""
_LOCAL = frozenset(
    b"radix-tree-keys radix-tree-nodes seen-time active-time iids-added iids-duplicates "
    b"memoryUsage max-level vset-uid hnsw-max-node-uid".split()
)
_LONGEST_RUN_S = 3600


class Key(NamedTuple):
    """The content of a hash maps each field to its value and its expiry time."""

    kind: bytes
    expires_ms: int
    content: Any


DataSet = dict[Location, Key]


def read_data_set(node: Inspector) -> DataSet:
    """The node must be frozen."""
    found = {}
    for database, count in node.key_counts().items():
        _, names = node.ask([[b"SELECT", b"%d" % database], [b"KEYS", b"*"]])
        assert len(set(names)) == len(names) == count, f"{node.name} counts {count} keys and lists {names}"
        heads = node.ask([[command, name] for name in names for command in (b"TYPE", b"PEXPIRETIME")])
        kinds, times = heads[::2], heads[1::2]
        contents = _contents(node, list(zip(names, kinds, strict=True)))
        for name, *key in zip(names, kinds, times, contents, strict=True):
            found[database, name] = Key(*key)
    return found


def read_indexes(node: Node) -> dict[bytes, Any]:
    """The definition of each search index, and the results of a few queries. The node must be frozen."""
    found = {}
    for name in node.ask([[b"SELECT", b"0"], [b"FT._LIST"]])[1]:
        options = [b"NOCONTENT", b"LIMIT", b"0", b"1000", b"TIMEOUT", b"0", *PARAMETERS]
        queries = [[b"FT.SEARCH", name, query, *options] for query in QUERIES]
        *results, info, synonyms = node.ask_unchecked([*queries, [b"FT.INFO", name], [b"FT.SYNDUMP", name]])
        found[name] = {
            b"definition": info[:8],
            b"synonyms": _shared(synonyms),
            **{
                query: sorted(keys[1:]) if isinstance(keys, list) else str(keys)
                for query, keys in zip(QUERIES, results, strict=True)
            },
        }
    return found


def _contents(node: Inspector, keys: list[tuple[bytes, bytes]]) -> list[Any]:
    """In two pipelines, because the second one asks about the fields and members that the first returned."""
    firsts = _ask_for_each(node, [_first_reads(name, kind) for name, kind in keys])
    seconds = _ask_for_each(
        node, [_second_reads(*key, first) for key, first in zip(keys, firsts, strict=True)]
    )
    return [_content(kind, *replies) for (_, kind), *replies in zip(keys, firsts, seconds, strict=True)]


def _ask_for_each(node: Inspector, groups: list[list[Request]]) -> list[list[Any]]:
    replies = iter(node.ask([request for group in groups for request in group]))
    return [[next(replies) for _ in group] for group in groups]


def _first_reads(name: bytes, kind: bytes) -> list[Request]:
    if kind == b"stream":
        return [[b"XINFO", b"STREAM", name, b"FULL", b"COUNT", b"0"]]
    if kind in _SKETCHES:
        reads = [[command, name, *arguments] for command, *arguments in _SKETCHES[kind]]
        return [*reads, [b"DEBUG", b"DIGEST-VALUE", name]]
    return [[command, name, *arguments] for command, *arguments in _READS[kind]]


def _second_reads(name: bytes, kind: bytes, first: list[Any]) -> list[Request]:
    if kind == b"hash":
        fields = first[0][::2]
        return [[b"HPEXPIRETIME", name, b"FIELDS", b"%d" % len(fields), *fields]]
    if kind == b"vectorset":
        return [
            request
            for member in first[0]
            for request in ([b"VEMB", name, member, b"RAW"], [b"VGETATTR", name, member])
        ]
    return []


def _content(kind: bytes, first: list[Any], second: list[Any]) -> Any:
    if kind == b"set":
        return [sorted(first[0]), first[1]]
    if kind == b"zset":  # as in Redis, only the big encoding keeps the sign of a zero
        return [list(zip(first[0][::2], map(float, first[0][1::2]), strict=True)), first[1]]
    if kind == b"hash":
        fields, values = first[0][::2], first[0][1::2]
        assert len(set(fields)) == len(fields), f"a field occurs twice in {fields}"
        return dict(zip(fields, zip(values, second[0], strict=True), strict=True))
    if kind == b"vectorset":
        for vector in second[::2]:  # Redis may print another last digit for the same number
            vector[2:] = [repr(float(number)) for number in vector[2:]]
        return {b"members": first[0], b"vectors": second, **_shared(first[1])}
    if kind == b"TSDB-TYPE":
        return {b"samples": first[0], **_shared(first[1])}
    return _stream(_shared(first[0])) if kind == b"stream" else first


def _shared(pairs: list[Any]) -> dict[bytes, Any]:
    return {name: value for name, value in zip(pairs[::2], pairs[1::2], strict=True) if name not in _LOCAL}


def _stream(stream: dict[bytes, Any]) -> dict[bytes, Any]:
    if (
        stream.get(b"idmp-duration", _LONGEST_RUN_S) < _LONGEST_RUN_S
    ):  # the clock may have changed them between two reads
        del stream[b"pids-tracked"], stream[b"iids-tracked"]
    if stream[b"max-deleted-entry-id"] == b"0-1":  # XSETID cannot restore 0-0: see streams/trimming.pyx
        stream[b"max-deleted-entry-id"] = b"0-0"
    stream[b"groups"] = [_shared(group) for group in stream[b"groups"]]
    for group in stream[b"groups"]:
        group[b"consumers"] = [_shared(consumer) for consumer in group[b"consumers"]]
    return stream


def alive_at(data_set: DataSet, time_ms: int) -> DataSet:
    """Without the keys and fields that expire until then."""
    alive = {}
    for location, key in data_set.items():
        content = key.content
        if key.kind == b"hash":
            content = {field: held for field, held in content.items() if not 0 <= held[1] <= time_ms}
        if content and not 0 <= key.expires_ms <= time_ms:
            alive[location] = key._replace(content=content)
    return alive


def differences(original: Any, copy: Any, path: str = "") -> Iterator[str]:
    """A line for each innermost part that differs."""
    if original == copy:
        return
    if isinstance(original, Key) and isinstance(copy, Key):
        original, copy = original._asdict(), copy._asdict()
    elif isinstance(original, list) and isinstance(copy, list):
        original, copy = dict(enumerate(original)), dict(enumerate(copy))
    if isinstance(original, dict) and isinstance(copy, dict):
        for name in original | copy:
            yield from differences(original.get(name, ...), copy.get(name, ...), f"{path}[{name!r:.80}]")
    else:
        yield f"{path}: {_shown(original)} in the original, {_shown(copy)} in the copy"


def _shown(part: Any) -> str:
    return "nothing" if part is ... else f"{part!r:.200}"
