"""node.replication.confirmation: when a held reply leaves, and when it becomes an error."""

from __future__ import annotations

from typing import Any

import pytest

from node.app.node import Node
from node.config import table as directives
from node.client.held import HeldReplies


class Writer:
    """Writes to the node, and has its replies held as a connection does."""

    def __init__(self, node: Node) -> None:
        self._node = node

    def write(self) -> HeldReplies:
        self._node.replication.stream.feed(0, [b"SET", b"k", b"v"])
        replies = HeldReplies([b"+OK\r\n"], [0], lambda: None)
        self._node.replication.primary.confirmation.hold(replies)
        return replies


@pytest.fixture
def writer(node: Node, client: Any, replica: Any) -> Writer:
    """One replica follows and confirms."""
    client.call("CONFIG", "SET", "min-replicas-to-acknowledge", 1)
    replica.full_sync()
    acknowledge(node, replica)
    assert not node.replication.primary.confirmation.is_short
    return Writer(node)


def acknowledge(node: Node, replica: Any) -> None:
    replica.say("REPLCONF", "ACK", node.replication.stream.offset)


def test_a_reply_leaves_with_the_acknowledgement(node: Node, writer: Writer, replica: Any) -> None:
    replies = writer.write()
    assert not replies.settled
    acknowledge(node, replica)
    assert (replies.settled, replies.pieces) == (True, [b"+OK\r\n"])


@pytest.mark.parametrize("policy", ["refuse", "degrade"])
def test_who_may_have_been_replaced_confirms_nothing(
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
        assert replies.settled
        assert replies.pieces[0].startswith(b"-UNCONFIRMED The write was made")
    confirmation.lead(True)
    replies = writer.write()
    acknowledge(node, replica)
    assert replies.pieces == [b"+OK\r\n"]
