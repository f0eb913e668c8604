"""node.replication.reply_queue: the commit rule of a shard's record, and the replies that it holds."""

import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from gossip.records import CommitRule
from node.app.node import Node
from node.client.guard import lease_clock_ms
from node.persistence.aof.positions import ShardPosition
from node.replication.confirmation import UNCERTAIN_READ
from node.resp.encode import command

BOTH = frozenset("ab")
RULE = CommitRule(awaited=BOTH, in_sync=BOTH, needed=1)
OK, NIL = b"+OK\r\n", b"$-1\r\n"


class Leader:
    """A primary with a lease, the in-sync replicas a and b, and the learner c."""

    def __init__(self, node: Node, new_client: Callable[[], Any], new_replica: Callable[[], Any]) -> None:
        self.node, self.new_client, self._new_replica = node, new_client, new_replica
        self.queue = node.replication.primary.confirmation
        self.replicas: dict[str, Any] = {}
        self.renewals: list[None] = []
        self.queue.guard.on_lease_wanted = lambda: self.renewals.append(None)
        for name in "abc":
            self.connect(name)
        self.queue.set_rule(RULE)
        self.lease(3_600_000)

    def connect(self, name: str) -> None:
        replica = self.replicas[name] = self._new_replica()
        self.node.replication.primary.replicas.of(replica.server_side).node_id = name.encode()
        replica.full_sync()

    def lease(self, left_ms: int) -> None:
        self.queue.guard.lease_until_ms = self.queue.guard.renew_from_ms = lease_clock_ms() + left_ms
        self.queue.release_due()

    def acknowledge(self, names: str = "ab", offset: int | None = None) -> None:
        for name in names:
            self.replicas[name].say("REPLCONF", "ACK", offset or self.node.replication.stream.offset)

    def send(self, requests: str, client: Any = None) -> Any:
        """Returns the socket that gets the last request's reply."""
        client = client or self.new_client()
        for request in requests.split(";"):
            client.transport.sent = client.feed(command([each.encode() for each in shlex.split(request)]))
        return client.transport

    def wait(self, duration_ms: int) -> None:
        self.node.clock.now_ms += duration_ms
        self.node.timers.run_due(self.node.clock.steady_ms)


@pytest.fixture
def elected(node: Node, new_client: Callable[[], Any], new_replica: Callable[[], Any]) -> Leader:
    return Leader(node, new_client, new_replica)


@pytest.fixture
def leader(elected: Leader) -> Leader:
    elected.acknowledge()
    return elected


def test_a_write_waits_for_all_in_sync_replicas_until_one_is_dropped(leader: Leader) -> None:
    leader.replicas["b"].server_side.close()
    write = leader.send("SET k v")
    leader.acknowledge("ac")
    assert write.sent == b""
    leader.queue.set_rule(CommitRule(frozenset("a"), frozenset("a"), 1))
    assert write.sent == OK
    leader.replicas["a"].server_side.close()
    assert leader.send("SET k w").sent.startswith(b"-NOREPLICAS")
    assert leader.send("GET k").sent == b"$1\r\nv\r\n"


def test_the_rule_holds_whatever_the_directives_say(leader: Leader) -> None:
    leader.send("CONFIG SET min-replicas-policy degrade")
    write = leader.send("SET k v")
    leader.wait(2000)
    assert write.sent.startswith(b"-UNCONFIRMED")


def test_a_silent_link_does_not_confirm_offset_zero(elected: Leader) -> None:
    assert elected.node.replication.stream.data_offset == 0
    read = elected.send("GET k")
    elected.acknowledge("ac")
    assert read.sent == b""
    elected.acknowledge("b")
    assert read.sent == NIL


def test_only_the_latest_link_of_a_node_counts(leader: Leader) -> None:
    write = leader.send("SET k v")
    leader.acknowledge("a")
    leader.connect("a")
    leader.acknowledge("b")
    assert write.sent == b""


def test_a_new_history_starts_unconfirmed(leader: Leader) -> None:
    leader.node.replication.start_history()
    assert leader.send("GET k").sent == b""


READS = [
    "GET k",
    "MGET other k",
    "LLEN k",
    "LPUSH k refused",
    "OBJECT ENCODING k",
    "MULTI; GET k; EXEC",
    """EVAL_RO "return redis.call('GET', 'k')" 0""",
    "SCAN 0",
    "KEYS *",
    "DBSIZE",
    "RANDOMKEY",
    "TS.MGET FILTER a=b",
]


@pytest.mark.parametrize("request_", READS)
def test_a_read_waits_for_what_it_shows(leader: Leader, request_: str) -> None:
    leader.send("SET k v")
    late = leader.send(request_)
    leader.wait(1000)
    read = leader.send(request_)
    leader.wait(1000)
    assert (late.sent, read.sent, leader.queue.has_held_reads) == (UNCERTAIN_READ, b"", True)
    leader.acknowledge()
    assert read.sent == leader.send(request_).sent != b""


@pytest.mark.parametrize("request_", [*READS, "SET k w NX", "WATCH k; MULTI; EXEC"])
def test_a_reply_waits_for_a_lease(leader: Leader, request_: str) -> None:
    leader.send("SET k v")
    leader.acknowledge()
    leader.lease(0)
    reply = leader.send(request_)
    assert (reply.sent, bool(leader.renewals), leader.queue.has_held_reads) == (b"", True, False)
    leader.lease(1)
    assert reply.sent not in (b"", UNCERTAIN_READ)


