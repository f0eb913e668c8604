"""The source's data as a dict, kept by the client that writes it, and comparisons of copies with it."""

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from itertools import count
from random import Random
from typing import NamedTuple
from zlib import crc32

from archiving import now_ms
from ctl.changes.execute.journal.lock import KEY as LOCK_KEY
from random_commands.nodes import Node
from shoal.testing import Cluster

DATABASES = 2
TTL_MS = 1_800_000
PART_BYTES = 100_000
_READS = {b"string": ("GET",), b"list": ("LRANGE", 0, -1), b"hash": ("HVALS",), b"zset": ("ZRANGE", 0, -1)}


class Value(NamedTuple):
    """`parts` are in the order of their writes; a string has one. Without a TTL, `expires_ms` is -1."""

    kind: bytes
    parts: tuple[bytes, ...] = ()
    expires_ms: int = -1

    def extends(self, earlier: Value) -> bool:
        return self.kind == earlier.kind and b"".join(self.parts).startswith(b"".join(earlier.parts))

    def __repr__(self) -> str:
        content = b"".join(self.parts)
        return (
            f"<{self.kind.decode()}, {len(content)} bytes, CRC {crc32(content):x}, expires {self.expires_ms}>"
        )


Key = tuple[int, bytes]
Data = dict[Key, Value]


class Change(NamedTuple):
    began_ms: int
    ended_ms: int
    result: Data


class Source:
    """Writes append, so one that is repeated or skipped shows. No name of a key is used twice.

    `lost` has the keys that a fault has removed. `shard_of` has the node's index for every key so far.
    """

    def __init__(self, cluster: Cluster, rng: Random) -> None:
        self.cluster = cluster
        self.data: Data = {}
        self.lost: Data = {}
        self.shard_of: dict[Key, int] = {}
        self._changes = [Change(0, 0, {})]
        self._rng, self._numbers = rng, count()

    def between(self, first_ms: int, last_ms: int) -> list[Data]:
        """Every state that the source may have had between these times."""
        earlier = [each for each in self._changes if each.ended_ms < first_ms]
        return [each.result for each in self._changes[len(earlier) - 1 :] if each.began_ms <= last_ms]

    def write(self, new_keys: int = 2) -> None:
        """Also changes some keys, and deletes one if there are many."""
        rng = self._rng
        for key in rng.sample(list(self.data), min(5, len(self.data))):
            self._append(key, self.data[key], 30)
        if len(self.data) > 10:
            with self._changing():
                self._call("DEL", key := rng.choice(list(self.data)))
                del self.data[key]
        for _ in range(new_keys):
            self._append(key := self._new_key(), Value(rng.choice(list(_READS))), rng.choice((10, 300)))
            if rng.random() < 0.4:
                with self._changing():
                    self.data[key] = self.data[key]._replace(expires_ms=now_ms() + TTL_MS)
                    self._call("PEXPIREAT", key, self.data[key].expires_ms)

    def add_large_value(self, size_bytes: int) -> None:
        key, empty = self._new_key(), Value(self._rng.choice((b"list", b"hash", b"zset")))
        for _ in range(size_bytes // PART_BYTES):
            self._append(key, self.data.get(key, empty), PART_BYTES)

    def empty(self, shards: int, *, by_restart: bool) -> None:
        for shard in self._rng.sample(range(len(self.cluster.nodes)), shards):
            server = self.cluster.nodes[shard]
            with self._changing():
                if by_restart:
                    server.kill()
                    server.restart()
                else:
                    server.call("FLUSHALL")
                self.lost |= {key: self.data.pop(key) for key in self.on_shard(shard, self.data)}
        self.cluster.settle()

    def on_shard(self, shard: int, data: Data) -> Data:
        return {key: value for key, value in data.items() if self.shard_of[key] == shard}

    def require_snapshot(self, copy: Data, states: Sequence[Data], what: str) -> None:
        """Each shard's keys must be exactly those of one of the states."""
        for shard in range(len(self.cluster.nodes)):
            found, possible = self.on_shard(shard, copy), [self.on_shard(shard, each) for each in states]
            assert found in possible, f"{what}: {differences(found, possible[-1:])}"

    @contextmanager
    def _changing(self) -> Iterator[None]:
        began_ms, self.data = now_ms(), dict(self.data)
        yield
        self._changes.append(Change(began_ms, now_ms() + 1, self.data))

    def _new_key(self) -> Key:
        key = self._rng.randrange(DATABASES), b"key:%d" % next(self._numbers)
        self.shard_of[key] = self.cluster.nodes.index(self.cluster.primary_of(key[1]))
        return key

    def _append(self, key: Key, old: Value, size_bytes: int) -> None:
        number = len(old.parts)
        part = b"%04d" % number + self._rng.randbytes(size_bytes)
        name, *position = {
            b"string": ("APPEND",),
            b"list": ("RPUSH",),
            b"hash": ("HSET", number),
            b"zset": ("ZINCRBY", number),
        }[old.kind]
        parts = (*old.parts, part)
        with self._changing():
            self._call(name, key, *position, part)
            self.data[key] = old._replace(parts=(b"".join(parts),) if old.kind == b"string" else parts)

    def _call(self, name: str, key: Key, *arguments: bytes | int) -> None:
        with closing(Node("source", self.cluster.nodes[self.shard_of[key]])) as node:
            node.ask([["SELECT", key[0]], [name, key[1], *arguments]])


def read(cluster: Cluster) -> Data:
    """With ordinary commands, and without ctl's lock."""
    data: Data = {}
    for server in cluster.nodes:
        with closing(Node(server.address, server)) as node:
            for database in range(DATABASES):
                node.call("SELECT", database)
                for name in set(node.call("KEYS", "*")) - {LOCK_KEY}:
                    if (kind := node.call("TYPE", name)) != b"none":
                        data[database, name] = _read_value(node, name, kind)
    return data


def _read_value(node: Node, name: bytes, kind: bytes) -> Value:
    command, *arguments = _READS[kind]
    found, expires_ms = node.ask([[command, name, *arguments], ["PEXPIRETIME", name]])
    parts = [found or b""] if kind == b"string" else sorted(found) if kind == b"hash" else found
    return Value(kind, tuple(parts), expires_ms)


def differences(copy: Data, states: Sequence[Data], shift_ms: int = 0) -> list[str]:
    """The first keys that are as in none of the states. The copy's clock is `shift_ms` ahead."""
    return [
        f"{key} is {copy.get(key)}, not {states[-1].get(key)}"
        for key in sorted(set(copy).union(*states))
        if not any(_is_same(copy.get(key), each.get(key), shift_ms) for each in states)
    ][:5]


def _is_same(copy: Value | None, original: Value | None, shift_ms: int) -> bool:
    """ctl measures the difference of two clocks in whole seconds."""
    if copy and original and shift_ms and original.expires_ms > 0:
        return copy[:2] == original[:2] and abs(copy.expires_ms - shift_ms - original.expires_ms) <= 1000
    return copy == original
