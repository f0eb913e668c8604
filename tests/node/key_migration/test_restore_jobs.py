"""RESTORE of a big payload: made in slices, then run as if it had come only then."""

from collections.abc import Callable
from typing import Any

import trio
import trio.testing

from node.app.node import Node
from node.base.size_limits import DEFAULT
from node.engine.hashes.object import Hash
from node.formats.rdb.value import dump_payload

BIG = dump_payload(
    Hash.from_pairs([(b"field:%d" % number, b"value") for number in range(20_000)], DEFAULT), compress=False
)


def _begin(client: Any, payload: bytes) -> None:
    assert client.raw("RESTORE", "k", 0, payload) is None
    assert client.server_side.blocked is not None


async def _reply(client: Any) -> bytes:
    while client.server_side.blocked is not None:
        await trio.testing.wait_all_tasks_blocked()
    sent: bytes = client.transport.sent
    return sent


async def test_the_value_is_there_in_the_end(moving_node: Node, client: Any) -> None:
    _begin(client, BIG)
    assert await _reply(client) == b"+OK\r\n"
    assert client.call("HLEN", "k") == 20_000


async def test_the_key_that_was_made_meanwhile_counts(
    moving_node: Node, client: Any, new_client: Callable[[], Any]
) -> None:
    _begin(client, BIG)
    new_client().call("SET", "k", "v")
    assert await _reply(client) == b"-BUSYKEY Target key name already exists.\r\n"
    assert client.call("GET", "k") == b"v"


async def test_a_damaged_one_is_refused(moving_node: Node, client: Any) -> None:
    _begin(client, BIG[:-1] + b"\0")
    assert await _reply(client) == b"-ERR DUMP payload version or checksum are wrong\r\n"


async def test_a_client_that_goes_away_leaves_nothing(moving_node: Node, client: Any) -> None:
    _begin(client, BIG)
    client.server_side.close()
    await trio.testing.wait_all_tasks_blocked()
    assert client.transport.sent == b""
    assert moving_node.databases[0].count == 0
    assert moving_node.loads._made == {}


def test_inside_a_transaction_it_is_made_at_once(client: Any) -> None:
    client.call("MULTI")
    client.call("RESTORE", "k", 0, BIG)
    assert client.call("EXEC") == [b"OK"]
    assert client.call("HLEN", "k") == 20_000


async def test_a_replica_has_it_made_before_the_command_runs(moving_node: Node, client: Any) -> None:
    """The stream's commands never wait: what applies them waits before (node.replication.apply)."""
    client.server_side.from_primary = True
    argv = [b"RESTORE", b"k", b"0", BIG]
    await moving_node.loads.prepare(client.server_side, argv)
    [load] = moving_node.loads._made.values()
    assert load.outcome is not None
    assert moving_node.dispatcher.execute(client.server_side, argv) == b"+OK\r\n"
    load.outcome[0].set_many([(b"only in what was made before", b"1")], DEFAULT)
    assert client.call("HLEN", "k") == 20_001
    assert moving_node.loads._made == {}
