"""A connection whose replies take bounded memory.

No command returns part of a list's element, a set's member or a key's name, and each may have 512 MB. The
usual client would buffer it all and then parse it in one step. This one keeps the start of a long string,
and discards the rest as it arrives.
"""

from collections.abc import Sequence
from typing import Any

import trio

from ctl.dashboard.plan.key_edits import Command
from ctl.dashboard.plan.notation import VALUE_BYTES, Truncated
from ctl.errors import CtlError
from node.resp.client import Client, ConnectionLost, ReplyError, TimedOut, encode_command

TIMEOUT_S = 15.0
KEPT_BYTES = 32 * 1024 * 1024
ITEM_BYTES = 64
"""About what Python needs for an item of a reply, apart from its content."""
READ_BYTES = 256 * 1024


class BoundedConnection:
    """For one task. `received_bytes` counts the strings received so far, at their full length."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.received_bytes = 0
        self._stream = client.stream
        self._room_bytes = 0

    async def pipeline(self, commands: Sequence[Command], string_bytes: int = VALUE_BYTES) -> list[Any]:
        """The replies, with errors as ReplyError and strings above `string_bytes` as `Truncated`.

        Raises LinkError, or CtlError if they are too large even so. Either closes the connection.
        """
        self._room_bytes = KEPT_BYTES
        try:
            with trio.move_on_after(TIMEOUT_S):
                await self._stream.send(b"".join(map(encode_command, commands)))
                return [await self._reply(string_bytes) for _ in commands]
            raise TimedOut(self.client.peer, f"no answer within {TIMEOUT_S:g} s")
        except BaseException:
            await self.client.aclose()
            raise

    async def _reply(self, string_bytes: int) -> Any:
        self._room_bytes -= ITEM_BYTES
        if self._room_bytes < 0:
            raise CtlError("the node's reply is too large for the page", "Read it with `ctl shell`.")
        line = await self._stream.read_line()
        match line[:1], line[1:]:
            case b"+", text:
                return text
            case b"-", text:
                return ReplyError(text.decode(errors="replace"))
            case b":", number:
                return int(number)
            case b"$" | b"*", b"-1":
                return None
            case b"$", size:
                return await self._string(int(size), string_bytes)
            case b"*", count:
                return [await self._reply(string_bytes) for _ in range(int(count))]
        raise ConnectionLost(self.client.peer, "does not speak RESP2")

    async def _string(self, size_bytes: int, limit_bytes: int) -> bytes:
        kept, left = b"", size_bytes
        while left:
            part = await self._stream.read_some(min(left, READ_BYTES))
            kept += part[: limit_bytes - len(kept)]
            left -= len(part)
        await self._stream.read_line()
        self.received_bytes += size_bytes
        self._room_bytes -= len(kept)
        return kept if len(kept) == size_bytes else Truncated.of(kept, size_bytes)


def optional(reply: Any) -> Any:
    """None for an error: the server lacks the command, or the user may not run it."""
    return None if isinstance(reply, ReplyError) else reply


def pairs(flat: Sequence[Any]) -> list[tuple[Any, Any]]:
    return list(zip(flat[::2], flat[1::2], strict=True))
