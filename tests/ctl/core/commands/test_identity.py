"""No verb acts on a server that merely answers at an address which ctl has learned.

The nodes of one cluster announce the ports of another, which is what ctl sees through a tunnel.
"""

import json
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import trio
from click.testing import CliRunner
from redis import Redis

from ctl.cli import cli
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.connect.identity import IdentityError
from ctl.core.execute.connect.redirects import parse_redirect
from ctl.core.execute.read.gather import gather
from ctl.dashboard.commands.key_routes import KeyRoutes
from ctl.errors import CtlError
from ctl.snapshot import Address, ClusterSnapshot
from programs import server_program
from shoal.testing import Cluster, Node, Sentinels
from waiting import wait_until

pytestmark = pytest.mark.costly

CONFIG = {"cluster-node-timeout": 120_000}
PEERS = ("redis-server", "valkey-9/valkey-server")
QUESTIONS = {"auth", "config|resetstat", "info", "ping", "replconf", "client|list", "sentinel|myid"} | {
    f"cluster|{name}" for name in ("myid", "nodes", "slots", "shards")
}


def ctl(line: str, *, status: int | None = None, typed: str = "") -> str:
    result = CliRunner().invoke(cli, line.split(), input=typed, catch_exceptions=False)
    assert result.exit_code != 0 if status is None else result.exit_code == status, result.output
    return " ".join(result.output.split())


def address_of(node: Any) -> Address:
    return Address(node.host, node.port)


def commands_at(node: Any) -> set[str]:
    with Redis(port=node.port, protocol=2, driver_info=None) as client:
        return {name.removeprefix("cmdstat_") for name in client.info("commandstats")}


@contextmanager
def untouched(*nodes: Any) -> Iterator[None]:
    """Fails if the nodes are asked more than who they are."""
    for node in nodes:
        node.call("CONFIG", "RESETSTAT")
    yield
    for node in nodes:
        assert commands_at(node) <= QUESTIONS


def announce(node: Any, port: int, observer: Any) -> None:
    node.call("CONFIG", "SET", "cluster-announce-port", port)
    line = f"{node.node_id} 127.0.0.1:{port}@"
    wait_until(lambda: line in str(observer.call("CLUSTER", "NODES")), "the new address")


@dataclass
class Tunnel:
    """`seed` leads to our cluster, and the address of its node `far` to `stranger`, a node of `theirs`."""

    ours: Cluster
    theirs: Cluster

    def __post_init__(self) -> None:
        self.seed, self.far = self.ours.primary_of("b"), self.ours.primary_of("a")
        self.stranger = self.theirs.primary_of("a")
        self.names = f"{self.stranger.node_id[:8]} instead of {self.far.node_id[:8]}"
        self.far.call("SET", "a", "ours")
        self.seed.call("SET", "b", "ours")
        self.stranger.call("SET", "a", "theirs")

    def state(self) -> object:
        """Our keys, settings, users and slots."""
        questions = ("KEYS *", "CONFIG GET maxmemory", "ACL LIST", "CLUSTER SLOTS")
        return [node.call(*each.split()) for node in (self.seed, self.far) for each in questions]


@contextmanager
def opened(server: str) -> Iterator[Tunnel]:
    options: dict[str, Any] = {"shards": 2, "replicas": 0, "server": server_program(server), "config": CONFIG}
    with Cluster(**options, proxy=server == "shoal") as ours, Cluster(**options) as theirs:
        tunnel = Tunnel(ours, theirs)
        for node in (tunnel.seed, tunnel.far, tunnel.stranger):
            node.call("ACL", "SETUSER", "slots", "on", ">pw", "~*", "+@write", "+cluster|slots")
            node.call("ACL", "SETUSER", "nodes", "on", ">pw", "~*", "+@all", "-cluster|myid")
        announce(tunnel.far, tunnel.stranger.port, tunnel.seed)
        yield tunnel


@pytest.fixture(scope="module")
def tunnel() -> Iterator[Tunnel]:
    with opened("shoal") as tunnel:
        yield tunnel


@pytest.fixture(
    scope="module", params=["shoal", *(pytest.param(peer, marks=pytest.mark.slow) for peer in PEERS)]
)
def any_tunnel(request: pytest.FixtureRequest) -> Iterator[Tunnel]:
    if request.param == "shoal":
        yield request.getfixturevalue("tunnel")
    else:
        with opened(request.param) as tunnel:
            yield tunnel


