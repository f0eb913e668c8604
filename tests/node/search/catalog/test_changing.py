"""Simultaneous changes of definitions on several nodes. A seed chooses the delay of each message."""

import random
from collections import defaultdict
from itertools import permutations
from types import SimpleNamespace
from unittest.mock import patch

import pytest
import trio
from trio.testing import MockClock

from contexts import make_context
from node.base.errors import CommandError
from node.cluster.notes import Notes
from node.resp.encode import OK
from node.search.catalog.catalog import INDEX, Catalog
from node.search.catalog.changing import DefinitionChange
from node.search.catalog.exchange import WAIT_MS_MAX, CatalogExchange

SEEDS = range(12)
SETUP = ("CREATE i SCHEMA t TAG", "CREATE j SCHEMA t TAG", "ALIASADD old i", "DICTADD d old")
RACES = [
    [f"ALTER i SCHEMA ADD {field} TAG" for field in "abcd"],
    ["ALTER i SCHEMA ADD a TAG", "ALTER i SCHEMA ADD a TAG", "ALTER i SCHEMA ADD b TAG a TEXT"],
    ["CREATE k SCHEMA a TAG", "CREATE k SCHEMA b TAG", "DROPINDEX k", "ALIASADD k i"],
    ["DROPINDEX i", "DROPINDEX old", "ALTER i SCHEMA ADD a TAG", "CREATE i SCHEMA b TAG"],
    ["ALIASADD a i", "ALIASADD a i", "ALIASUPDATE a j"],
    ["ALIASDEL old", "ALIASDEL old", "ALIASUPDATE old j"],
    ["SYNUPDATE i g x y", "ALIASADD a i", "DROPINDEX i"],
    ["DICTADD d x y", "DICTADD d y z", "DICTDEL d old", "DICTDEL d old x"],
]


def ignore(*_args) -> None:
    pass


class Node:
    """Stands for a node's indexes, and for its entry in the others' member tables."""

    run = reached = True
    unreachable = hangs = False

    def __init__(self, bus: Bus, node_id: int) -> None:
        self.node_id, self.is_primary = node_id, node_id < 2
        self.indexes, self.dictionaries = {}, {}
        self.catalog = Catalog(self, remembers_removals=True)
        state = SimpleNamespace(
            members=bus.nodes,
            has_named_voters=False,
            voters=list,
            slot_owners=list,
            others=lambda: [n for n in bus.nodes.values() if n is not self],
        )
        core = SimpleNamespace(state=state, send_note=lambda to, payload, *_: bus.send(node_id, to, payload))
        cluster = SimpleNamespace(core=core, order=lambda order: order(core, 0))
        propagation = SimpleNamespace(propagate=ignore)
        exchange = CatalogExchange(
            make_context(),
            search=self,
            cluster=cluster,
            notes=Notes(bus, cluster, 0),
            propagation=propagation,
            feed=SimpleNamespace(add=ignore),
        )
        self.exchange, self.open_catalog, self.find = lambda: exchange, lambda: self.catalog, ignore

    def now_ms(self) -> int:
        return int(trio.current_time() * 1000) + 1

    def put(self, schema, **_options) -> None:
        self.indexes[schema.name] = SimpleNamespace(schema=schema)

    def drop(self, name: bytes) -> None:
        del self.indexes[name]

    def named(self, name: bytes):
        return next((i for i in self.indexes.values() if name in (i.schema.name, *i.schema.aliases)), None)

    def definitions(self):
        schemas = {name: (i.schema.fields, i.schema.aliases) for name, i in self.indexes.items()}
        return schemas, self.dictionaries, len(self.catalog.present())

    async def ask(self, request: str) -> bytes | str:
        argv = f"FT.{request}".encode().split()
        client = SimpleNamespace(
            db=SimpleNamespace(index=0), is_loader=False, from_primary=False, may_block=True, permissions=None
        )
        queries = SimpleNamespace(block=lambda _client, work: work())
        try:
            return await DefinitionChange(
                argv[0], queries=queries, search=self, acl=None, clients=None, client=client, argv=argv
            ).run()
        except CommandError as error:
            return str(error)


