"""Follows MOVED and ASK.

MOVED names a slot's new owner, which the caller should remember. ASK holds for one command, which must be
sent after ASKING. Source: the Redis cluster specification, "MOVED redirection" and "ASK redirection".
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

from ctl.snapshot import Address, Expected
from node.resp.client import Reply, ReplyError

REDIRECTS = ("MOVED", "ASK")
Arguments = Sequence[str | int | bytes]
Pipeline = Sequence[Arguments]


class Redirect(NamedTuple):
    """A MOVED or ASK reply."""

    target: Address
    is_ask: bool

    def pipeline(self, command: Arguments) -> Pipeline:
        """Returns what to send to `target`. The last reply is that of `command`."""
        return [("ASKING",), command] if self.is_ask else [command]


def parse_redirect(node: Address, reply: Reply) -> Redirect | None:
    """Parses `MOVED 3999 host:port` or ASK; None for other replies. An empty host is that of `node`."""
    if not isinstance(reply, ReplyError) or reply.code not in REDIRECTS:
        return None
    where = reply.text.split()[2]
    target = Address(node.host, int(where[1:])) if where.startswith(":") else Address.parse(where)
    return Redirect(target.expecting(Expected("redirected", sender=node)), reply.code == "ASK")


async def follow_redirects(
    node: Address,
    command: Arguments,
    *,
    send: Callable[[Address, Pipeline], Awaitable[list[Reply]]],
    on_moved: Callable[[Address], Awaitable[None]],
    attempts: int,
) -> tuple[Reply, Address] | None:
    """Sends `command` to `node`, and on to wherever it is redirected.

    Returns the final reply, which may be an error, and its sender; None if all `attempts` were redirected.
    """
    pipeline: Pipeline = [command]
    for _ in range(attempts):
        reply = (await send(node, pipeline))[-1]
        if (redirect := parse_redirect(node, reply)) is None:
            return reply, node
        node, pipeline = redirect.target, redirect.pipeline(command)
        if not redirect.is_ask:
            await on_moved(node)
    return None
