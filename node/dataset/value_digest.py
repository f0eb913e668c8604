"""A value's digest for DEBUG DIGEST-VALUE, which redis-cli uses to check that two nodes hold the same data.

The digest is twenty bytes, initially zero. Ordered data is *mixed* in: its SHA-1 is xored into the digest,
and the digest is replaced by its own SHA-1. Unordered data is xored in, each element as a separate digest.

Source: debug.c of Redis 7.0. (Later versions write scores with as few digits as are needed, so scores like
0.1 give other digests there.) Types that are modules in Redis, except vector sets, are digested in their RDB
form, so their digests can be compared only between our nodes.
"""

from collections.abc import Iterable
from hashlib import sha1
from itertools import chain

from node.base.errors import NO_MEMORY_FOR_COMMAND, CommandError
from node.base.free_memory import can_allocate
from node.dataset.value_types import Value
from node.engine.arrays.object import Array
from node.engine.files.module_values import ModuleValue
from node.engine.files.value import ValueWriter
from node.engine.hashes.object import Hash
from node.engine.lists.object import List
from node.engine.sets.object import Set
from node.engine.streams.object import Stream
from node.engine.vectors.object import Vectors
from node.engine.zsets.object import Zset

_STRING, _LIST, _SET, _ZSET, _HASH, _MODULE, _STREAM, _ARRAY = range(8)
_GAP_MAX = 10_000
_STEP = 64  # elements that are copied at a time
_LAST_ID = (1 << 128) - 1
_COPIES_OF_RDB = 3  # a buffer that doubles, and the result
ABSENT = bytes(20)


def _sum(data: bytes | bytearray) -> int:
    return int.from_bytes(sha1(data, usedforsecurity=False).digest(), "big")


def _mixed(digest: int, parts: Iterable[bytes | bytearray]) -> int:
    for part in parts:
        digest = _sum((digest ^ _sum(part)).to_bytes(20, "big"))
    return digest


def mixed(digest: bytes, part: bytes) -> bytes:
    """Mixes `part` into the digest, so that order matters."""
    return _mixed(int.from_bytes(digest, "big"), [part]).to_bytes(20, "big")


def xored(digest: bytes, part: bytes) -> bytes:
    """Xors `part` into the digest, so that order does not matter."""
    return (int.from_bytes(digest, "big") ^ _sum(part)).to_bytes(20, "big")


def value_digest(value: Value, *, expires: bool, start: bytes = ABSENT) -> bytes:
    """The value's digest. `expires` says whether the key has an expiry time; `start` is the digest so far.

    Raises CommandError.
    """
    kind, ordered, elements = _content(value)
    digest = _mixed(int.from_bytes(start, "big"), chain([kind.to_bytes(4, "big")], ordered))
    for element in elements:
        digest ^= element
    if expires:
        digest ^= _sum(b"!!expire!!")
    return digest.to_bytes(20, "big")


def _content(value: Value) -> tuple[int, Iterable[bytes | bytearray], Iterable[int]]:
    """The type's number, what is mixed in, what is xored in."""
    if isinstance(value, List):
        return _LIST, value, ()
    if isinstance(value, Set):
        return _SET, (), map(_sum, value)
    if isinstance(value, Zset):
        pairs = chain.from_iterable(value.slice(at, at + _STEP) for at in range(0, len(value), _STEP))
        entries = (_mixed(0, [member, b"%.17g" % score]) for score, member in pairs)
        return _ZSET, (), (_sum(entry.to_bytes(20, "big")) for entry in entries)
    if isinstance(value, Hash):
        return _HASH, (), _fields(value)
    if isinstance(value, Stream):
        return _STREAM, _entries(value), ()
    if isinstance(value, Vectors):
        return _MODULE, (), [_sum(_vectors(value).to_bytes(20, "big"))]
    if isinstance(value, ModuleValue):
        if not can_allocate(_COPIES_OF_RDB * value.memory_bytes(0)):
            raise CommandError(NO_MEMORY_FOR_COMMAND)
        return _MODULE, [ValueWriter(value, False, 0, in_steps=False).step()], ()
    if isinstance(value, Array):
        return _ARRAY, _indexed_items(value), ()
    assert isinstance(value, (bytes, bytearray, int))
    return _STRING, [b"%d" % value if isinstance(value, int) else value], ()


def _fields(value: Hash) -> Iterable[int]:
    for field, text, expire_at_ms in chain.from_iterable(value.steps()):
        digest = _mixed(0, [field, text])
        if expire_at_ms:
            digest ^= _sum(b"!!hexpire!!")
        yield _sum(digest.to_bytes(20, "big"))


def _entries(value: Stream) -> Iterable[bytes]:
    low = 0
    while low <= _LAST_ID and (entries := value.entries(low, count=_STEP)):
        for id, items in entries:
            yield b"%d.%d" % (id >> 64, id & 0xFFFFFFFFFFFFFFFF)
            yield from items
            low = id + 1


def _vectors(value: Vectors) -> int:
    """The digest as computed by the vector set module of Redis 8."""
    digest = _sum(_mixed(0, [b"%d" % len(value), b"%d" % value.dimensions]).to_bytes(20, "big"))
    for name, vector, attributes in value.entries():
        parts = [vector, name, attributes] if attributes else [vector, name]
        digest ^= _sum(_mixed(0, parts).to_bytes(20, "big"))
    return digest


def _indexed_items(value: Array) -> Iterable[bytes]:
    """The value at each index. A gap longer than redis-server is likely to be given is replaced by its
    length: redis-server takes a minute for a gap of ten million.
    """
    behind = 0
    for index, text in value:
        gap = index - behind
        yield from [b"(null)"] * gap if gap <= _GAP_MAX else (b"(null)", b"%d" % gap)
        yield text
        behind = index + 1