class Bus:
    """Keeps the order of the messages between two nodes, and runs their timers."""

    def __init__(self, nursery: trio.Nursery, size: int, seed: int) -> None:
        self._nursery, self._rng, self._due_s = nursery, random.Random(seed), defaultdict(float)
        self.nodes: dict[int, Node] = {}
        self.nodes.update({number: Node(self, number) for number in range(size)})

    def send(self, sender: int, receivers: list[Node], payload: bytes) -> None:
        for node in receivers:
            due_s = max(self._due_s[sender, node], trio.current_time()) + 0.03 ** self._rng.uniform(1, 2)
            self._due_s[sender, node] = due_s
            self._nursery.start_soon(self._deliver, due_s, sender, node, payload)

    def after(self, delay_ms: int, callback) -> trio.CancelScope:
        async def call() -> None:
            with timer:
                await trio.sleep(delay_ms / 1000)
                callback()

        timer = trio.CancelScope()
        self._nursery.start_soon(call)
        return timer

    async def _deliver(self, due_s: float, sender: int, node: Node, payload: bytes) -> None:
        await trio.sleep_until(due_s)
        if not node.hangs:
            node.exchange().notes.received(sender, payload)


def simulate(size: int, seed: int, scenario, *args):
    async def main():
        async with trio.open_nursery() as nursery:
            nodes = list(Bus(nursery, size, seed).nodes.values())
            for request in SETUP:
                await nodes[0].ask(request)
            return await scenario(nodes, *args)

    with patch("node.search.catalog.exchange.random", random.Random(seed)):
        return trio.run(main, clock=MockClock(autojump_threshold=0))


async def in_order(nodes: list[Node], numbered):
    return {number: await nodes[0].ask(request) for number, request in numbered}, nodes[0].definitions()


async def at_once(nodes: list[Node], requests: list[str], last_hangs: bool):
    if last_hangs:
        nodes.pop().hangs = True
    replies = {}

    async def ask(number: int) -> None:
        await trio.sleep(number / 1e6)  # or trio would choose the order
        replies[number] = await nodes[number % len(nodes)].ask(requests[number])

    async with trio.open_nursery() as nursery:
        for number in range(len(requests)):
            nursery.start_soon(ask, number)
    assert all(node.definitions() == nodes[0].definitions() for node in nodes)
    return replies, nodes[0].definitions()


@pytest.mark.costly
@pytest.mark.parametrize("requests", RACES, ids=", ".join)
def test_simultaneous_changes_run_as_on_one_node(requests):
    possible = [simulate(1, 0, in_order, order) for order in permutations(enumerate(requests))]
    for seed in SEEDS:
        assert simulate(4, seed, at_once, requests, seed == 0) in possible, f"seed {seed}"


@pytest.mark.parametrize("hangs", [False, True], ids=["is cancelled", "hangs"])
def test_a_change_goes_on_when_the_holder_of_the_lock(hangs):
    async def scenario(nodes: list[Node]) -> None:
        with trio.fail_after(3 * WAIT_MS_MAX / 1000 if hangs else 2):
            async with trio.open_nursery() as nursery:
                with trio.move_on_after(1):
                    async with nodes[0].exchange().lock():
                        nodes[0].hangs = hangs
                        nursery.start_soon(nodes[1].ask, "DROPINDEX i")
                        await trio.sleep_forever()
                assert b"i" in nodes[2].indexes
        assert b"i" not in nodes[2].indexes

    simulate(3, 0, scenario)


@pytest.mark.parametrize("rival", [b"b TAG", b"b TAG a TAG"], ids=["is repeated", "has survived"])
def test_a_change_that_meets_one_without_the_lock(rival):
    """The rival stands for a transaction, or for a node of an older release."""

    async def scenario(nodes: list[Node]) -> None:
        first, second = nodes
        before, put = second.catalog.get(INDEX, b"i"), first.put

        def put_with_rival(schema, **_options) -> None:
            first.put = put
            put(schema)
            value = [*before.value, *rival.split()]
            second.exchange().announce([second.catalog.changed(before, value, second.now_ms() + 1)])

        first.put = put_with_rival
        assert await first.ask("ALTER i SCHEMA ADD a TAG") == OK
        assert [*second.named(b"i").schema.by_name] == [b"t", b"b", b"a"]

    simulate(2, 0, scenario)
