"""Queries on three shards beside one node: the CPU of all nodes, and the longest wait of another client.

No query is sent twice, and the two set-ups take turns. A wait is the CPU that a node spends between a request
and its reply, so other load does not count.
"""

import argparse
import random
import re
import select
import socket
import statistics
from collections.abc import Sequence
from typing import Any

import hiredis
from start import cpu_s

from shoal.testing import Cluster, Node, Server

ROUNDS, QUERIES = 7, 100
COSTS = {
    "one match, by a tag (goal: 5)": "@id:{{{0}}}",
    "one match, by a word (goal: 5)": "only{0}",
    "one match, with its score": "only{0} WITHSCORES",
    "top ten for a word": "word{0}",
}
WAITS = {
    "a cursor's first page": "FT.AGGREGATE i * LOAD * WITHCURSOR COUNT 10",
    "all rows, sorted": "FT.AGGREGATE i * LOAD * SORTBY 1 @n",
    "a group for each document": "FT.AGGREGATE i * GROUPBY 1 @id REDUCE SUM 1 @n LIMIT 0 10",
    "distinct values": "FT.AGGREGATE i * GROUPBY 0 REDUCE COUNT_DISTINCT 1 @id REDUCE QUANTILE 2 @n 0.5",
    "the last page of a search": "FT.SEARCH i * SORTBY n LIMIT {0} 10",
    "FT.DROPINDEX DD": "FT.DROPINDEX i DD",
}


class Connection:
    def __init__(self, port: int) -> None:
        self.socket, self._reader = socket.create_connection(("127.0.0.1", port)), hiredis.Reader()

    def send(self, *requests: str) -> None:
        self.socket.sendall("".join(f"{request}\r\n" for request in requests).encode())

    def reply(self) -> Any:
        while (reply := self._reader.gets()) is False:
            if not (data := self.socket.recv(1 << 20)):
                raise SystemExit("bench: the node has ended")
            self._reader.feed(data)
        if isinstance(reply, hiredis.ReplyError):
            raise reply
        return reply

    def call(self, *requests: str) -> list[Any]:
        self.send(*requests)
        return [self.reply() for _ in requests]


class Setup:
    def __init__(self, nodes: Sequence[Server], whole_port: int, documents: int) -> None:
        self._nodes, self._client = nodes, Connection(nodes[0].port)
        self._others = [Connection(node.port) for node in nodes]
        rng, writer = random.Random(1), Connection(whole_port)
        words = [f"word{number}" for number in range(2000)]
        writer.call("FT.CREATE i SCHEMA t TEXT id TAG n NUMERIC")
        requests = [
            f"HSET d:{n} id {n} n {rng.random()} t only{n},{','.join(rng.choices(words, k=10))}"
            for n in range(documents)
        ]
        for start in range(0, documents, 1000):
            writer.call(*requests[start : start + 1000])
        self._client.call("FT.SEARCH i first", "FT.AGGREGATE i first")

    def cpu_ms(self, requests: list[str]) -> float:
        begin_s = sum(cpu_s(node.pid) for node in self._nodes)
        for request in requests:
            self._client.call(request)
        return (sum(cpu_s(node.pid) for node in self._nodes) - begin_s) * 1000 / len(requests)

    def longest_wait_ms(self, request: str) -> float:
        longest_s = 0.0
        self._client.send(request)
        while not select.select([self._client.socket], [], [], 0)[0]:
            for node, other in zip(self._nodes, self._others, strict=True):
                other.send("INFO cpu")
                sent_s = cpu_s(node.pid)
                answered_s = sum(map(float, re.findall(rb"used_cpu_(?:sys|user):([\d.]+)", other.reply())))
                longest_s = max(longest_s, answered_s - sent_s)
        self._client.reply()
        return longest_s * 1000


def measure_costs(setups: list[Setup]) -> None:
    print(f"{'CPU of a query, ms':<44}{'one node':>10}{'3 shards':>10}{'ratio':>8}")
    for row, (name, query) in enumerate(COSTS.items()):
        rounds = []
        for start in range(row % 2 * 1000, row % 2 * 1000 + ROUNDS * QUERIES, QUERIES):
            requests = [f"FT.SEARCH i {query.format(n)}" for n in range(start, start + QUERIES)]
            one, three = (setup.cpu_ms(requests) for setup in setups)
            rounds.append((one, three, three / one))
        one, three, ratio = map(statistics.median, zip(*rounds, strict=True))
        print(f"  {name:<42}{one:10.3f}{three:10.3f}{ratio:8.1f}", flush=True)


def measure_waits(setups: list[Setup], documents: int) -> None:
    print("longest wait of another client, ms (goal: 10)")
    for name, request in WAITS.items():
        one, three = (setup.longest_wait_ms(request.format(documents - 10)) for setup in setups)
        print(f"  {name:<42}{one:10.1f}{three:10.1f}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--documents", type=int, default=300_000)
    documents, config = parser.parse_args().documents, {"search-max-query-memory": "1gb", "search-timeout": 0}
    with (
        Node(config=config) as node,
        Cluster(
            shards=3, replicas=0, proxy=True, config=config | {"cluster-node-timeout": 15_000}
        ) as cluster,
    ):
        setups = [Setup([node], node.port, documents), Setup(cluster.nodes, cluster.proxy_port, documents)]
        measure_costs(setups)
        measure_waits(setups, documents)


if __name__ == "__main__":
    main()
