"""Two durable shards: requests, timers and snapshots that reach a slot without naming its keys."""

import json
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count
from pathlib import Path
from socket import SHUT_RDWR
from subprocess import run
from time import monotonic

import pytest

from gossip.slots import key_slot
from seeded import slow_after
from shoal.testing import Cluster, Error, Server
from waiting import TIMEOUT_S, wait_until
from whole_cluster.connection import Connection

SLOT = key_slot(b"b")
CONFIG = {
    "min-replicas-to-acknowledge": 1,
    "min-replicas-acknowledge-timeout": 60_000,
    "cluster-node-timeout": 60_000,
    "cluster-proxy-timeout": 60_000,
    "enable-debug-command": "yes",
}
eventually = partial(wait_until, not_yet=Error)


def connect(port: int) -> Connection:
    return Connection(port, None, {}, TIMEOUT_S)


def has_recorded(node: Server, state: str) -> bool:
    lines = (node.directory / "nodes.conf").read_text().splitlines()
    return any(line.startswith("vars shoal-record ") and f":{state}:" in line for line in lines)


class Handover:
    """Moves the slot of `b`. That of `c` stays on the source, and `a` is on the target."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.source, self.target = cluster.primary_of("b"), cluster.primary_of("a")
        self.replicas = (*cluster.replicas_of("b"), *cluster.replicas_of("a"))
        ids = sorted(node.node_id.encode() for node in (self.target, *self.replicas))
        if (voters := self.source.call("CLUSTER", "VOTERS"))[3] != ids:
            self.source.call("CLUSTER", "VOTERS", "SET", voters[1], *ids)
        for node in cluster.nodes:
            wait_until(lambda node=node: node.call("CLUSTER", "VOTERS")[3::2] == [ids, None])
            wait_until(lambda node=node: b"shard_is_in_sync:1" in node.call("CLUSTER", "INFO"))

    def begin(self) -> None:
        self.source.call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
        self.source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", self.target.node_id)
        wait_until(lambda: b"waiting-to-pause" in self.source.call("CLUSTER", "GETSLOTMIGRATIONS")[0])

    def give(self) -> None:
        """The source gives the slot, and the target's bus hears nothing more until `finish`."""
        source = self.source
        self.begin()
        source.call("DEBUG", "FAULT", "CUT-OFF", 600_000, *(node.node_id for node in self.replicas))
        source.call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 0)
        wait_until(lambda: "Giving slots" in source.log)
        self.target.call("DEBUG", "FAULT", "CUT-OFF", 600_000, source.node_id, self.replicas[0].node_id)
        source.call("DEBUG", "FAULT", "HEAL")
        wait_until(lambda: has_recorded(source, "given"))

    def finish(self) -> None:
        self.target.call("DEBUG", "FAULT", "HEAL")
        eventually(lambda: self.target.call("EXISTS", "b"))


@pytest.fixture
def handover() -> Iterator[Handover]:
    with Cluster(shards=2, replicas=1, voters=True, proxy=True, config=CONFIG) as cluster:
        yield Handover(cluster)


def test_no_write_passes_the_pause(handover: Handover) -> None:
    source, target = handover.source, handover.target
    read = ("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "CLAIM", 50, "STREAMS", "b", ">")
    source.call("XGROUP", "CREATE", "b", "g", 0, "MKSTREAM")
    source.call("XADD", "b", "*", "f", 1)
    source.call(*read)
    with ThreadPoolExecutor(1) as pool, connect(source.port) as consumer, connect(source.port) as writer:

        def count_deliveries() -> int:
            return next(done for done in count(1) if consumer.exchange(read)[0].startswith(b"-"))

        deliveries = pool.submit(count_deliveries)
        try:
            writer.exchange(("MULTI",), ("GET", "c"), ("EVAL", "return redis.call('SET', '{b}new', 1)", 0))
            handover.give()
            writer.send(("EXEC",))
            wait_until(lambda: b"cmd=exec" in source.call("CLIENT", "LIST"))
            handover.finish()
            delivered = deliveries.result(TIMEOUT_S)
            assert b"non local key" in writer.replies()[0]
            assert target.call("XPENDING", "b", "g", "-", "+", 1)[0][3] == delivered
        finally:
            consumer.socket.shutdown(SHUT_RDWR)


def test_a_source_shows_nothing_of_a_slot_that_it_has_given(handover: Handover) -> None:
    """It cannot know whether the target has changed the keys since."""
    source, coordinator = handover.source, handover.replicas[1]
    source.call("TS.ADD", "b", 1, 1, "LABELS", "l", "v")
    coordinator.call("CONFIG", "SET", "cluster-proxy-timeout", 1)
    handover.give()
    for keys in ([0], [1, "c"]):
        with pytest.raises(Error, match="undeclared keys"):
            source.call("EVAL_RO", "return redis.call('TS.GET', 'b')", *keys)
    assert source.call("CLUSTERSCAN", "0-{06S}-0")[1] == []  # from slot 0 on
    with pytest.raises(Error, match="CLUSTERDOWN"):
        coordinator.call("TS.MGET", "FILTER", "l=v")
    handover.finish()
    assert len(eventually(lambda: coordinator.call("TS.MGET", "FILTER", "l=v"))) == 1


@pytest.mark.slow
def test_a_proxy_port_counts_a_moving_key_once(handover: Handover) -> None:
    source, target = handover.source, handover.target
    source.call("SET", "b", 1)
    with connect(handover.cluster.proxy_port) as client:
        for _ in range(4):
            source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target.node_id)
            deadline_s = monotonic() + TIMEOUT_S
            while source.call("CLUSTER", "COUNTKEYSINSLOT", SLOT) or has_recorded(target, "taken"):
                assert client.call("DBSIZE") == 1
                assert monotonic() < deadline_s
            source, target = target, source


