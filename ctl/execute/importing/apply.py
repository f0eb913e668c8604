"""Applies a stream of commands to a cluster, in order and each exactly once.

Commands are pipelined a few hundred at a time, by slot. A cross-slot command is the exception: ctl copies its
keys into one slot under temporary names, runs it there, and copies the results back to the real names. This
is exact, since nobody else writes these keys while clients still use the source. It costs about ten round
trips.

Commands on keys whose value the cluster refused are skipped, and the other keys that they would have written
count as refused too.

If the link to a target breaks, it is unknown which commands ran, and an INCR must not be sent twice. So the
import stops and has to be started again.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterable, Sequence
from functools import partial

import hiredis

from ctl.errors import CtlError
from ctl.execute.call import call_each
from ctl.execute.fleet import Fleet
from ctl.execute.gather import refused
from ctl.execute.restore.indexes import Indexes
from ctl.execute.restore.routes import Routes
from ctl.plan.import_ import (
    DEFINING,
    FOR_ALL,
    FORBIDDEN,
    IGNORED,
    Argv,
    Keys,
    Split,
    command_table,
    database,
    databases,
    positions,
    positions_of,
    split,
    written,
)
from ctl.plan.restore import CHOOSE_DATABASE, Databases, Outcome
from ctl.snapshot import Address
from gossip.slots import key_slot
from node.resp.client import LinkError, Reply, ReplyError

PIPELINE_COMMANDS = 500
BEGIN_ANEW = "Run the import again, with --replace."


class FollowError(CtlError):
    """The stream cannot be applied any further."""

    def __init__(self, text: str, hint: str = BEGIN_ANEW) -> None:
        super().__init__(text, hint)


async def key_table(fleet: Fleet, node: Address) -> dict[bytes, Keys]:
    """The node's COMMAND table, by command name. Raises CtlError."""
    try:
        reply = await fleet.call(node, "COMMAND", timeout_s=30.0)
    except ReplyError as error:
        raise refused(node, "COMMAND", error) from error
    assert isinstance(reply, list), reply
    return command_table(reply)


def _upper(name: bytes) -> str:
    return name.decode(errors="backslashreplace").upper()


