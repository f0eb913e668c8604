"""A replica that meets a command of its primary which it cannot apply."""

from itertools import pairwise
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
import trio
import trio.testing

from node.app.node import Node
from node.replication.apply_errors import ApplyErrorHandler, StreamError
from node.resp.client import encode_command

REPLID = b"c" * 40

Argv = list[str]


def wire(*commands: Argv) -> bytes:
    return b"".join(map(encode_command, commands))


BEFORE = ["SET", "before", "1"]
BEHIND = ["SET", "behind", "1"]


@pytest.mark.parametrize(
    ("commands", "said"),
    [
        ([["MSETNEWER", "1", "k", "v"]], "MSETNEWER: ERR unknown command 'MSETNEWER'"),
        ([["XGROUP", "NOSUCH", "x"]], "XGROUP: ERR unknown subcommand 'NOSUCH'. Try XGROUP HELP."),
        ([["POST", "x"]], "POST: ERR unknown command 'POST'"),
        ([["SELECT", "99"]], "SELECT: ERR DB index is out of range"),
        ([["SWAPDB", "0", "99"]], "SWAPDB: ERR DB index is out of range"),
        ([["SET", "k", "w", "IFNEWER"]], "SET: ERR syntax error"),
        ([["GET"]], "GET: ERR wrong number of arguments for 'get' command"),
        ([["LPUSH", "k", "x"]], "LPUSH: WRONGTYPE Operation against a key holding the wrong kind of value"),
        (
            [["ZADD", "k", "1", "x"]],
            "ZADD: WRONGTYPE Operation against a key holding the wrong kind of value",
        ),
        ([["ZADD", "z", "NOSUCH", "1", "x", "y"]], "ZADD: ERR value is not a valid float"),
        ([["FUNCTION", "LOAD", "#!js name=x\n"]], "FUNCTION LOAD: ERR Engine"),
        (
            [["EVAL", "return redis.call('NOSUCH')", "0"]],
            "EVAL: ERR Unknown Redis command called from script",
        ),
        ([["MULTI"], BEHIND, ["MSETNEWER", "1"], ["EXEC"]], "MSETNEWER: ERR unknown command 'MSETNEWER'"),
        ([["MULTI"], ["SELECT", "99"], BEHIND, ["EXEC"]], "SELECT: ERR DB index is out of range"),
        ([["MULTI"], ["SET", "k", "w", "IFNEWER"], BEHIND, ["EXEC"]], "SET: ERR syntax error"),
    ],
)
async def test_the_stream_ends_before_it(
    node: Node, primary: Any, linked: Any, client: Any, stored: Any, commands: list[Argv], said: str
) -> None:
    """Neither it counts, nor what follows; the next link brings all data, since they have what it did."""
    await linked.say(wire(BEFORE, *commands, BEHIND))
    again = await primary.accept()
    assert stored(node) == {b"k": b"v", b"before": 1}
    assert node.replication.offset() == 1000 + len(wire(BEFORE))
    assert not node.replication.link_up
    reported = client.call("INFO", "replication").decode().split("\r\n")
    assert {"master_link_status:down", "slave_priority:0"} <= set(reported)
    assert any(line.startswith(f"master_stream_error:{said}") for line in reported), reported
    assert any(
        line.startswith("master_link_error:Cannot apply the replication stream of MASTER p:1")
        for line in reported
    )
    assert "unexpected_error_replies:1\r\n" in client.call("INFO", "stats").decode()
    assert await again.greet() == [b"PSYNC", b"?", b"-1"]


async def test_a_snapshot_makes_up_for_it(
    node: Node, primary: Any, linked: Any, client: Any, replica: Any, snapshot_of: Any, stored: Any
) -> None:
    """A chained replica hears nothing of what we could not apply, and asks anew when we have all."""
    await replica.synced()
    await linked.say(wire(BEFORE, ["MSETNEWER", "1", "a", "1"], BEHIND))
    again = await primary.accept()
    assert replica.take() == wire(BEFORE)
    assert not replica.transport.closed
    await again.full_sync(snapshot_of({b"a": b"1", b"behind": b"1"}), 5000)
    assert replica.transport.closed
    assert stored(node).keys() == {b"a", b"behind"}
    assert node.replication.link_up
    assert not node.replication.is_stuck
    reported = client.call("INFO", "replication").decode()
    assert "master_stream_error" not in reported
    assert "slave_priority:100\r\n" in reported


@pytest.mark.parametrize(
    ("commands", "can_go_on"),
    [
        ([["NOSUCH"]], True),
        ([["MULTI"], ["SET", "half", "1"], ["NOSUCH"], ["EXEC"]], True),
        ([["MULTI"], ["SET", "half", "1"], ["LPUSH", "k", "x"], BEHIND, ["EXEC"]], False),
    ],
)
async def test_no_resume_from_half_a_transaction(
    node: Node, primary: Any, linked: Any, stored: Any, commands: list[Argv], can_go_on: bool
) -> None:
    """An error that is found while it runs leaves a part of it: the data are at no point of the history."""
    await linked.say(wire(*commands))
    await primary.accept()
    assert stored(node).keys() - {b"k"} == (set() if can_go_on else {b"half"})
    assert (node.replication.position() is not None) is can_go_on
    node.replication.promote()
    assert (node.replication.stream.replid2 == REPLID) is can_go_on
    assert node.replication.position() is not None


