"""Builds snapshots from a line for each node, and runs `ctl` in this process on real nodes."""

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

import unhurried  # noqa: F401
from ctl.cli import cli
from ctl.local.execute import cluster as local
from ctl.local.execute import versions
from ctl.local.execute.cluster import LocalCluster
from ctl.local.execute.prefork import OWN_SERVER
from ctl.slots.plan.allocate import even_ranges
from ctl.snapshot import Address, ClusterSnapshot, NodeLine, NodeView
from gossip.slots import SlotSet
from node.base.version import SHOAL_VERSION
from three_primaries import three  # noqa: F401
from waiting import TIMEOUT_S

VARIABLES = {
    "cluster": "SHOAL_DIR",
    "drill": "SHOAL_DIR",
    "node": "SHOAL_DIR",
    "simulate": "SHOAL_DIR",
    "sentinel": "SHOAL_SENTINEL_DIR",
}


@dataclass
class NodeSpec:
    """One node of a built cluster; `slots` in the syntax of CLUSTER NODES, `primary` a name."""

    name: str
    host: str = "10.0.0.1"
    slots: str = ""
    primary: str | None = None
    epoch: int = 0
    answers: bool = True
    info: dict[str, str] = field(default_factory=dict)


def node_id(name: str) -> str:
    return (name.encode().hex() + "0" * 40)[:40]


def slot_set(text: str) -> SlotSet:
    pairs = (part.partition("-") for part in text.split())
    return SlotSet.from_ranges([(int(first), int(last or first)) for first, _, last in pairs])


def line_of(spec: NodeSpec, port: int) -> NodeLine:
    return NodeLine(
        node_id=node_id(spec.name),
        address=Address(spec.host, port),
        bus_port=port + 10_000,
        hostname="",
        flags=frozenset({"slave" if spec.primary else "master"}),
        primary_id=node_id(spec.primary) if spec.primary else None,
        ping_sent_ms=0,
        pong_received_ms=1,
        config_epoch=spec.epoch,
        link_up=True,
        slots=slot_set(spec.slots),
        migrating={},
        importing={},
    )


def build(
    *specs: NodeSpec, edit: Mapping[tuple[str, str], Mapping[str, Any]] | None = None
) -> ClusterSnapshot:
    """The snapshot of a cluster. `edit[(viewer, seen)]` changes fields of that one line in that one view."""
    lines = {spec.name: line_of(spec, 7000 + number) for number, spec in enumerate(specs)}
    views, unreachable = [], {}
    for viewer in specs:
        own = lines[viewer.name]
        assert own.address is not None
        if not viewer.answers:
            unreachable[own.address] = "connection refused"
            continue
        seen = []
        for name, line in lines.items():
            flags = line.flags | ({"myself"} if name == viewer.name else set())
            changes = dict((edit or {}).get((viewer.name, name), {}))
            seen.append(replace(line, flags=flags | frozenset(changes.pop("flags", ())), **changes))
        link = {"master_link_status": "up", "slave_repl_offset": "10"} if viewer.primary else {}
        info = {**link, **viewer.info}
        state = {"cluster_state": info.pop("cluster_state", "ok"), "cluster_current_epoch": "9"}
        prefixes = ("shard_", "election_", "cluster_down_")
        state |= {name: info.pop(name) for name in viewer.info if name.startswith(prefixes)}
        views.append(NodeView(own.address, tuple(seen), state, info))
    return ClusterSnapshot(tuple(views), unreachable)


def three_shards() -> list[NodeSpec]:
    """Three primaries a, b, c and replicas x, y, z, on six hosts."""
    return [
        NodeSpec("a", "10.0.0.1", "0-5460", epoch=1),
        NodeSpec("b", "10.0.0.2", "5461-10922", epoch=2),
        NodeSpec("c", "10.0.0.3", "10923-16383", epoch=3),
        NodeSpec("x", "10.0.0.4", primary="a", epoch=1),
        NodeSpec("y", "10.0.0.5", primary="b", epoch=2),
        NodeSpec("z", "10.0.0.6", primary="c", epoch=3),
    ]


def many_shards(count: int, dead: int = 0) -> ClusterSnapshot:
    """Shards of two nodes, on a host each. The first `dead` replicas have failed."""
    specs = []
    for at, (first, last) in enumerate(even_ranges(count)):
        specs.append(NodeSpec(f"p{at:03}", f"10.1.0.{at}", f"{first}-{last}", epoch=at + 1))
        specs.append(NodeSpec(f"r{at:03}", f"10.2.0.{at}", primary=f"p{at:03}", answers=at >= dead))
    failed = {(spec.name, f"r{at:03}"): {"flags": {"fail"}} for spec in specs for at in range(dead)}
    return build(*specs, edit=failed)


