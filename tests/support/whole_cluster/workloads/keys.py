"""Plain keys: what is stored stays, what is deleted stays deleted, and SCAN finds them all."""

from __future__ import annotations

from itertools import chain

from gossip.slots import key_slot
from random_commands.data_set import DataSet
from whole_cluster.connection import parsed
from whole_cluster.effects import Effects
from whole_cluster.workloads.base import Workload


class Keys(Workload):
    """Uses several slots in one request where that is allowed. `_possible` has each key's possible values."""

    def start(self):
        self._session = self.session()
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
            if not self.expects(Effects.ISOLATES):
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
    """Iterates over a large slot. It keeps the cursor in a double, and prints it as Lua does."""

    needs = {"proxy": True}

    def start(self):
        self._session = self.session()
        self._keys = {b"%b%d" % (self.prefix, number) for number in range(5000)}
        self._session.call("MSET", *chain(*((key, "") for key in self._keys)))
        self._cursor, self._found = 0.0, set()
        return [self._step]

    def _step(self) -> None:
        options = ("MATCH", self.prefix + b"*", "COUNT", 100)
        cursor, keys = self._session.call("SCAN", f"{self._cursor:.14g}", *options, key=self.prefix)
        self._cursor = float(cursor)
        self._found.update(keys)
        if not self._cursor:
            found, self._found = self._found, set()
            assert found == self._keys or self.expects(Effects.LOSES), f"SCAN has found {len(found)} keys"

    def finish(self) -> None:
        for _ in self._keys:
            if self._cursor:
                self._step()
        assert not self._cursor, "SCAN does not end"


class Waiter(Workload):
    """Follows each write by WAIT. What that confirms survives the death of the primary."""

    def start(self):
        self._session = self.session()
        self._confirmed: list[bytes] = []
        return [self._step]

    def _step(self) -> None:
        key, replicas = b"%b:%d" % (self.name, self.next_number()), self.deployment.setup.replicas
        self._session.call("SET", key, "1")
        [reply] = self._session.attempt(key, ("WAIT", min(replicas, 1), 10_000), on=self._session.current)
        assert reply.startswith(b":"), f"WAIT gets {reply!r}"
        if parsed(reply) >= max(replicas, 1):
            self._confirmed.append(key)

    def verify(self, data: DataSet) -> None:
        lost = [key for key in self._confirmed if not self.stored(data, key)]
        assert not lost or self.expects(Effects.LOSES_REPLICATED), f"WAIT has confirmed the lost keys {lost}"
