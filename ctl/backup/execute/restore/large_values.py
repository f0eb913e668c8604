"""Writes values that exceed a node's limits on a request.

A collection may grow beyond `proto-max-bulk-len`, but RESTORE takes it as one argument. No other command can
write every type, or write it atomically. So the limits are raised for that one command, which goes over a new
connection, since Shoal applies them when it accepts one.

`RAISED_BY` is added to a limit. If ctl is killed meanwhile, the next run recognizes the sum and undoes it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import chain

import trio

from ctl.errors import CtlError
from ctl.execute.fleet import as_ctl_errors
from ctl.execute.identity import Arguments
from ctl.execute.redirects import RetryPolicy, route, send
from ctl.execute.routes import CALL_TIMEOUT_S, RoutedReply, SlotRouter
from ctl.execute.slots.slot_move import Command
from ctl.snapshot import Address
from node.resp.client import LinkError, Reply, ReplyError

DEFAULT_LIMITS = {"proto-max-bulk-len": 512 << 20, "client-query-buffer-limit": 1 << 30}
SMALL_BYTES = 1 << 19
"""No limit can be set so low that it refuses this much."""
FRAMING_BYTES = 1 << 16
RAISED_BY = 1 << 50
SLOWEST_BYTES_PER_S = 1 << 20


class LargeValueSender:
    """Sends commands through `routes`, except for those that their node would refuse as too large."""

    def __init__(self, routes: SlotRouter, *, replaces: bool) -> None:
        self._replaces = replaces
        self._routes = routes
        self._limits: dict[Address, dict[str, int]] = {}
        self._lock = trio.Lock()

    async def send(self, slots: Sequence[int], commands: Sequence[Command], db: int) -> list[RoutedReply]:
        """As `SlotRouter.send`, but in any order. Each command's first argument is its key."""
        answers: dict[int, RoutedReply] = {}
        for number, command in enumerate(commands):
            if _size_bytes(command) > SMALL_BYTES:
                with as_ctl_errors():
                    if answer := await self._send_if_large(slots[number], command, db):
                        answers[number] = answer
        others = [number for number in range(len(commands)) if number not in answers]
        replies = await self._routes.send([slots[n] for n in others], [commands[n] for n in others], db=db)
        answers.update(zip(others, replies, strict=True))
        return [answers[number] for number in range(len(commands))]

    async def _send_if_large(self, slot: int, command: Command, db: int) -> RoutedReply | None:
        [exists] = await self._routes.send([slot], [("EXISTS", command[1])], db=db)  # also finds the owner
        if exists.reply == 1 and not self._replaces:  # a resumed restore need not send it again
            return RoutedReply(ReplyError("BUSYKEY Target key name already exists."), again=False)
        node = self._routes.owner(slot)
        async with self._lock:
            if not await self._exceeded(node, command):
                return None
            await self._routes.check_capacity(node, [command])

            async def exchange(at: Address, _numbers: list[int], asking: bool) -> list[Reply]:
                return await send(partial(self._pipeline, db, at), [command], asking=asking)

            [reply] = await route(1, lambda _: node, exchange, RetryPolicy())
        return RoutedReply(reply, again=False)

    async def _exceeded(self, node: Address, command: Sequence[object]) -> dict[str, int]:
        """The limits to raise, with their proper values. Those that a killed ctl has raised are included."""
        if node not in self._limits:
            replies = await self._routes.fleet.pipeline(
                node, [("CONFIG", "GET", name) for name in DEFAULT_LIMITS]
            )
            self._limits[node] = {
                name: int(reply[1])
                if isinstance(reply, list) and reply and isinstance(reply[1], bytes)
                else default
                for (name, default), reply in zip(DEFAULT_LIMITS.items(), replies, strict=True)
            }
        needed = _size_bytes(command) + FRAMING_BYTES
        return {
            name: limit - RAISED_BY if RAISED_BY < limit < 2 * RAISED_BY else limit
            for name, limit in self._limits[node].items()
            if limit < needed or RAISED_BY < limit < 2 * RAISED_BY
        }

    async def _pipeline(self, db: int, node: Address, commands: Sequence[Arguments]) -> list[Reply]:
        size_bytes, limits = _size_bytes(commands[-1]), await self._exceeded(node, commands[-1])
        raised: dict[str, int] = {}
        try:
            for name, limit in limits.items():
                raised[name] = limit
                try:
                    await self._routes.fleet.call(node, "CONFIG", "SET", name, limit + RAISED_BY)
                except ReplyError as error:
                    del raised[name]
                    if size_bytes > limit:
                        why = f"its {size_bytes:,} bytes exceed the {name} of {node}, which ctl cannot raise"
                        return [ReplyError(f"ERR {why}: {error.text}")]
            async with await self._routes.fleet.connect(node) as client:
                if db:
                    await client.call("SELECT", db)
                await client.send(chain.from_iterable(map(_pieces, commands)), CALL_TIMEOUT_S)
                wait_s = CALL_TIMEOUT_S + size_bytes / SLOWEST_BYTES_PER_S
                return [await client.receive(wait_s) for _ in commands]
        finally:
            with trio.CancelScope(shield=True):
                await self._lower(node, raised)

    async def _lower(self, node: Address, limits: Mapping[str, int]) -> None:
        for name, limit in limits.items():
            try:
                await self._routes.fleet.call(node, "CONFIG", "SET", name, limit, timeout_s=CALL_TIMEOUT_S)
            except (LinkError, ReplyError) as error:
                raise CtlError(
                    f"ctl has raised {name} on {node} for a large value, and cannot lower it: {error}",
                    f"Unless the node has restarted, run CONFIG SET {name} {limit} there.",
                ) from error
            self._limits[node][name] = limit


def _pieces(command: Arguments) -> Iterator[bytes]:
    """Encodes a command without copying its value at once."""
    yield b"*%d\r\n" % len(command)
    for argument in command:
        data = argument if isinstance(argument, bytes) else str(argument).encode()
        yield b"$%d\r\n" % len(data)
        yield from (data[at : at + SMALL_BYTES] for at in range(0, len(data), SMALL_BYTES))
        yield b"\r\n"


def _size_bytes(command: Sequence[object]) -> int:
    return sum(len(argument) for argument in command if isinstance(argument, bytes))