class Builders:
    """What tests of plans and renderers build clusters with."""

    node = NodeSpec
    build = staticmethod(build)
    three_shards = staticmethod(three_shards)
    many_shards = staticmethod(many_shards)
    node_id = staticmethod(node_id)
    slots = staticmethod(slot_set)


@pytest.fixture
def clusters() -> Builders:
    return Builders()


@pytest.fixture(scope="module", autouse=True)
def _nodes_are_forked(ctl_forks: None) -> None:
    """A module that tests their start has a `ctl_forks` of its own, which does nothing."""


@pytest.fixture(scope="module", autouse=True)
def _slow_nodes_are_awaited() -> Iterator[None]:
    """`status` and `nodes` would show a node that a busy machine delays for a second as unreachable."""
    with pytest.MonkeyPatch.context() as patch:
        for verb in ("status", "nodes"):
            patch.setattr(f"ctl.health.commands.{verb}.GLANCE_S", TIMEOUT_S)
        yield


@pytest.fixture(scope="module", autouse=True)
def _own_version_is_known() -> Iterator[None]:
    """An upgrade would start Python to ask for it, once for each node. A ctl in its own process does."""

    async def version_of(server: Sequence[str]) -> str | None:
        return f"shoal {SHOAL_VERSION}" if tuple(server) == OWN_SERVER else await versions.version_of(server)

    with pytest.MonkeyPatch.context() as patch:
        for module in ("commands", "execute.upgrade"):
            patch.setattr(f"ctl.restarts.{module}.version_of", version_of)
        yield


@dataclass(frozen=True)
class Ctl:
    """`ctl cluster …`, or another group of verbs, for one directory."""

    directory: Path
    group: str = "cluster"

    def __call__(self, *arguments: str, status: int | None = 0, typed: str = "", **env: str) -> str:
        """What it printed, stderr after stdout; fails unless it exits with `status` (None: any).

        `typed` is its standard input.
        """
        result = CliRunner().invoke(
            cli, [self.group, *arguments], input=typed, env={**self.environment, **env}
        )
        assert not isinstance(result.exception, Exception), result.exc_info
        assert status is None or result.exit_code == status, result.output
        return result.stdout + result.stderr

    @property
    def environment(self) -> dict[str, str]:
        """What says which directory is meant."""
        return {VARIABLES[self.group]: str(self.directory), "XDG_STATE_HOME": str(self.directory.parent)}

    def json(self, *arguments: str, status: int | None = 0) -> Any:
        """The document that it printed with --json."""
        return json.loads(self(arguments[0], "--json", *arguments[1:], status=status))

    @property
    def cluster(self) -> LocalCluster:
        cluster = local.load(self.directory)
        assert cluster is not None
        return cluster


@contextmanager
def cleaned(ctl: Ctl) -> Iterator[Ctl]:
    """What is made in its directory is destroyed at the end."""
    try:
        yield ctl
    finally:
        if local.load(ctl.directory) is not None:
            ctl("destroy", "--yes", "--timeout", "0.5")


@pytest.fixture
def ctl(tmp_path: Path) -> Iterator[Ctl]:
    """For a directory without a cluster; one that the test makes is destroyed after it."""
    with cleaned(Ctl(tmp_path / "shoal")) as ctl:
        yield ctl


@pytest.fixture
def create(ctl: Any, free_run: Callable[[int], int]) -> Callable[..., int]:
    """Returns the first port of a new cluster that suspects no node, and has the key `a`."""

    def make(nodes: int, replicas: int, *options: str) -> int:
        port = free_run(nodes + 2)
        shape = f"--nodes {nodes} --replicas {replicas} --base-port {port}".split()
        ctl("create", *shape, "--node-option=cluster-node-timeout=120000", *options)
        assert "OK" in ctl("call", "--node", "primaries", "SET", "a", "kept", status=None)
        return port

    return make


@pytest.fixture(scope="module")
def shared_ctl(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ctl]:
    """The same for all tests of a module."""
    with cleaned(Ctl(tmp_path_factory.mktemp("shared") / "shoal")) as ctl:
        yield ctl


@pytest.fixture
def watched(tmp_path: Path) -> Iterator[Ctl]:
    """`ctl sentinel …` for a directory without servers; what the test makes is destroyed after it."""
    with cleaned(Ctl(tmp_path / "sentinel", "sentinel")) as ctl:
        yield ctl


@pytest.fixture(scope="module", params=["shoal", "redis"])
def made(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, free_run: Callable[[int], int]
) -> Iterator[Ctl]:
    """Six nodes, three primaries with a replica each, shared by the tests of a module: ours, then
    redis-servers.
    """
    server = ["--server", request.getfixturevalue("redis_server_path")] if request.param == "redis" else []
    with cleaned(Ctl(tmp_path_factory.mktemp("made") / "shoal")) as ctl:
        ctl("create", *server, "--base-port", str(free_run(6)))
        yield ctl
