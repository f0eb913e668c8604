"""Summarises a DUMP payload so that equal values compare equal, whatever their encoding or server.

The node's own readers decode it. Left out is what each server keeps for itself: when a consumer was last
seen, the graph of a vector set, a HyperLogLog's cached estimate, and the order of a JSON object's members.

Digests are made of Python's keyed 64-bit hash, so they can be compared only within one process.
"""

import json
from collections.abc import Iterable, Iterator
from itertools import chain

from ctl.verify.plan import ValueSummary
from node.engine.arrays.object import Array
from node.engine.files.module_values import ModuleValue
from node.engine.hashes.object import Hash
from node.engine.lists.object import List
from node.engine.sets.object import Set
from node.engine.streams.object import Stream, StreamEntry
from node.engine.zsets.object import Zset
from node.formats.rdb.errors import RdbEmptyError, RdbError
from node.formats.rdb.foreign import ModuleItems
from node.formats.rdb.value import FOOTER_BYTES, dump_payload, load_payload

MODULE_HEAD_BYTES = 10  # the type code and the module's ID
_ENTRIES_PER_STEP = 1000
_HLL_HEADER_BYTES, _HLL_REGISTERS = 16, 16384
_HAS_MATRIX, _HAS_ATTRIBUTES = 1, 2
_NO_IDMP_SETTINGS = 100, 100  # what a payload has without XCFGSET


def digest(elements: Iterable[object]) -> int:
    """A digest of the elements in any order. It hashes their text, since hashes of numbers collide."""
    return sum(map(hash, map(repr, elements)))


def content_of(payload: bytes, now_ms: int) -> ValueSummary | None:
    """Summarises a DUMP payload.

    None for a hash whose fields have all expired. A value that cannot be decoded is taken as it is.
    """
    try:
        value = load_payload(payload, relaxed=True)
    except RdbEmptyError:
        return None
    except RdbError:
        return ValueSummary("unknown", (("value", hash(payload[:-FOOTER_BYTES])),))
    elements: Iterable[object]
    match value:
        case Hash():
            return _hash(value, now_ms)
        case Stream():
            return _stream(value, now_ms)
        case ModuleValue():
            return _module_value(value)
        case List():
            elements = enumerate(value)
        case Set():
            elements = value
        case Zset():  # only the large encoding keeps the sign of a zero
            elements = ((score + 0.0, member) for score, member in value)
        case Array():
            elements = chain(value, [value.cursor])
        case _:
            text = b"%d" % value if isinstance(value, int) else value
            assert isinstance(text, bytes), text
            return ValueSummary("string", (("value", hash(_registers(text) or text)),), len(text))
    return ValueSummary(value.type_name.decode(), (("value", digest(elements)),), len(value))


def _hash(value: Hash, now_ms: int) -> ValueSummary | None:
    length = values = expiries = 0
    for fields in value.steps(now_ms):
        length += len(fields)
        values += digest([each[:2] for each in fields])
        expiries += digest([each[::2] for each in fields if each[2]])
    return ValueSummary("hash", (("value", values), ("field-ttl", expiries)), length) if length else None


def _registers(text: bytes) -> tuple[bytes] | None:
    """The registers of a HyperLogLog in the dense form (see hyperloglog.pyx); None for any other string."""
    if text.startswith(b"HYLL\0\0\0\0") and len(text) == _HLL_HEADER_BYTES + _HLL_REGISTERS * 6 // 8:
        return (text[_HLL_HEADER_BYTES:],)
    if not text.startswith(b"HYLL\1\0\0\0") or len(text) > _HLL_HEADER_BYTES + 2 * _HLL_REGISTERS:
        return None
    dense = at = 0
    codes = iter(text[_HLL_HEADER_BYTES:])
    for code in codes:
        if code & 0x80 and at < _HLL_REGISTERS:
            for _ in range((code & 3) + 1):
                dense |= (code >> 2 & 31) + 1 << 6 * at
                at += 1
        else:
            at += 1 + ((code & 63) << 8 | next(codes, _HLL_REGISTERS) if code & 0x40 else code)
    return (dense.to_bytes(_HLL_REGISTERS * 6 // 8, "little"),) if at == _HLL_REGISTERS else None


def _entries(stream: Stream) -> Iterator[StreamEntry]:
    low = 0
    while low <= stream.last_id and (entries := stream.entries(low, count=_ENTRIES_PER_STEP)):
        yield from entries
        low = entries[-1].id + 1


def _stream(stream: Stream, now_ms: int) -> ValueSummary:
    """Redis propagates neither that a consumer has read its pending entries again nor, depending on the
    version, a group's read counter or a consumer that has received nothing. Nor does it always propagate
    that DELREF has removed the pending ID of a deleted entry. So these are inexact.
    """
    groups = 0
    counters = digest([(stream.entries_added, max(stream.max_deleted_id, 1))])  # XSETID cannot restore 0-0
    for name, group in stream.groups.items():
        owners = digest((id, each.consumer or b"") for id, each in group.pending.items() if id in stream)
        groups += digest([(name, group.last_id, owners)])
        deliveries = digest(
            (id, each.consumer or b"", each.time_ms, each.times) for id, each in group.pending.items()
        )
        counters += digest([(name, group.entries_read, deliveries, digest(filter(None, group.consumers)))])
    if (producers := stream.producers) is not None:
        counters += digest({(producers.duration_s, producers.most)} - {_NO_IDMP_SETTINGS})
        oldest = now_ms - 1000 * producers.duration_s + 1 << 64
        counters += digest(
            (name, *each) for name, sent in producers.sent.items() for each in sent if each[1] >= oldest
        )
    entries = digest(chain(_entries(stream), [stream.last_id]))
    inexact = "stream counters or idle consumers", counters
    return ValueSummary("stream", (("value", entries), ("groups", groups)), len(stream), inexact)


def _module_value(value: ModuleValue) -> ValueSummary:
    """Works on the value as the node writes it, which is one layout for all versions that it reads."""
    name = value.type_name.decode()
    body = dump_payload(value, compress=False)[MODULE_HEAD_BYTES:-FOOTER_BYTES]
    items = ModuleItems(body)
    if name == "ReJSON-RL":
        document = json.loads(items.string().decode(errors="surrogateescape"))
        return ValueSummary(name, (("value", hash(json.dumps(document, sort_keys=True))),))
    if name == "vectorset":
        return ValueSummary(name, (("value", digest(_vectors(items))),), len(value))
    if name == "TopK-TYPE":  # its counters decay at random
        settings = items.integers(3), items.double()
        return ValueSummary(name, (("value", digest([settings])),), inexact=("top-k estimates", hash(body)))
    if name == "TDIS-TYPE":  # each server merges centroids at other times
        limits, _, weight = [items.double() for _ in range(3)], items.integers(4), items.double()
        return ValueSummary(
            name, (("value", digest([limits, weight])),), inexact=("t-digest centroids", hash(body))
        )
    return ValueSummary(name, (("value", hash(body)),))


def _vectors(items: ModuleItems) -> Iterator[object]:
    """The settings and members of a vector set: see node/engine/vectors/files.pyx."""
    dimensions, members, settings, flags = items.integers(4)
    yield dimensions, settings, (items.integer(), items.string()) if flags & _HAS_MATRIX else None
    for _ in range(members):
        name, attributes = items.string(), items.string() if flags & _HAS_ATTRIBUTES else b""
        yield name, attributes, items.string(), items.integers(items.integer())[-1]