def test_a_leader_that_has_stalled_takes_time_to_renew_its_lease(leader: Leader) -> None:
    leader.lease(0)
    read = leader.send("GET k")
    leader.wait(5000)
    leader.lease(3_600_000)
    assert read.sent == NIL
    leader.lease(0)
    read = leader.send("GET k")
    leader.wait(5000)
    leader.wait(500)
    assert read.sent == UNCERTAIN_READ


def test_commands_without_data_never_wait(leader: Leader) -> None:
    leader.send("SET k v")
    leader.lease(0)
    for request in ("PING", "INFO", "CONFIG GET port", "ROLE", "CLIENT LIST", "MULTI; PING; EXEC"):
        assert leader.send(request).sent


def test_a_read_does_not_wait_for_other_slots(leader: Leader) -> None:
    leader.send("SET k v")
    offset = leader.node.replication.stream.offset
    leader.send("SET later v")
    later, read = leader.send("GET later"), leader.send("GET k")
    assert leader.send("GET other").sent == NIL
    leader.acknowledge(offset=offset)
    assert (later.sent, read.sent) == (b"", b"$1\r\nv\r\n")


@pytest.mark.parametrize(
    "removal", ["FLUSHALL", "SWAPDB 0 1", "CONFIG SET maxmemory-policy allkeys-random maxmemory 1", "expiry"]
)
@pytest.mark.usefixtures("nothing_waits")  # or the node frees that instead of evicting
def test_a_removal_is_not_shown_before_it_is_confirmed(leader: Leader, removal: str) -> None:
    leader.send("SET k v PX 100")
    leader.acknowledge()
    if removal == "expiry":
        leader.wait(101)
    else:
        leader.send(removal)
    read = leader.send("GET k")
    assert read.sent == b""
    leader.acknowledge()
    assert read.sent == NIL


def test_an_aborted_transaction_waits_for_its_cause(leader: Leader, client: Any) -> None:
    leader.send("WATCH k", client)
    leader.send("SET k v")
    outcome = leader.send("MULTI; EXEC", client)
    assert outcome.sent == b""
    leader.acknowledge()
    assert outcome.sent == b"*-1\r\n"


def test_a_reader_that_blocked_before_the_record_waits_too(leader: Leader) -> None:
    leader.queue.set_rule(CommitRule())
    read = leader.send("XREAD BLOCK 0 STREAMS s $")
    leader.queue.set_rule(RULE)
    leader.send("XADD s * field v")
    assert read.sent == b""
    leader.acknowledge()
    assert b"field" in read.sent


@pytest.mark.parametrize("request_", ["XREAD BLOCK 100 STREAMS s $", "BLPOP l 0.1"])
def test_a_timeout_needs_a_lease(leader: Leader, request_: str) -> None:
    blocked = leader.send(request_)
    leader.lease(0)
    leader.wait(200)
    assert blocked.sent == b""
    leader.lease(1)
    assert blocked.sent == b"*-1\r\n"


@pytest.mark.parametrize("request_", ["XREAD BLOCK 100 STREAMS s $", "BLPOP l 0.1"])
@pytest.mark.parametrize("is_demoted", [False, True])
def test_a_timeout_waits_for_a_planned_failover(leader: Leader, request_: str, is_demoted: bool) -> None:
    blocked, clients = leader.send(request_), leader.node.clients
    clients.pause("failover", leader.node.clock.steady_ms + 10_000, all_commands=False, reads=True)
    leader.lease(0)
    leader.wait(200)
    if is_demoted:
        leader.node.replication.follow("127.0.0.1", 1)
    leader.lease(3_600_000)
    assert is_demoted or blocked.sent == b""
    clients.unpause("failover")
    leader.wait(100)
    assert blocked.sent.startswith(b"-UNBLOCKED" if is_demoted else b"*-1\r\n")


def test_the_floor_releases_reads_but_not_writes(leader: Leader) -> None:
    write, read = leader.send("SET k v"), leader.send("GET k")
    leader.queue.set_rule(RULE._replace(floor_offset=leader.node.replication.stream.data_offset))
    assert (write.sent, read.sent) == (b"", b"$1\r\nv\r\n")


@pytest.mark.parametrize("is_demoted", [False, True])
def test_a_node_that_stops_leading_refuses_held_reads(leader: Leader, is_demoted: bool) -> None:
    leader.send("SET k v")
    read = leader.send("GET k")
    if is_demoted:
        leader.node.replication.follow("127.0.0.1", 1)
    else:
        leader.queue.lead(False)
    leader.wait(0)
    assert read.sent == UNCERTAIN_READ


@pytest.mark.usefixtures("filed")
def test_the_file_states_positions_while_the_history_lasts(leader: Leader, tmp_path: Path) -> None:
    stream, file = leader.node.replication.stream, tmp_path / "filed.aof"
    leader.node.aof.writer.start_positions(ShardPosition("a" * 40, 7, 0))
    assert file.read_bytes() == b"#POS:aaaaaaaa:7:0\r\n"
    leader.send("SET k v")
    position = ShardPosition.parse(file.read_bytes().splitlines()[-1][1:])
    assert stream.data_offset <= position.offset <= stream.offset
    stream.branch()
    leader.send("SET k last")
    _, found, after = file.read_bytes().partition(b"last\r\n")
    assert found
    assert b"#POS" not in after
