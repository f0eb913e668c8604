"""Documents on all shards change. A query finds each once, with the single server's order and scores."""

from collections.abc import Callable
from typing import Any

from gossip.slots import key_slot
from whole_cluster.connection import checked
from whole_cluster.effects import Effects
from whole_cluster.session import NotExecutedError
from whole_cluster.workloads.base import Workload

_COLOURS = ("red", "green", "blue")
_WORDS = ("run", "runs", "running", "ruby", "wine", "kettle")
_RANKED = (
    "FT.SEARCH {0} WITHSCORES",
    "FT.SEARCH {0}|{1} LIMIT 2 5",
    "FT.SEARCH ru* WITHSCORES SCORER BM25STD.NORM",
    "FT.SEARCH ~{0} WITHSCORES SCORER TFIDF LIMIT 64 5",
    "FT.AGGREGATE {0}|{1} ADDSCORES LOAD 1 @__key SORTBY 2 @__score DESC MAX 8",
    "FT.AGGREGATE {0} ADDSCORES GROUPBY 1 @colour REDUCE SUM 1 @__score",
    "FT.AGGREGATE * ADDSCORES LOAD * WITHCURSOR COUNT 30",
)
_INDEX, _ALIAS = "j", "alias"
"""Names that the tenant's random commands use too. It must not be able to take them."""


class Search(Workload):
    needs = {"unsharded": False, "protocol": 2}
    pause_s = 0.05

    def start(self):
        self._session = self.session()
        self._session.sends_keyless = self._session.spans_shards = True
        self._keys = [b"%b:%d" % (self.name, number) for number in range(70)]
        self._colours: dict[bytes, str] = {}
        self._in_doubt = set(self._keys)
        schema = ("PREFIX", 1, self.name + b":", "SCHEMA", "colour", "TAG", "text", "TEXT")
        self._single = self.deployment.connect_single()
        self._single.call("FT.CREATE", self.name, *schema)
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
            if not self._in_doubt:
                self._compare(self.rng.choice(_RANKED))

    def _paint(self, key: bytes) -> None:
        self._in_doubt.add(key)
        self._colours[key] = self.rng.choice(_COLOURS)
        text = " ".join(self.rng.choices(_WORDS, k=self.rng.randint(1, 7)))
        for server in (self._session, self._single):
            server.call("HSET", key, "colour", self._colours[key], "text", text)
        self._in_doubt.remove(key)

    def _query(self, colour: str) -> None:
        query = (f"@colour:{{{colour}}}", "NOCONTENT", "LIMIT", 0, 100, "TIMEOUT", 0)
        _, *keys = self._session.call("FT.SEARCH", _ALIAS, *query, key=self.name)
        found = sorted(key for key in keys if key not in self._in_doubt)
        expected = sorted({key for key, each in self._colours.items() if each == colour} - self._in_doubt)
        assert found == expected, f"the query finds {found}, and not {expected}"

    def _compare(self, template: str) -> None:
        name, *query = *template.format(*self.rng.sample(_WORDS, 2)).split(), "TIMEOUT", 0
        ours = self._session.call(name, _ALIAS, *query, key=self.name)
        theirs = self._single.call(name, self.name, *query)
        if "WITHCURSOR" in query:
            theirs = _pages(theirs, self.name, self._single.call)
            try:
                ours = _pages(ours, _ALIAS, self._call_same_node)
            except NotExecutedError:
                return
        assert ours == theirs, f"{name} {query} gets {ours}, but from one server {theirs}"

    def _call_same_node(self, *request: bytes | str | int) -> Any:
        return checked(request, self._session.attempt(self.name, request, on=self._session.current)[0])

    def finish(self) -> None:
        for key in sorted(self._in_doubt):
            self._paint(key)
        for colour in () if self.expects(Effects.LOSES) else _COLOURS:
            self._query(colour)
        for template in () if self.expects(Effects.LOSES) else _RANKED:
            self._compare(template)

    def close(self) -> None:
        super().close()
        self._single.close()


def _pages(reply: list, index: bytes | str, call: Callable[..., Any]) -> list:
    page, cursor = reply
    return [page, *(_pages(call("FT.CURSOR", "READ", index, cursor), index, call) if cursor else ())]
