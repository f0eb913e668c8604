"""Sends one command to many nodes."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.snapshot import Address, parse_info
from node.resp.client import LinkError, Reply, ReplyError


@dataclass(frozen=True, slots=True)
class NodeReply:
    """The reply of `node`. An error reply and a failed connection are both a ReplyError with a text."""

    node: Address
    reply: Reply

    @property
    def failed(self) -> bool:
        return isinstance(self.reply, ReplyError)


async def call_each(
    fleet: Fleet, nodes: Sequence[Address], argv: Sequence[str | bytes | int]
) -> list[NodeReply]:
    """Asks all `nodes` concurrently and returns the answers in their order."""
    replies: dict[Address, Reply] = {}

    async def one(node: Address) -> None:
        try:
            replies[node] = await fleet.call(node, *argv)
        except ReplyError as error:
            replies[node] = error
        except LinkError as error:
            replies[node] = ReplyError(error.reason)

    await concurrently(partial(one, node) for node in nodes)
    return [NodeReply(node, replies[node]) for node in nodes]


async def read_info(fleet: Fleet, node: Address) -> Mapping[str, str]:
    """All sections of INFO; empty if the node does not answer."""
    [answer] = await call_each(fleet, [node], ("INFO", "all"))
    return parse_info(answer.reply.decode(errors="replace")) if isinstance(answer.reply, bytes) else {}


def checked(replies: list[Any]) -> list[Any]:
    """Raises the first error among `replies`."""
    for reply in replies:
        if isinstance(reply, ReplyError):
            raise reply
    return replies