async def test_the_old_data_stay_when_the_new_cannot_be_read(
    node: Node, primary: Any, linked: Any, capfd: Any, snapshot_of: Any, stored: Any
) -> None:
    """The primary has more databases: the old data go only when a first reading has got to the end."""
    await linked.say(wire(["SELECT", "16"]))
    again = await primary.accept()
    await again.greet()
    snapshot = snapshot_of(*[{b"new": b"v"}] * 17)
    await again.say(b"+FULLRESYNC %b 5\r\n$%d\r\n" % (REPLID, len(snapshot)) + snapshot)
    await primary.accept()
    assert "database 16 is out of range (this node has 16)" in capfd.readouterr().out
    assert stored(node) == {b"k": b"v"}
    assert node.replication.has_data()


async def test_copies_of_all_data_are_asked_for_less_and_less_often(
    autojump_clock: trio.testing.MockClock, node: Node, primary: Any, linked: Any, snapshot_of: Any
) -> None:
    """Where the application goes on using the command; an order to follow does not wait."""
    await linked.say(wire(["NOSUCH"]))
    for _ in range(6):
        conversation = await primary.accept()
        await conversation.full_sync(snapshot_of({}), 5000)
        await conversation.say(wire(["NOSUCH"]))
    await trio.testing.wait_all_tasks_blocked()
    pauses = [round(b - a, 1) for a, b in pairwise(primary.attempts[1:])]
    assert pauses == [1, 2, 4, 8, 16]
    before = trio.current_time()
    node.replication.follow("p", 1)
    await primary.accept()
    assert trio.current_time() == before


async def test_a_replica_that_lacks_writes_does_not_replace_a_primary_without_data(
    node: Node, primary: Any, linked: Any, client: Any, snapshot_of: Any, capfd: Any
) -> None:
    orders: list[str] = []
    client.call("CONFIG", "SET", "replica-refuse-empty-primary", "yes")
    node.replication.follower.cluster = SimpleNamespace(
        node_id=b"",
        primary_id=b"a",
        shard_id="s",
        log_in=AsyncMock(return_value=False),
        knows_history=lambda _replid: True,
        may_confirm=lambda: True,
        replace_primary=lambda: orders.append("replace"),
    )
    await linked.say(wire(["NOSUCH"]))
    again = await primary.accept()
    assert await again.greet() == [b"CLUSTER", b"MYID"]
    await again.say(b"$1\r\na\r\n")
    assert (await again.request())[:2] == [b"REPLCONF", b"data-position"]
    await again.say(b"+KEEP\r\n")
    assert (await again.request())[0] == b"PSYNC"
    snapshot = snapshot_of({})
    await again.say(b"+FULLRESYNC %b 5\r\n$%d\r\n" % (b"d" * 40, len(snapshot)) + snapshot)
    await primary.accept()
    assert "will not take over, because it lacks writes: NOSUCH" in capfd.readouterr().out
    assert orders == []


# --- What is passed over, and what ends the process


async def test_a_replica_that_clients_write_to_may_have_data_of_its_own(
    node: Node, primary: Any, linked: Any, client: Any, stored: Any
) -> None:
    """As in Valkey's test "Data divergence is allowed on writable replicas"; a command that is not known is
    something else.
    """
    client.call("CONFIG", "SET", "replica-read-only", "no")
    client.call("SET", "n", "mine")
    await linked.say(wire(["INCR", "n"], ["MULTI"], ["INCR", "n"], ["EXEC"], BEHIND))
    await trio.testing.wait_all_tasks_blocked()
    assert (stored(node)[b"n"], stored(node)[b"behind"]) == (b"mine", 1)
    assert node.stats.unexpected_error_replies == 2
    assert node.replication.link_up
    await linked.say(wire(["NOSUCH"]))
    await primary.accept()
    assert not node.replication.link_up


class DeathError(Exception):
    """The process would have ended."""


@pytest.mark.parametrize("behaviour", ["ignore", "panic", "panic-on-replicas"])
@pytest.mark.parametrize("read_only", ["yes", "no"])
def test_propagation_error_behavior(node: Node, client: Any, behaviour: str, read_only: str) -> None:
    """Valkey's afterErrorReply: a replica that clients may write to goes on in any case."""

    def die(why: str) -> None:
        raise DeathError(why)

    client.call("CONFIG", "SET", "propagation-error-behavior", behaviour)
    refusals = ApplyErrorHandler(
        node.context, is_read_only=lambda: read_only == "yes", die=die, has_record=lambda: False
    )
    dies = behaviour != "ignore" and read_only == "yes"
    with pytest.raises(DeathError if dies else StreamError, match="NOSUCH"):
        refusals.judge(None, b"NOSUCH", b"ERR unknown command 'NOSUCH', with args beginning with: 'a'")


def test_an_order_about_slots_ends_no_stream(node: Node) -> None:
    """The nodes of the cluster tell each other the same."""
    setslot = node.table.find(b"CLUSTER|SETSLOT")
    assert setslot is not None
    refusals = ApplyErrorHandler(
        node.context, is_read_only=lambda: True, die=pytest.fail, has_record=lambda: False
    )
    refusals.judge(setslot, b"CLUSTER", b"ERR I don't know about node abc")
    assert node.stats.unexpected_error_replies == 1