@pytest.fixture(scope="module")
def proxied() -> Iterator[Cluster]:
    with Cluster(shards=2, replicas=0, proxy=True, config=CONFIG) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def backup(proxied: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Path:
    proxied.primary_of("a").call("SET", "a", "saved")
    folder = tmp_path_factory.mktemp("backup") / "one"
    ctl(f"cluster backup {folder} --addr {proxied.nodes[0].address}", status=0)
    return folder


@pytest.fixture(autouse=True)
def _own_state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setenv("SHOAL_NEW_PASSWORD", "new")


@pytest.mark.parametrize(
    "line",
    [
        "shell --timeout 0 FLUSHALL",
        "shell --timeout 0 SET a lost",
        "shell --timeout 0 CONFIG SET maxmemory 1gb",
        "shell --timeout 0 --user nodes --password pw FLUSHALL",
        "cluster call FLUSHALL",
        "cluster call --user nodes --password pw FLUSHALL",
    ],
)
def test_commands_reach_no_other_cluster(any_tunnel: Tunnel, line: str) -> None:
    before = any_tunnel.state()
    with untouched(*any_tunnel.theirs.nodes):
        assert any_tunnel.names in ctl(f"{line} --addr {any_tunnel.seed.address}")
    assert any_tunnel.state() == before


def test_a_redirection_is_checked_with_what_the_user_may_ask(any_tunnel: Tunnel) -> None:
    with untouched(any_tunnel.stranger):
        output = ctl(f"shell --timeout 0 --user slots --password pw --addr {any_tunnel.seed.address} DEL a")
    assert "another node answers" in output


@pytest.mark.parametrize(
    "line",
    [
        "shell --node {far} FLUSHALL",
        "shell --timeout 0 SSUBSCRIBE a",
        "cluster add-node {spare}",
        "cluster backup {folder}",
        "cluster audit",
        "cluster check",
        "cluster failover {far} --takeover",
        "cluster fix --forget {far} --cover-uncovered",
        "cluster fix",
        "cluster hot-keys --seconds 1",
        "cluster import {spare} --replace",
        "cluster memory",
        "cluster rebalance",
        "cluster remove-node {far}",
        "cluster reshard --from {seed} --to {far} --slots 1",
        "cluster restore {backup} --replace",
        "cluster rotate-password",
        "cluster set-config maxmemory 1gb",
        "cluster upgrade --restart-command false",
        "cluster verify {spare} --timeout 0.2",
        "cluster voters {seed}",
        "drill pause",
    ],
)
def test_verbs_name_both_nodes_and_change_nothing(
    tunnel: Tunnel, proxied: Cluster, backup: Path, tmp_path: Path, line: str
) -> None:
    ids = {"far": tunnel.far.node_id, "seed": tunnel.seed.node_id}
    line = line.format(**ids, spare=proxied.nodes[0].address, folder=tmp_path / "new", backup=backup)
    before = tunnel.state()
    with untouched(*tunnel.theirs.nodes):
        assert tunnel.names in ctl(f"{line} --yes --addr {tunnel.seed.address}")
    assert tunnel.state() == before


@pytest.mark.parametrize("line", ["status", "nodes", "doctor", "explain a"])
def test_reports_show_no_other_cluster(tunnel: Tunnel, line: str) -> None:
    with untouched(*tunnel.theirs.nodes):
        result = CliRunner().invoke(cli, ["cluster", *line.split(), "--json", "--addr", tunnel.seed.address])
    assert json.loads(result.stdout)
    assert tunnel.stranger.node_id not in result.stdout


@pytest.mark.parametrize("line", ["import {seed} --replace --yes", "verify {seed} --timeout 0.2"])
def test_a_source_is_checked_too(tunnel: Tunnel, proxied: Cluster, line: str) -> None:
    with untouched(*tunnel.theirs.nodes):
        output = ctl(f"cluster {line.format(seed=tunnel.seed.address)} --addr {proxied.nodes[0].address}")
    assert tunnel.names in output


def test_reopening_a_source_leaves_another_cluster_closed(tunnel: Tunnel) -> None:
    with untouched(*tunnel.theirs.nodes):
        ctl(f"cluster import {tunnel.seed.address} --reopen --yes")


def browse(seed: Address, what: str, **fields: str) -> Any:
    async def ask() -> Any:
        async with Fleet(Credentials()) as fleet:
            snapshot: ClusterSnapshot = await gather(fleet, [seed])
        return await KeyRoutes(lambda: Fleet(Credentials()), lambda: snapshot).answer(what, fields)

    return trio.run(ask)


def test_the_key_browser_shows_no_other_cluster(tunnel: Tunnel) -> None:
    with untouched(*tunnel.theirs.nodes):
        assert tunnel.names in browse(address_of(tunnel.seed), "scan")["missing"][0]
        with pytest.raises(CtlError, match=tunnel.names):
            browse(address_of(tunnel.seed), "read", key="a")


def test_seeds_of_two_clusters_are_not_joined(tunnel: Tunnel, proxied: Cluster) -> None:
    output = ctl(f"cluster fix --yes --addr {tunnel.stranger.address},{proxied.nodes[0].address}")
    assert "are in different clusters" in output


def test_members_that_announce_one_address(tunnel: Tunnel) -> None:
    """Neither may pass for the other, or be left out of a command for all."""
    announce(tunnel.far, tunnel.seed.port, tunnel.seed)
    try:
        for line in ("cluster call", "shell --timeout 0"):
            ctl(f"{line} --addr {tunnel.seed.address} FLUSHALL")
        assert tunnel.seed.call("GET", "b") == b"ours"
    finally:
        announce(tunnel.far, tunnel.stranger.port, tunnel.seed)


@pytest.mark.slow
def test_a_member_is_found_at_the_address_of_another() -> None:
    """As when pods return with each other's addresses."""
    with Cluster(shards=3, replicas=0) as cluster:
        seed, first, second = cluster.nodes
        announce(first, second.port, seed)
        announce(second, first.port, seed)
        replies = json.loads(ctl(f"cluster call --json --addr {seed.address} CLUSTER MYID", status=0))
        assert replies == {node.address: node.node_id for node in cluster.nodes}


def test_a_saved_plan_gives_users_only_to_its_own_newcomer(tmp_path: Path) -> None:
    with Cluster(shards=1, replicas=0) as cluster:
        seed, spare, plan = cluster.nodes[0], cluster.start_node(), tmp_path / "plan"
        seed.call("ACL", "SETUSER", "app", "on", ">pw")
        ctl(f"cluster add-node {spare.address} --addr {seed.address} --out {plan}", status=0)
        spare.call("CLUSTER", "RESET", "HARD")
        ctl(f"cluster apply {plan} --yes --addr {seed.address}")
        assert spare.call("ACL", "USERS") == [b"default"]


async def test_each_new_connection_is_checked(tunnel: Tunnel) -> None:
    async with Fleet(Credentials()) as fleet:
        [moved] = await fleet.pipeline(address_of(tunnel.seed), [("GET", "a")])
        redirect = parse_redirect(address_of(tunnel.seed), moved)
        assert redirect is not None
        assert await fleet.call(address_of(tunnel.stranger), "GET", "a") == b"theirs"  # given, so trusted
        for address in (redirect.target, redirect.target.of_node(tunnel.far.node_id)):
            for _ in ("on the open connection", "on a new one"):
                with pytest.raises(IdentityError, match=f"{tunnel.stranger.node_id[:8]} instead of"):
                    await fleet.call(address, "DEL", "a")
                await fleet.disconnect()


def is_busy(node: Any) -> bool:
    with socket.create_connection((node.host, node.port)) as client:
        client.sendall(b"PING\r\n")
        return client.recv(1000).startswith(b"-BUSY")


@pytest.mark.slow
def test_a_busy_node_can_be_told_to_kill_its_script() -> None:
    with Cluster(shards=2, replicas=0, config={**CONFIG, "busy-reply-threshold": 1}) as cluster:
        busy, seed = cluster.primary_of("a"), cluster.primary_of("b")
        for line in (f"shell --node {busy.port}", "shell", f"cluster call --node {busy.port}"):
            with socket.create_connection((busy.host, busy.port)) as client:
                client.sendall(b'EVAL "while true do end" 0\r\n')
                wait_until(lambda: is_busy(busy), "the script")
                ctl(f"{line} --addr {seed.address} SCRIPT KILL", status=0)
                assert b"killed" in client.recv(1000)
        with socket.create_connection((busy.host, busy.port)) as client:
            client.sendall(b'EVAL "while true do end" 0\r\n')
            wait_until(lambda: is_busy(busy), "the script")
            ctl(f"shell --addr {busy.address} --node {busy.port} SHUTDOWN NOSAVE", status=0)


def test_a_stopped_local_cluster_is_not_the_one_on_its_ports(tmp_path: Path, free_run: Any) -> None:
    shape = f"--nodes 1 --replicas 0 --base-port {free_run(1)}"
    first, second = (f"--dir {tmp_path / name}" for name in ("first", "second"))
    try:
        for line in (f"create {shape} {first}", f"stop {first}", f"create {shape} {second}"):
            ctl(f"cluster {line}", status=0)
        ctl(f"shell {second} SET a 1", status=0)
        for line in ("shell", "cluster call"):
            assert "another node answers" in ctl(f"{line} {first} FLUSHALL")
        assert ctl(f"shell {second} GET a", status=0) == "1"
    finally:
        for directory in (first, second):
            CliRunner().invoke(cli, f"cluster destroy --yes {directory}")


def test_a_replica_that_is_announced_at_another_server() -> None:
    """Sentinels and primaries give the address, and ctl's route to it differs from theirs."""
    with Node() as primary, Node() as replica, Node() as stranger:
        replica.call("CONFIG", "SET", "replica-announce-port", stranger.port)
        replica.call("REPLICAOF", primary.host, primary.port)
        wait_until(lambda: f"port={stranger.port}" in str(primary.call("INFO", "replication")), "the replica")
        with untouched(stranger):
            assert stranger.address in ctl(f"cluster import {primary.address} --reopen --yes")


@pytest.mark.slow
def test_a_server_that_the_sentinels_do_not_watch(monkeypatch: pytest.MonkeyPatch) -> None:
    with Sentinels() as watched, Node() as stranger:
        for sentinel in watched.sentinels:  # a drill starts only while nobody is suspected
            sentinel.call("SENTINEL", "SET", "mymaster", "down-after-milliseconds", 120_000)
        primary, connect = watched.primary, Fleet._connect

        async def tunnelled(fleet: Fleet, address: Address, password: str | None) -> Any:
            return await connect(
                fleet, address_of(stranger) if address.port == primary.port else address, password
            )

        monkeypatch.setattr(Fleet, "_connect", tunnelled)
        for line in (
            "shell --sentinel --timeout 0 FLUSHALL",
            "sentinel check",
            "sentinel failover --yes",
            f"sentinel remove {primary.port} --yes",
            "sentinel rotate-password --yes",
        ):
            with untouched(stranger):
                assert "another node answers" in ctl(f"{line} --addr {watched.sentinels[0].address}")

        # A drill's route changes after it was planned.
        monkeypatch.setattr(Fleet, "_connect", connect)
        monkeypatch.setattr(
            "ctl.drill.commands.common.confirm",
            lambda *_, **__: monkeypatch.setattr(Fleet, "_connect", tunnelled),
        )
        for name in ("WARM_UP_TIMEOUT_S", "CLEAN_UP_TIMEOUT_S"):
            monkeypatch.setattr(f"ctl.drill.execute.run.{name}", 0.5)
        line = "drill pause --sentinel --fault-command false --heal-command true --warm-up 0"
        with untouched(stranger):
            output = ctl(f"{line} --addr {watched.sentinels[0].address}")
        assert "could not write" in output


def test_the_empty_primary_of_other_servers_is_not_added() -> None:
    with Sentinels() as watched, Node() as primary, Node() as replica:
        replica.call("REPLICAOF", primary.host, primary.port)
        wait_until(lambda: "connected_slaves:1" in str(primary.call("INFO", "replication")), "the replica")
        line = f"sentinel add {primary.address} --yes --addr {watched.sentinels[0].address}"
        assert "has replicas of its own" in ctl(line)


def test_a_call_reports_a_member_without_an_address() -> None:
    with Cluster(shards=1, replicas=1, config={"cluster-node-timeout": 1000}) as cluster:
        seed, lost = cluster.nodes
        lost_id = lost.node_id
        lost.call("CLUSTER", "RESET", "HARD")
        wait_until(lambda: "noaddr" in str(seed.call("CLUSTER", "NODES")), "the address is dropped")
        call = f"cluster call --addr {seed.address}"
        assert lost_id[:8] in ctl(f"{call} SCRIPT FLUSH", status=1)
        assert f"{lost_id[:8]} is cut off or down" in ctl(f"{call} ACL DELUSER app", status=0)


@pytest.mark.parametrize(
    "line",
    [
        "status",
        "nodes",
        "call PING",
        "explain a",
        "memory",
        "rebalance",
        "set-config maxmemory 0 --yes",
        "fix",
    ],
)
def test_a_proxy_port_leads_to_its_cluster(proxied: Cluster, line: str) -> None:
    ctl(f"cluster {line} --addr {proxied.proxy_port}", status=0)


def test_the_shell_and_the_key_browser_find_the_nodes_behind_a_proxy_port(proxied: Cluster) -> None:
    for node in proxied.nodes:
        assert (
            ctl(f"shell --addr {proxied.proxy_port} --node {node.node_id} CLUSTER MYID", status=0)
            == node.node_id
        )
    proxied.primary_of("a").call("SET", "a", "saved")
    assert browse(Address("127.0.0.1", proxied.proxy_port), "read", key="a")["type"] == "string"


def test_import_from_and_into_a_proxy_port(proxied: Cluster) -> None:
    with Cluster(shards=2, replicas=0, proxy=True) as source:
        source.primary_of("new").call("SET", "new", "imported")
        ctl(f"cluster import {source.proxy_port} --addr {proxied.proxy_port} --replace --yes", status=0)
    assert proxied.primary_of("new").call("DEL", "new") == 1


def test_a_cluster_is_not_verified_against_its_own_proxy_port(proxied: Cluster) -> None:
    assert "same cluster" in ctl(f"cluster verify {proxied.proxy_port} --addr {proxied.nodes[0].address}")
