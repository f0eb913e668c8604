"""The fixture `three`: a small cluster of redis-servers, for tests of what changes a cluster."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path

import pytest
import trio

from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.read.gather import gather
from ctl.local.execute import cluster as local
from ctl.local.execute.cluster import LocalCluster
from ctl.membership.execute.create import LocalSpec, create_local
from ctl.snapshot import Address, ClusterSnapshot
from gossip.slots import key_slot
from node.resp.client import Reply


@dataclass
class Trio:
    """Three primaries, a, b and c, without replicas. Calls are made with a connection each."""

    cluster: LocalCluster

    @property
    def addresses(self) -> list[Address]:
        return self.cluster.addresses

    async def look(self) -> ClusterSnapshot:
        async with Fleet(Credentials()) as fleet:
            return await gather(fleet, self.addresses)

    async def call(self, node: Address, *args: str | int | bytes) -> Reply:
        async with Fleet(Credentials()) as fleet:
            return await fleet.call(node, *args)

    async def ask(self, node: Address, commands: Sequence[Sequence[str | int | bytes]]) -> list[Reply]:
        async with Fleet(Credentials()) as fleet:
            return await fleet.pipeline(node, commands)

    async def put(self, node: Address, slot: int, count: int) -> dict[bytes, bytes]:
        """`count` new keys of `slot`, written to `node`."""
        keys = {key: b"value of " + key for key in keys_of(slot, count)}
        await self.ask(node, [("SET", key, value) for key, value in keys.items()])
        return keys

    async def values(self, node: Address, keys: dict[bytes, bytes]) -> dict[bytes, Reply]:
        return dict(zip(keys, await self.ask(node, [("GET", key) for key in keys]), strict=True))


def keys_of(slot: int, count: int) -> list[bytes]:
    """Keys of one slot, by a hash tag."""
    return [b"{%b}:%d" % (tag_of(slot), number) for number in range(count)]


@cache
def tag_of(slot: int) -> bytes:
    return next(b"%d" % number for number in range(1 << 20) if key_slot(b"%d" % number) == slot)


@pytest.fixture(scope="module")
def three(
    redis_server_path: str, tmp_path_factory: pytest.TempPathFactory, free_run: Callable[[int], int]
) -> Iterator[Trio]:
    """redis-servers, shared by the tests of a module: each leaves all slots closed."""
    directory: Path = tmp_path_factory.mktemp("three") / "shoal"
    server = (redis_server_path,)
    spec = LocalSpec(directory, "127.0.0.1", free_run(3), 3, 0, server, (("save", '""'),), Credentials())

    async def make() -> LocalCluster:
        cluster, _ = await create_local(spec, lambda _: None, timeout_s=30)
        return cluster

    cluster = trio.run(make)
    try:
        yield Trio(cluster)
    finally:
        trio.run(lambda: local.stop(cluster.nodes, timeout_s=0.5, kill=True))