def test_a_flush_that_one_shard_refuses_is_not_reported_as_undone(handover: Handover) -> None:
    handover.target.call("SET", "a", 1)
    with connect(handover.cluster.proxy_port) as client:
        assert client.exchange(("FLUSHALL", "NEVER"))[0] == b"-ERR syntax error\r\n"
        handover.source.call("CONFIG", "SET", "min-replicas-to-acknowledge", 2)
        [reply] = client.exchange(("FLUSHALL",))
    assert (reply.split()[0], handover.target.call("GET", "a")) == (b"-UNCONFIRMED", None)
    assert b"NOREPLICAS" in reply


@pytest.mark.cache_mode  # its files are snapshots
@pytest.mark.parametrize("has_aof", slow_after(1, [False, True]))
def test_a_snapshot_during_an_import_outranks_an_older_one(has_aof: bool) -> None:
    """So does the AOF that a node makes of that snapshot when it starts."""
    config = CONFIG | {"appendonly": "yes" if has_aof else "no", "save": ""}
    with Cluster(shards=2, replicas=1, voters=True, config=config) as cluster:
        handover = Handover(cluster)
        target, replica = shard = handover.target, handover.replicas[1]
        for node in shard:
            node.call("CONFIG", "SET", "appendonly", "no")
        target.call("SET", "a", 1)
        replica.call("SAVE")
        target.call("SET", "a", 2)
        handover.begin()
        target.call("SAVE")
        replica.kill()
        for _ in range(1 + has_aof):
            target.kill()
            target.restart()
        replica.restart()
        assert eventually(lambda: cluster.primary_of("a").call("GET", "a")) == b"2"


@pytest.mark.slow
def test_a_key_may_expire_while_the_target_records_the_move(handover: Handover) -> None:
    source, target = handover.source, handover.target
    source.call("SET", "b", 1)
    source.call("SET", "{b}brief", 1, "EX", 3600)
    target.call("DEBUG", "FAULT", "CUT-OFF", 600_000, *(node.node_id for node in handover.replicas))
    source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target.node_id)
    wait_until(lambda: any(b"failover-granted" in job for job in target.call("CLUSTER", "GETSLOTMIGRATIONS")))
    handover.cluster.advance_clock(3600)
    assert source.call("KEYS", "*") == [b"b"]
    wait_until(lambda: source.call("CLUSTER", "COUNTKEYSINSLOT", SLOT) == 1)
    target.call("DEBUG", "FAULT", "HEAL")
    assert not any(b"failed" in job for job in target.call("CLUSTER", "GETSLOTMIGRATIONS"))
    assert eventually(lambda: target.call("MGET", "b", "{b}brief")) == [b"1", None]


def test_no_node_lists_its_keys_while_both_shards_have_a_slot(handover: Handover) -> None:
    source, target = handover.source, handover.target
    source.call("SET", "b", 1)
    handover.give()
    for node, key in ((source, "c"), (target, "a")):
        node.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 10)
        with connect(node.port) as client:
            replies = client.exchange(("KEYS", "*"), ("SCAN", 0), ("DBSIZE",), ("RANDOMKEY",))
            replies += client.exchange(("MULTI",), ("GET", key), ("DBSIZE",), ("EXEC",))[3:]
            node.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 60_000)
            assert {reply.split()[0] for reply in replies} == {b"-TRYAGAIN"}
            assert client.call("PING") == b"PONG"
        with pytest.raises(Error, match="undeclared keys"):
            node.call("EVAL_RO", "return redis.call('KEYS', '*')", 1, key)
    with connect(source.port) as client:
        client.send(("KEYS", "*"))
        wait_until(lambda: b"blocked_clients:1" in source.call("INFO", "clients"))
        handover.finish()
        assert client.replies() == [b"*0\r\n"]
    assert target.call("KEYS", "*") == [b"b"]


