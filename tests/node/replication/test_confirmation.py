"""node.replication.confirmation: when a held reply leaves, and when it becomes an error."""

from collections.abc import Callable
from typing import Any

import pytest

from node.app.node import Node
from node.config import table as directives


class Writer:
    """Sends each write from a new client."""

    def __init__(self, new_client: Callable[[], Any]) -> None:
        self._new_client = new_client

    def write(self) -> Any:
        """Returns the client's socket, which keeps the reply whenever it comes."""
        client = self._new_client()
        client.transport.sent = client.raw("SET", "k", "v") or b""
        return client.transport


@pytest.fixture
def writer(node: Node, client: Any, new_client: Callable[[], Any], replica: Any) -> Writer:
    """One replica follows and confirms."""
    client.call("CONFIG", "SET", "min-replicas-to-acknowledge", 1)
    replica.full_sync()
    acknowledge(node, replica)
    assert not node.replication.primary.confirmation.is_short
    return Writer(new_client)


def acknowledge(node: Node, replica: Any) -> None:
    replica.say("REPLCONF", "ACK", node.replication.stream.offset)


def test_a_reply_leaves_with_the_acknowledgement(node: Node, writer: Writer, replica: Any) -> None:
    replies = writer.write()
    assert replies.sent == b""
    acknowledge(node, replica)
    assert replies.sent == b"+OK\r\n"


@pytest.mark.parametrize("policy", ["refuse", "degrade"])
def test_a_primary_that_may_have_been_replaced_confirms_nothing(
    node: Node, writer: Writer, replica: Any, policy: str
) -> None:
    """An acknowledgement that comes then is of a write that the new primary may lack."""
    node.config.store(directives.MIN_REPLICAS_POLICY, policy)
    confirmation = node.replication.primary.confirmation
    held = writer.write()
    confirmation.lead(False)
    acknowledge(node, replica)
    late = writer.write()
    node.timers.run_due(node.clock.now_ms)
    for replies in (held, late):
        assert replies.sent.startswith(b"-UNCONFIRMED The write was made")
    confirmation.lead(True)
    replies = writer.write()
    acknowledge(node, replica)
    assert replies.sent == b"+OK\r\n"


def test_a_primary_that_has_stalled_takes_time_to_read_acknowledgements(
    node: Node, writer: Writer, replica: Any
) -> None:
    def stall(for_ms: int) -> None:
        node.clock.now_ms += for_ms
        node.timers.run_due(node.clock.steady_ms)

    confirmed = writer.write()
    offset = node.replication.stream.offset
    lost = writer.write()
    stall(3000)
    stall(400)
    replica.say("REPLCONF", "ACK", offset)
    assert (confirmed.sent, lost.sent) == (b"+OK\r\n", b"")
    stall(100)
    assert lost.sent.startswith(b"-UNCONFIRMED The write was made")
