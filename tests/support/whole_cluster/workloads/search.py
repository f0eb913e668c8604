"""Documents on all shards change their colours. A query finds each document once, under its colour."""

from __future__ import annotations

from gossip.slots import key_slot
from whole_cluster.effects import Effects
from whole_cluster.workloads.base import Workload

_COLOURS = ("red", "green", "blue")
_INDEX, _ALIAS = "j", "alias"
"""Names that the tenant's random commands use too. It must not be able to take them."""


class Search(Workload):
    needs = {"unsharded": False, "protocol": 2}
    pause_s = 0.05

    def start(self):
        self._session = self.session()
        self._session.sends_keyless = True
        self._keys = [b"%b:%d" % (self.name, number) for number in range(30)]
        self._colours: dict[bytes, str] = {}
        self._in_doubt = set(self._keys)
        schema = ("PREFIX", 1, self.name + b":", "SCHEMA", "colour", "TAG")
        self._session.call("FT.CREATE", _INDEX, *schema, key=self.name)
        self._session.call("FT.ALIASADD", _ALIAS, _INDEX, key=self.name)
        self.finish()
        return [self._step]

    def slots(self) -> set[int]:
        return set(map(key_slot, self._keys[:6]))

    def _step(self) -> None:
        if (key := self.rng.choice(self._keys)) not in self._in_doubt:
            self._paint(key)
        if not self.expects(Effects.LOSES | Effects.ISOLATES):
            self._query(self.rng.choice(_COLOURS))

    def _paint(self, key: bytes) -> None:
        self._in_doubt.add(key)
        self._colours[key] = self.rng.choice(_COLOURS)
        self._session.call("HSET", key, "colour", self._colours[key])
        self._in_doubt.remove(key)

    def _query(self, colour: str) -> None:
        query = (f"@colour:{{{colour}}}", "NOCONTENT", "LIMIT", 0, 100, "TIMEOUT", 0)
        _, *keys = self._session.call("FT.SEARCH", _ALIAS, *query, key=self.name)
        found = sorted(key for key in keys if key not in self._in_doubt)
        expected = sorted({key for key, each in self._colours.items() if each == colour} - self._in_doubt)
        assert found == expected, f"the query finds {found}, and not {expected}"

    def finish(self) -> None:
        for key in sorted(self._in_doubt):
            self._paint(key)
        for colour in () if self.expects(Effects.LOSES) else _COLOURS:
            self._query(colour)
