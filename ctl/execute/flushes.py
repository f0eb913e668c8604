"""Notices the flushes that a server's counters hide.

A flush or a full sync invalidates all keys for each client that has tracking on. A client that reads no key
gets no other message, so an answer to its PING with no message before it proves that there was no flush.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Literal

import trio

from ctl.execute.call import call_each
from ctl.execute.fleet import DEFAULT_TIMEOUT_S, Fleet
from ctl.plan.loss_signs import hides_flushes, may_have_hidden_flush
from ctl.snapshot import Address, parse_info
from node.resp.client import Client, LinkError, ReplyError, encode_command

CHANNEL = "__redis__:invalidate"
NO_TRACKING = f"may have been flushed (to be sure, ctl needs CLIENT TRACKING and the channel {CHANNEL})"

Flushed = Literal["yes", "no", "maybe"]


class FlushWatch:
    """Watches one server from the first `poll` on. It connects only to one that `hides_flushes`."""

    def __init__(self, fleet: Fleet, node: Address) -> None:
        self._fleet = fleet
        self._node = node
        self._client: Client | None = None
        self._is_refused = False
        self._info: Mapping[str, str] | None = None
        self._polling = trio.Lock()

    async def poll(self, info: Mapping[str, str]) -> Flushed:
        """Whether there was a flush since the last call. `info` is the server's latest INFO.

        Without tracking, or after a broken connection, only the counters can rule one out.
        """
        async with self._polling:
            before, self._info = self._info, info
            if self._client is not None and not self._client.closed:
                with suppress(LinkError):
                    return await _ask(self._client)
                await self.aclose()
            if hides_flushes(info) and not self._is_refused:
                await self._subscribe()
                info = await read_info(self._fleet, self._node) or info
            return "maybe" if before and may_have_hidden_flush(before, info) else "no"

    async def _subscribe(self) -> None:
        try:
            self._client = client = await self._fleet.connect(self._node)
            await client.call("CLIENT", "TRACKING", "ON", "REDIRECT", str(await client.call("CLIENT", "ID")))
            await client.call("SUBSCRIBE", CHANNEL)
        except (LinkError, ReplyError) as error:
            self._is_refused = isinstance(error, ReplyError)
            await self.aclose()

    async def aclose(self) -> None:
        client, self._client = self._client, None
        if client is not None:
            await client.aclose()


async def _ask(client: Client) -> Flushed:
    """An error, such as BUSY, answers the PING just as well."""
    flushed: Flushed = "no"
    try:
        await client.send([encode_command(["PING"])], DEFAULT_TIMEOUT_S)
        while isinstance(reply := await client.receive(DEFAULT_TIMEOUT_S), list) and reply[0] == b"message":
            flushed = "yes"
    except trio.Cancelled:
        await client.aclose()  # its reply would answer the next PING
        raise
    return flushed


async def read_info(fleet: Fleet, node: Address) -> Mapping[str, str]:
    """Empty if the node does not answer."""
    [answer] = await call_each(fleet, [node], ("INFO", "all"))
    return parse_info(answer.reply.decode(errors="replace")) if isinstance(answer.reply, bytes) else {}