class Applier:
    """Takes a stream's bytes; `feed` returns once all complete commands in them have been applied.

    `databases` says which commands count, and where they go. Several appliers may work at the same time on
    different slots.
    """

    def __init__(
        self,
        routes: Routes,
        table: dict[bytes, Keys],
        outcome: Outcome,
        databases: Databases,
        indexes: Indexes,
    ) -> None:
        self._routes = routes
        self._table = table
        self._outcome = outcome
        self._databases = databases
        self._indexes = indexes
        self._selected = 0
        self._goal = 0  # the target database of the queued commands
        self._reader = hiredis.Reader()
        self._slots: list[int] = []
        self._commands: list[Argv] = []

    async def feed(self, data: bytes) -> None:
        """Raises FollowError for a command that cannot be imported; also CtlError, UnreachableError."""
        self._reader.feed(data)
        try:
            while (argv := self._reader.gets()) is not False:
                if not isinstance(argv, list) or not argv or not all(type(a) is bytes for a in argv):
                    raise FollowError(f"the stream contains something that is not a command: {argv!r:.60}")
                await self._take(argv)
        except hiredis.ProtocolError as error:
            raise FollowError(f"the stream contains something that is not a command: {error}") from error
        await self._flush()

    async def carry(self, commands: Iterable[Argv]) -> None:
        """Like `feed`, for parsed commands."""
        for argv in commands:
            await self._take(argv)
        await self._flush()

    async def _take(self, argv: Argv) -> None:
        name = argv[0].lower()
        if name == b"select":
            self._selected = database(argv[1])
        if name in IGNORED:
            return
        if DEFINING(name):
            if self._databases.goal(0) == 0:
                await self._flush()
                await self._indexes.follow([*argv])
            return
        touched = databases(argv, self._selected)
        is_wanted = any(self._databases.goal(db) is not None for db in touched)
        if name == b"flushall" or (is_wanted and (name in FORBIDDEN or len(touched) > 1)):
            raise FollowError(f"the source received {_upper(name)}, which cannot be imported")
        if not is_wanted and name not in FOR_ALL:
            if self._databases.one is None:
                where = f"in database {self._selected}, {self._databases.limit}"
                raise FollowError(f"the source received {_upper(name)} {where}", CHOOSE_DATABASE)
            self._outcome.others[self._selected, "command"] += 1
            return
        if name in FOR_ALL:
            await self._flush()
            await self._to_all(argv)
            return
        positions = await self._key_positions(argv, name)
        if not positions:
            raise FollowError(
                f"ctl does not know how to import {name.decode(errors='replace')!r}, which has no keys"
            )
        goal = self._databases.goal(self._selected) or 0
        if goal != self._goal:
            await self._flush()
            self._goal = goal
        parts = self._without_refused(
            argv, positions, split(argv, positions, partial(self._routes.slot_of, goal))
        )
        if not parts.parts and not parts.crossing:
            return
        self._outcome.commands += 1
        if parts.crossing:
            await self._flush()
            await self._cross(argv, positions)
            return
        for slot, part in parts.parts:
            self._slots.append(slot)
            self._commands.append(part)
        if len(self._commands) >= PIPELINE_COMMANDS:
            await self._flush()

    def _without_refused(self, argv: Argv, positions: Sequence[int], parts: Split) -> Split:
        """Drops the parts that use refused keys. Keys that a command derives from them become refused too."""
        refused, db = self._outcome.refused_in, self._goal
        if not refused or refused.isdisjoint((db, argv[at]) for at in positions):
            return parts
        if len(parts.parts) > 1:
            return Split(tuple((slot, part) for slot, part in parts.parts if (db, part[1]) not in refused))
        for key in written(argv, positions):
            if (db, key) not in refused:
                self._outcome.record_refusal(db, key, "a command derived it from a refused key")
        return Split(())

    async def _key_positions(self, argv: Argv, name: bytes) -> list[int]:
        keys = self._table.get(name)
        if keys is None:
            raise FollowError(f"the cluster does not know {name.decode(errors='replace')!r}")
        if not keys.movable:
            return positions(argv, keys)
        node = self._routes.owner(0)
        try:
            found = await self._routes.fleet.call(node, "COMMAND", "GETKEYS", *argv)
        except (ReplyError, LinkError) as error:
            raise FollowError(
                f"cannot tell which keys {name.decode(errors='replace')} has: {error}"
            ) from error
        assert isinstance(found, list), found
        return positions_of(argv, [key for key in found if isinstance(key, bytes)])

    async def _flush(self) -> None:
        slots, commands = self._slots, self._commands
        if not commands:
            return
        self._slots, self._commands = [], []
        for command, reply in zip(commands, await self._send(slots, commands), strict=True):
            if isinstance(reply, ReplyError):
                name, key = command[0].decode(errors="replace"), command[1][:60]
                raise FollowError(f"the cluster refused {name} of {key!r}: {reply.text}")

    async def _send(self, slots: Sequence[int], commands: Sequence[Argv]) -> list[Reply]:
        answers = await self._routes.send(
            slots, [tuple(command) for command in commands], once=True, db=self._goal
        )
        return [answer.reply for answer in answers]

    async def _to_all(self, argv: Argv) -> None:
        """Sends FUNCTION or SCRIPT to all primaries. It may arrive once per primary of a source cluster."""
        action = b" ".join(argv[:2]).lower()
        if action == b"function load":
            argv = [*argv[:2], b"REPLACE", argv[-1]]
        elif action == b"function restore" and argv[-1].lower() != b"flush":
            argv = [*argv[:3], b"REPLACE"]
        for answer in await call_each(self._routes.fleet, self._routes.primaries, argv):
            reply = answer.reply
            if isinstance(reply, ReplyError) and not (
                action == b"function delete" and "not found" in reply.text
            ):
                name = action.decode(errors="replace").upper()
                raise FollowError(f"{answer.node} refused {name}: {reply.text.partition(', with args')[0]}")

    async def _cross(self, argv: Argv, positions: Sequence[int]) -> None:
        """Runs a cross-slot command on copies of its keys in one slot, and copies the results back."""
        tag = secrets.token_hex(6).encode()
        real = list(dict.fromkeys(argv[at] for at in positions))
        copies = {key: b"{shoal-import-%b}:%d" % (tag, number) for number, key in enumerate(real)}
        slot = key_slot(copies[real[0]])
        await self._copy({key: (key, copies[key]) for key in real})
        moved = [copies[arg] if at in positions else arg for at, arg in enumerate(argv)]
        [reply] = await self._send([slot], [moved])
        if isinstance(reply, ReplyError):
            raise FollowError(f"the cluster refused {argv[0].decode(errors='replace')}: {reply.text}")
        await self._copy({key: (copies[key], key) for key in real})
        await self._send([slot] * len(real), [(b"DEL", copy) for copy in copies.values()])

    async def _copy(self, pairs: dict[bytes, tuple[bytes, bytes]]) -> None:
        """Copies the first key of each pair to the second, with its expiry; a missing key deletes it."""
        origins = [origin for origin, _ in pairs.values()]
        slots = [key_slot(origin) for origin in origins]
        questions = [(name, origin) for name in (b"DUMP", b"PEXPIRETIME") for origin in origins]
        replies = await self._send(slots * 2, questions)
        payloads, deadlines = replies[: len(origins)], replies[len(origins) :]
        commands: list[Argv] = []
        for (_, goal), payload, at_ms in zip(pairs.values(), payloads, deadlines, strict=True):
            if isinstance(at_ms, ReplyError):
                raise FollowError(f"the cluster refused PEXPIRETIME: {at_ms.text}", "It needs Redis 7.0.")
            if isinstance(payload, bytes):
                args: Argv = (b"0", payload, b"REPLACE")
                if isinstance(at_ms, int) and at_ms > 0:
                    args = (b"%d" % at_ms, payload, b"REPLACE", b"ABSTTL")
                commands.append((b"RESTORE", goal, *args))
            else:
                commands.append((b"DEL", goal))
        replies = await self._send([key_slot(command[1]) for command in commands], commands)
        for reply in replies:
            if isinstance(reply, ReplyError):
                raise FollowError(f"a key could not be copied: {reply.text}")
