"""A node that joins: the others have to hear it."""

import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import permutations
from pathlib import Path
from typing import Any

import pytest

from gossip.slots import key_slot
from programs import server_program
from shoal.testing import Cluster, Server
from waiting import wait_until

pytestmark = pytest.mark.costly

MEET = 2


class Bus:
    """Stands before the bus port of a node. It lets one MEET through for each of `members` nodes, then
    nothing: links are made and closed again and again, as with a node whose messages the others refuse.
    """

    def __init__(self, port: int, bus_port: int, members: int) -> None:
        self._to, self._members = bus_port, members
        self._met: set[bytes] = set()
        self._listening = socket.create_server(("127.0.0.1", port))
        self._thread = threading.Thread(target=self._serve)
        self._thread.start()

    def _serve(self) -> None:
        with suppress(OSError):  # closed
            while True:
                link, _ = self._listening.accept()
                with link, suppress(OSError):
                    if len(self._met) < self._members:
                        self._pass_one(link)

    def _pass_one(self, link: socket.socket) -> None:
        """One message and its answer."""
        link.settimeout(5)
        message = link.recv(65536)
        kind, sender = int.from_bytes(message[12:14]), message[40:80]
        if kind != MEET or sender in self._met:
            return
        with socket.create_connection(("127.0.0.1", self._to), timeout=5) as node:
            node.sendall(message)
            if answer := node.recv(65536):
                link.sendall(answer)
                self._met.add(sender)

    def close(self) -> None:
        self._listening.shutdown(socket.SHUT_RDWR)
        self._listening.close()
        self._thread.join()


@pytest.fixture
def unheard(start_redis: Callable[..., Any], free_port: Callable[[], int]) -> Iterator[Any]:
    """A node that three others get to know and then hear no more."""
    port = free_port()
    server = start_redis("--cluster-enabled", "yes", "--cluster-announce-bus-port", str(port))
    bus = Bus(port, server.port + 10_000, 3)
    yield server
    bus.close()


def test_a_new_node_among_the_seeds_is_added(ctl: Any, tmp_path: Path) -> None:
    with Cluster(shards=1, replicas=0) as cluster:
        first, *others = cluster.nodes[0], cluster.start_node(), cluster.start_node()
        new = ",".join(node.address for node in others)
        for seeds in (new, others[0].address):
            assert "no other node knows it" in ctl("add-node", others[0].address, "--addr", seeds, status=1)
        where, plan = ("--addr", f"{new},{first.address}"), str(tmp_path / "plan.json")
        ctl("add-node", others[0].address, "--replica", *where, "--yes")
        ctl("add-node", others[1].address, "--replica", *where, "--out", plan)
        ctl("apply", plan, *where, "--yes")
        assert len(first.call("CLUSTER", "REPLICAS", first.node_id)) == 2


@pytest.mark.slow
@pytest.mark.parametrize("has_old_keys", [pytest.param(False, marks=pytest.mark.slow), True])
def test_a_failover_leaves_a_new_node_among_the_seeds_alone(ctl: Any, has_old_keys: bool) -> None:
    with Cluster(shards=1, replicas=2) as cluster:
        members, new = cluster.nodes[:], cluster.start_node()
        if has_old_keys:  # whose slots it would claim
            new.call("CLUSTER", "ADDSLOTS", 1, 2)
        where = ("--addr", f"{new.address},{members[1].address}", "--yes")
        ctl("failover", members[1].address, *where)
        ctl("voters", "--auto", *where)
        for lost in (members[0], members[2]):
            lost.kill()
        wait_until(
            lambda: b"cluster_state:fail" in members[1].call("CLUSTER", "INFO"), "the majority is lost"
        )
        ctl("voters", "--force", *where)
        assert new.call("CLUSTER", "NODES").count(b"\n") == 1


def test_a_lone_node_with_old_keys_is_no_shard_to_back_up_or_restore(ctl: Any, tmp_path: Path) -> None:
    with Cluster(shards=1, replicas=0, config={"cluster-require-full-coverage": "no"}) as cluster:
        member, lone = cluster.nodes[0], cluster.start_node()
        lone.call("CLUSTER", "ADDSLOTS", key_slot(b"a"))
        wait_until(lambda: b"cluster_state:ok" in lone.call("CLUSTER", "INFO"), "the lone node serves")
        lone.call("MSET", "a", "old", "{a}deleted", "old")
        member.call("SET", "a", "new")
        for number, seeds in enumerate(permutations((lone.address, member.address))):
            where, backup = ("--addr", ",".join(seeds)), str(tmp_path / f"backup-{number}")
            ctl("backup", backup, *where)
            member.call("FLUSHALL")
            ctl("restore", backup, *where, "--yes")
            assert (member.call("DBSIZE"), member.call("GET", "a")) == (1, b"new")
            assert lone.call("GET", "a") == b"old"
        member.kill()
        assert "not joined" in ctl("archive", str(tmp_path / "archive"), *where, status=3)


@pytest.mark.slow
def test_members_must_hear_a_joining_node_on_the_bus(
    ctl: Any, free_run: Callable[[int], int], unheard: Any
) -> None:
    """It calls itself connected, and the others list it, but their pings get no reply."""
    ctl("create", "--nodes", "3", "--replicas", "0", "--base-port", str(free_run(3)))
    error = ctl.json("add-node", unheard.address, "--yes", status=1)
    assert f"the bus address of {unheard.address}" in error["error"]
    assert "the node was not added" in error["hint"]
    assert "interrupted" not in ctl("check", status=None)
    wait_until(lambda: len(ctl.json("status")["nodes"]) == 3, "it is forgotten")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("server", "directive"),
    [
        ("shoal", "cluster-announce-bus-port"),
        pytest.param("valkey-9/valkey-server", "cluster-announce-ip", marks=pytest.mark.slow),
    ],
)
def test_a_wrongly_announced_bus_is_named_and_the_command_can_be_repeated(
    ctl: Any, free_port: Callable[[], int], server: str, directive: str
) -> None:
    config = {"cluster-node-timeout": 15_000}
    with Cluster(shards=1, replicas=0, server=server_program(server), config=config) as cluster:
        first, second, third = (cluster.start_node() for _ in range(3))

        @contextmanager
        def misannounced(node: Server) -> Iterator[str]:
            """Yields the phrase that names the wrong address."""
            port, [_, right] = free_port(), node.call("CONFIG", "GET", directive)
            is_ip = directive == "cluster-announce-ip"
            node.call("CONFIG", "SET", directive, "127.0.1.1" if is_ip else port)
            address = f"127.0.1.1:{node.port + 10_000}" if is_ip else f"127.0.0.1:{port}"
            yield f"no answer from {address}, the bus address of {node.address}"
            node.call("CONFIG", "SET", directive, right)

        create = ("create", first.address, second.address, "--replicas", "0", "--yes")
        add = ("add-node", third.address, "--addr", first.address, "--yes")
        for node, command in ((second, create), (third, add)):
            with misannounced(node) as phrase:
                error = ctl.json(*command, status=1)
            assert phrase in error["error"]
            assert first.address in error["error"]
            assert directive in error["hint"]
            ctl(*command)
        seeds = f"{first.address},{second.address},{third.address}"
        with misannounced(third) as phrase:
            wait_until(
                lambda: phrase in str(ctl.json("check", "--addr", seeds, status=None)), "check names it"
            )
