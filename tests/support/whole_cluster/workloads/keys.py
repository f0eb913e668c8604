"""Plain keys: what is stored stays, what is deleted stays deleted, and SCAN finds them all."""

from itertools import chain

from gossip.slots import key_slot
from random_commands.data_set import DataSet
from whole_cluster.connection import parsed
from whole_cluster.effects import Effects
from whole_cluster.workloads.base import Workload

_WAIT_S = 10


class Keys(Workload):
    """Uses several slots in one request where that is allowed. `_possible` has each key's possible values."""

    def start(self):
        self._session = self.session()
        self._session.spans_shards = self.client.proxy and not self.database
        self._keys = [b"{%b-%d}%d" % (self.name, number % 8, number) for number in range(200)]
        self._possible: dict[bytes, set[bytes | None]] = {key: {None} for key in self._keys}
        self._in_doubt: set[bytes] = set()  # a write may still arrive
        for first in range(8):
            self._write(self._keys[first::8], b"0")
        return [self._step]

    def slots(self) -> set[int]:
        return super().slots() if self.database else set(map(key_slot, self._keys))

    def _step(self) -> None:
        keys = self.rng.sample(self._keys, 4 if self.client.proxy or self.database else 1)
        if self.rng.random() < 0.6:
            self._write(keys, self.rng.choice((None, b"%d" % self.next_number())))
        else:
            values = self._session.call("MGET", *keys)
            if not self.deployment.may_read_stale:
                self._check(dict(zip(keys, values, strict=True)))

    def _write(self, keys: list[bytes], value: bytes | None) -> None:
        certain = set(keys) - self._in_doubt
        self._in_doubt |= certain
        for key in keys:
            self._possible[key].add(value)
        if value is None:
            self._session.call(self.rng.choice(("DEL", "UNLINK")), *keys)
        else:
            self._session.call("MSET", *chain(*((key, value) for key in keys)))
        self._in_doubt -= certain
        self._possible |= {key: {value} for key in certain}

    def _check(self, values: dict[bytes, bytes | None]) -> None:
        for key, value in () if self.expects(Effects.LOSES) else values.items():
            assert value in self._possible[key], f"{key!r} is {value!r}, and not in {self._possible[key]}"

    def verify(self, data: DataSet) -> None:
        self._check(values := {key: self.stored(data, key) for key in self._keys})
        self._possible, self._in_doubt = {key: {value} for key, value in values.items()}, set()


class Scanner(Workload):
    """Iterates over a large slot, and over a hash, set or sorted set that has the keys' names as members.

    It keeps each cursor in a double, and prints it as Lua does.
    """

    needs = {"proxy": True}

    def start(self):
        self._session = self.session()
        self._session.spans_shards = not self.database
        self._names = {b"%b%d" % (self.prefix, number) for number in range(5000)}
        key, pairs = self.prefix + b"names", [*chain(*((name, 1) for name in self._names))]
        scan, *write = (
            ("HSCAN", "HSET", key, *pairs),
            ("SSCAN", "SADD", key, *self._names),
            ("ZSCAN", "ZADD", key, *reversed(pairs)),
        )[self.client.seed % 3]
        self._session.call("MSET", *pairs)
        self._session.call(*write)
        self._cursors = {("SCAN",): 0.0, (scan, key): 0.0}
        self._found = {request: set() for request in self._cursors}
        return [self._step]

    def _step(self) -> None:
        for request in self._cursors:
            self._advance(request)

    def _advance(self, request: tuple) -> None:
        arguments = (f"{self._cursors[request]:.14g}", "MATCH", self.prefix + b"[0-9]*", "COUNT", 100)
        cursor, items = self._session.call(*request, *arguments, key=self.prefix)
        self._cursors[request] = float(cursor)
        self._found[request].update(items[::2] if request[0] in ("HSCAN", "ZSCAN") else items)
        if not self._cursors[request]:
            found, self._found[request] = self._found[request], set()
            assert found == self._names or self.expects(Effects.LOSES), f"{request[0]} has found {len(found)}"

    def finish(self) -> None:
        for request in self._cursors:
            for _ in self._names:
                if self._cursors[request]:
                    self._advance(request)
            assert not self._cursors[request], f"{request[0]} does not end"


class Waiter(Workload):
    """Follows each write by WAIT. What that confirms survives the death of the primary.

    On an ordinary port WAIT concerns one node, which refuses it once it is a replica.
    """

    needs = {"proxy": True}

    def start(self):
        self._session = self.session()
        self._session.spans_shards, self._session.blocks_s = not self.database, _WAIT_S
        self._confirmed: list[bytes] = []
        return [self._step]

    def _step(self) -> None:
        key, replicas = b"%b:%d" % (self.name, self.next_number()), self.deployment.setup.replicas
        self._session.call("SET", key, "1")
        [reply] = self._session.attempt(
            key, ("WAIT", min(replicas, 1), _WAIT_S * 1000), on=self._session.current
        )
        assert reply.startswith(b":"), f"WAIT gets {reply!r}"
        if parsed(reply) >= max(replicas, 1):
            self._confirmed.append(key)

    def verify(self, data: DataSet) -> None:
        lost = [key for key in self._confirmed if not self.stored(data, key)]
        assert not lost or self.expects(Effects.LOSES_REPLICATED), f"WAIT has confirmed the lost keys {lost}"