@pytest.mark.slow
def test_a_partial_result_leaves_out_a_slot_that_was_given(handover: Handover) -> None:
    source = handover.source
    source.call("FT.CREATE", "i", "SCHEMA", "f", "TAG")
    for key in "bc":
        source.call("HSET", key, "f", "v")
    search = partial(handover.replicas[1].call, "FT.SEARCH", "i", "@f:{v}", "NOCONTENT", "SOMESHARDS")
    eventually(lambda: search()[0] == 2)
    handover.give()
    assert wait_until(lambda: search()[1:]) == [b"c"]


def test_a_targets_successor_does_not_take_the_keys_for_leftovers(handover: Handover) -> None:
    source, (other, successor) = handover.source, handover.replicas
    source.call("SET", "b", 1)
    handover.give()
    successor.call("DEBUG", "FAULT", "CUT-OFF", 600_000, source.node_id, other.node_id)
    successor.call("CLUSTER", "FAILOVER", "FORCE")
    eventually(lambda: successor.call("SET", "a", 1))
    successor.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 10)
    with pytest.raises(Error, match="TRYAGAIN"):
        successor.call("TRIMSLOTS", "RANGES", 1, SLOT, SLOT)
    successor.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 60_000)
    for node in (successor, handover.target):
        node.call("DEBUG", "FAULT", "HEAL")
    assert eventually(lambda: successor.call("MGET", "b")) == [b"1"]


@pytest.mark.slow
def test_ctl_names_a_stuck_handover_and_leaves_it_alone(handover: Handover) -> None:
    def ctl(*args: str) -> str:
        command = [Path(sys.executable).with_name("ctl"), "cluster", *args, "--addr", handover.source.address]
        return run(command, capture_output=True, text=True, check=False).stdout

    handover.source.call("SET", "b", 1)
    handover.give()
    codes = {finding["code"] for finding in json.loads(ctl("check", "--json"))["findings"]}
    assert codes & {"undecided-handover", "foreign-keys"} == {"undecided-handover"}
    left = json.loads(ctl("fix", "--dry-run", "--patience", "0", "--json"))["left"]
    assert [each["code"] for each in left] == ["undecided-handover"]
    explanation = ctl("explain", "--key", "b")
    assert "undecided" in explanation
    assert "no answer" not in explanation
    handover.finish()
    assert handover.target.call("GET", "b") == b"1"


@pytest.mark.parametrize("wins_again", slow_after(1, [False, True]))
def test_a_source_that_is_demoted_before_its_deletions_keeps_no_key_in_its_aof(wins_again: bool) -> None:
    """The script makes it learn of both events at once."""
    config = CONFIG | {"busy-reply-threshold": 1}
    with Cluster(shards=2, replicas=1, voters=True, config=config) as cluster:
        handover = Handover(cluster)
        source, successor = handover.source, handover.replicas[0]
        source.call("SET", "b", 1)
        handover.give()
        if wins_again:
            successor.call("ACL", "SETUSER", "default", "-psync", "-sync")
        with connect(source.port) as client:
            client.send(("EVAL_RO", "while true do end", 1, "c"))
            wait_until(lambda: "Slow script" in source.log)
            handover.finish()
            wait_until(lambda: not has_recorded(successor, "given") and "State: success" in source.log)
            successor.call("CLUSTER", "FAILOVER", "FORCE")
            wait_until(lambda: "myself,slave" in (source.directory / "nodes.conf").read_text())
            source.call("SCRIPT", "KILL")
        wait_until(lambda: not successor.call("CLUSTER", "COUNTKEYSINSLOT", SLOT))
        if wins_again:
            eventually(lambda: source.call("CLUSTER", "FAILOVER", "FORCE"))
        eventually(lambda: (source if wins_again else successor).call("SET", "c", 1))
        eventually(lambda: source.call("DEBUG", "LOADAOF"))
        assert source.call("KEYS", "*") == successor.call("KEYS", "*") == [b"c"]


def test_two_shards_exchange_slots_at_the_same_time() -> None:
    with Cluster(shards=2, replicas=1, voters=True, config=CONFIG) as cluster:
        nodes = cluster.nodes
        eventually(lambda: all(b"shard_is_in_sync:1" in node.call("CLUSTER", "INFO") for node in nodes))
        one, other = map(cluster.primary_of, "ab")
        moves = [("a", one, other), ("b", other, one)]
        for key, source, target in moves:
            eventually(partial(source.call, "SET", key, key))
            slot = key_slot(key.encode())
            source.call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
            source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.node_id)
        wait_until(
            lambda: all(
                "waiting-to-pause" in str(each.call("CLUSTER", "GETSLOTMIGRATIONS")) for each in (one, other)
            )
        )
        for source in (one, other):
            source.call("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 0)
        for key, _, target in moves:
            assert eventually(partial(target.call, "GET", key)) == key.encode()
