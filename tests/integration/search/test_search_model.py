"""After random writes, random queries give what the brute-force model of `search_model` gives."""

import random
from collections.abc import Callable
from typing import Any

import hiredis
import pytest
from redis.crc import key_slot

import search_model as model
from connections import raw_client
from seeded import slow_after
from slot_moves import form
from waiting import wait_until

KEYS = [
    f"{prefix}:{{{number % 4}}}{number}"
    for prefix, count in (("d", 72), ("other", 16))
    for number in range(count)
]


class Trial:
    """`stored` mirrors the keys, of which the index covers those that start with `d:`."""

    def __init__(self, seed: int, is_json: bool, clients: list[Any]) -> None:
        self.rng, self.is_json, self.clients = random.Random(seed), is_json, clients
        self.stored: model.Documents = {}

    def call(self, key: str, *command: Any) -> Any:
        """On the node that has the key; each has an equal range of slots."""
        reply = self.clients[key_slot(key.encode()) * len(self.clients) // 16384].call(*command)
        for each in reply if isinstance(reply, list) else [reply]:
            assert not isinstance(each, hiredis.ReplyError), command
        return reply

    def write(self, count: int) -> None:
        for _ in range(count):
            key = self.rng.choice(KEYS)
            commands = self.change(key)
            if self.rng.random() < 0.1:
                commands = [["MULTI"], *commands, *self.change(key), ["EXEC"]]
            for command in commands:
                self.call(key, *command)

    def change(self, key: str) -> list[list[Any]]:
        """Changes the model, and returns the commands that do the same."""
        rng, stored = self.rng, self.stored
        kind = rng.choice(["replace", "set", "set", "unset", "remove", "rename", "copy"])
        field = rng.choice(list(model.FIELDS))
        if key not in stored or kind == "replace":
            stored[key] = model.random_document(rng)
            return [["DEL", key], model.write(key, stored[key], self.is_json)]
        if kind == "unset" and field != "title":
            stored[key].pop(field, None)
            ways = [["HDEL", key, field], ["HPEXPIREAT", key, 1, "FIELDS", 1, field]]
            return [["JSON.DEL", key, f"$.{field}"] if self.is_json else rng.choice(ways)]
        if kind == "remove":
            del stored[key]
            return [rng.choice([["DEL", key], ["UNLINK", key], ["PEXPIREAT", key, 1], ["SET", key, "text"]])]
        target = rng.choice(
            [each for each in KEYS if each != key and each.split("{")[1][0] == key.split("{")[1][0]]
        )
        if kind == "rename":
            stored[target] = stored.pop(key)
            return [["RENAME", key, target]]
        if kind == "copy":
            stored[target] = dict(stored[key])
            return [["COPY", key, target, "REPLACE"]]
        stored[key][field] = model.random_value(rng, field)
        return [model.write(key, {field: stored[key][field]}, self.is_json)]

    def expire(self) -> None:
        """An expired key matches nothing. Until it is removed, it still counts in the scores of others."""
        key = self.rng.choice(sorted(self.stored))
        del self.stored[key]
        due_ms = self.now_ms(key) + 2
        self.call(key, "PEXPIREAT", key, due_ms)
        wait_until(lambda: self.now_ms(key) > due_ms + 1, "the key expires")
        self.check_terms()
        self.check_page(model.Queries(self.rng), "*", dict.fromkeys(self.documents, 0))
        self.call(key, "EXISTS", key)

    def now_ms(self, key: str) -> int:
        seconds, microseconds = self.call(key, "TIME")
        return int(seconds) * 1000 + int(microseconds) // 1000

    @property
    def documents(self) -> model.Documents:
        return {key: document for key, document in self.stored.items() if key.startswith("d:")}

    def search(self, queries: model.Queries, text: str, *options: Any) -> list[Any]:
        params = ["PARAMS", len(queries.params), *queries.params] if queries.params else []
        reply = self.rng.choice(self.clients).call("FT.SEARCH", "i", text, *options, *params, "DIALECT", 2)
        assert isinstance(reply, list), (text, reply)
        return reply

    def check(self, count: int) -> None:
        for _ in range(count):
            queries = model.Queries(self.rng)
            text, matches = queries.query(self.rng.randrange(4))
            check = self.rng.choice(
                [self.check_scores, self.check_scores, self.check_page, self.check_nearest]
            )
            check(queries, text, matches(self.documents))

    def check_scores(self, queries: model.Queries, text: str, expected: model.Scores) -> None:
        total, *rows = self.search(queries, text, "NOCONTENT", "WITHSCORES", "LIMIT", 0, 1000)
        scores = {key.decode(): float(score) for key, score in zip(rows[::2], rows[1::2], strict=True)}
        assert (total, sorted(scores)) == (len(expected), sorted(expected)), (text, queries.params)
        assert list(scores) == sorted(scores, key=lambda key: (-scores[key], key)), text
        start, size = self.rng.randrange(40), self.rng.randint(1, 10)
        page = self.search(queries, text, "NOCONTENT", "WITHSCORES", "LIMIT", start, size)
        assert page == [total, *rows[2 * start : 2 * (start + size)]], text
        assert scores == pytest.approx(expected, rel=1e-4), (text, queries.params)

    def check_page(self, queries: model.Queries, text: str, expected: model.Scores) -> None:
        field, order = self.rng.choice(["n", "m", "title", "body"]), self.rng.choice(["ASC", "DESC"])
        start, size = self.rng.randrange(12), self.rng.randint(1, 30)
        values = {key: self.stored[key][field] for key in sorted(expected) if field in self.stored[key]}
        keys = sorted(
            values,
            key=lambda key: values[key].lower() if field == "title" and not self.is_json else values[key],
            reverse=order == "DESC",
        )
        keys += sorted(expected.keys() - values.keys())
        total, *found = self.search(queries, text, "NOCONTENT", "SORTBY", field, order, "LIMIT", start, size)
        assert (total, [key.decode() for key in found]) == (len(keys), keys[start : start + size]), (
            text,
            field,
            order,
        )

    def check_nearest(self, queries: model.Queries, text: str, expected: model.Scores) -> None:
        """So few vectors are all compared, also in an HNSW field. Ties may go either way."""
        field, count, (vector, name) = (
            self.rng.choice(["flat", "graph"]),
            self.rng.randint(1, 12),
            queries.vector(),
        )
        among = {
            key: model.distance(vector, self.stored[key][field])
            for key in expected
            if field in self.stored[key]
        }
        text = f"({text})=>[KNN {count} @{field} {name} AS d]"
        total, *rows = self.search(queries, text, "SORTBY", "d", "RETURN", 1, "d", "LIMIT", 0, 100)
        found = {key.decode(): float(values[1]) for key, values in zip(rows[::2], rows[1::2], strict=True)}
        assert found.items() <= among.items(), text
        assert (total, list(found.values())) == (min(count, len(among)), sorted(among.values())[:count]), text

    def check_graph(self) -> None:
        """Only so narrow a search uses the graph. It may miss the nearest, but must find a current vector."""
        for _ in range(10):
            vector, name = (queries := model.Queries(self.rng)).vector()
            _, key, (_, distance) = self.search(
                queries, f"*=>[KNN 1 @graph {name} EF_RUNTIME 1 AS d]", "RETURN", 1, "d"
            )
            assert float(distance) == model.distance(vector, self.documents[key.decode()]["graph"])

    def check_terms(self) -> None:
        client, documents = self.rng.choice(self.clients), self.documents.values()
        tags = {tag for document in documents for tag in model.tags_of(document, "tags")}
        assert client.call("FT.TAGVALS", "i", "tags") == sorted(tag.encode() for tag in tags)
        counts = {
            word.encode(): sum(
                model.frequency(document, [word], ["title", "body"]) > 0 for document in documents
            )
            for word in ("red", "rod")
        }
        [[_, _, suggestions]] = client.call("FT.SPELLCHECK", "i", "rad")
        assert {term: round(float(share) * len(documents)) for share, term in suggestions} == {
            term: count for term, count in counts.items() if count
        }

    def run(self, rounds: int, queries: int) -> None:
        self.write(100)
        assert self.clients[0].call(*model.definition("i", "d:", self.is_json)) == b"OK"
        for _ in range(rounds):
            self.check(queries)
            self.check_graph()
            self.write(self.rng.choice([5, 60, 300]))
            self.expire()


@pytest.mark.parametrize("seed", slow_after(1, range(2)))
@pytest.mark.parametrize("is_json", [False, True], ids=["hash", "json"])
def test_one_node(ready_node: Callable[..., Any], is_json: bool, seed: int) -> None:
    Trial(2 * seed + is_json, is_json, [ready_node().connect()]).run(rounds=8, queries=30)


@pytest.mark.parametrize("is_json", [False, True], ids=["hash", "json"])
def test_cluster(cluster_node: Callable[..., Any], is_json: bool) -> None:
    nodes = [cluster_node(), cluster_node()]
    form(*nodes)
    Trial(100 + is_json, is_json, [raw_client(node.server) for node in nodes]).run(rounds=3, queries=30)
