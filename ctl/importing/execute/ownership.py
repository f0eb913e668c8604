"""Tells imported keys from the cluster's own while a live import creates and deletes them.

A client may create a key right after the import has found it absent, or has deleted it. So the commands of
such a slot run in a transaction. It begins by reading the keys that should be absent, and ends by asking for
those that may be gone. A transaction has no conditions, so a client's value can only be put back afterwards.

A key whose only command is SET or DEL needs no transaction: SET has NX, and the result of DEL is known.
Other new keys are copied from the source, as after any failed command, if the cluster refuses transactions.
The same goes without import mode: most are copied then anyway, and a node could evict for the DUMP.

Only the replies show whose a new key is. Until they arrive, the journal has a *claim* on its name. The keys
of a claim that is never settled are *doubtful*, and the operator decides about them.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from itertools import islice

import trio

from ctl.errors import CtlError
from ctl.execute.slots.slot_move import Command
from ctl.importing.execute.journal import ImportJournal
from ctl.importing.execute.target import NOT_RUN, LiveTarget, is_unanswered, may_have_written, with_grace
from ctl.text import listed, name_of
from node.resp.client import Reply, ReplyError

_WITHHELD = ReplyError("EXECABORT The key is copied instead.")


@dataclass(frozen=True, slots=True)
class OwnershipGuard:
    """The `absent` keys were not in the cluster a moment ago, and commands may delete the `deletable`.

    `found` gets the absent keys that were there after all, so that the commands ran on other data.
    """

    target: LiveTarget
    journal: ImportJournal
    db: int
    written: set[bytes]
    absent: set[bytes]
    deletable: set[bytes]
    shared: set[bytes]  # the keys of commands that have several
    replaces_own: bool
    found: set[bytes] = field(default_factory=set)

    async def run(self, keys: Sequence[bytes], commands: Sequence[tuple[bytes, ...]]) -> list[Reply]:
        """Sends each command to its key's owner, and records in the journal which keys are imported.

        Raises CtlError, also if a command has written a client's key that may not be replaced.
        """
        slot_of, db = self.target.slot_of, self.db
        created, deleted = self._lone_commands(keys, commands)
        absent, deletable = [*self.absent.difference(created)], [*self.deletable.difference(deleted)]
        commands = [*commands]
        for at in created.values():
            commands[at] += (b"NX",)
        withheld = self._withheld(absent)
        absent, deletable = ([key for key in some if key not in withheld] for some in (absent, deletable))
        reading = b"EXISTS" if self.replaces_own else b"DUMP"
        reads = [(name, key) for name in (reading, b"PTTL") for key in absent]
        new = (self.written & self.absent) - withheld
        may_delete = not self.deletable.isdisjoint(absent)
        claim = self.journal.claim(db, set() if self.replaces_own else new, may_delete=may_delete)
        self.journal.record_keys(db, new)
        async with self._in_transactions(
            [slot_of(db, key) for key in (*absent, *absent, *keys, *deletable)],
            [*reads, *commands, *((b"EXISTS", key) for key in deletable)],
            {slot_of(db, key) for key in (*absent, *deletable)},
            {at for at, key in enumerate(keys, len(reads)) if key in withheld} if withheld else set(),
        ) as replies:
            end = len(reads) + len(commands)
            gone = [key for key, found in zip(deletable, replies[end:], strict=True) if found == 0]
            results = replies[len(reads) : end]
            gone += [key for key, at in deleted.items() if isinstance(results[at], int)]
            gone += [key for key, at in created.items() if not may_have_written(results[at])]
            self.found.update(key for key, at in created.items() if results[at] is None)
            unanswered = [key for key, at in created.items() if is_unanswered(results[at])]
            taken: dict[bytes, Command] = {}
            for key, value, ttl_ms in zip(absent, replies, replies[len(absent) :], strict=False):
                if isinstance(value, bytes | int) and value and isinstance(ttl_ms, int):
                    self.found.add(key)
                    if key in new:  # else it was only read
                        taken[key] = ("RESTORE", key, 0 if ttl_ms == -1 else max(ttl_ms, 1), value, "REPLACE")
                elif is_unanswered(value):
                    unanswered.append(key)
                elif isinstance(value, ReplyError) and value.code in ("EXECABORT", *NOT_RUN):
                    gone.append(key)
            if self.replaces_own:
                self.target.count_replaced(taken)
            elif taken:
                self.target.collision = await self._put_back(taken)
                gone += taken
            self.journal.forget_keys(db, gone)
            self.journal.settle(claim, unanswered)
            if self.target.collision:
                raise self.target.collision
        return results

    def _withheld(self, absent: list[bytes]) -> set[bytes]:
        """The keys whose commands must not run."""
        if self.replaces_own or not self.target.copies_new_keys:
            return set()
        if not self.target.keeps_expired:  # each command has one key
            return set(absent)
        slots = {self.target.slot_of(self.db, key) for key in self.shared.intersection(absent)}
        return {*absent, *(key for key in self.shared if self.target.slot_of(self.db, key) in slots)}

    def _lone_commands(
        self, keys: Sequence[bytes], commands: Sequence[tuple[bytes, ...]]
    ) -> tuple[dict[bytes, int], dict[bytes, int]]:
        """The positions of the SETs of absent keys and the DELs of others, if nothing else uses the key."""
        created: dict[bytes, int] = {}
        deleted: dict[bytes, int] = {}
        uses = Counter(keys)
        if lone := {key for key in (self.absent | self.deletable) - self.shared if uses[key] == 1}:
            for at, key in enumerate(keys):
                if key not in lone:
                    continue
                argv, is_absent = commands[at], key in self.absent
                if is_absent and _is_plain_set(argv):
                    created[key] = at
                elif not is_absent and argv[0].lower() in (b"del", b"unlink"):
                    deleted[key] = at
        return created, deleted

    @asynccontextmanager
    async def _in_transactions(
        self, slots: list[int], commands: list[Command], guarded: set[int], withheld: set[int]
    ) -> AsyncIterator[list[Reply]]:
        """One for each `guarded` slot. If it is discarded, all its commands get the reply to EXEC.

        Those at the `withheld` positions count as discarded. Raises as `LiveTarget.running`.
        """
        if not (guarded or withheld):
            async with self.target.running(self.db, slots, commands) as answers:
                yield answers
            return
        plain: list[int] = []
        groups: dict[int, list[int]] = defaultdict(list)
        for at, slot in enumerate(slots):
            if at not in withheld:
                (groups[slot] if slot in guarded else plain).append(at)
        replies: dict[int, Reply] = dict.fromkeys(withheld, _WITHHELD)
        routing, sent = [slots[at] for at in plain], [commands[at] for at in plain]
        for slot, group in groups.items():
            routing += [slot] * (len(group) + 2)
            sent += [(b"MULTI",), *[commands[at] for at in group], (b"EXEC",)]
        async with self.target.running(self.db, routing, sent) as answers:
            received = iter(answers)
            replies.update(zip(plain, received, strict=False))
            for group in groups.values():
                begun, *results, ended = islice(received, len(group) + 2)
                if begun == b"OK":  # without permission for MULTI they have run one by one
                    results = ended if isinstance(ended, list) else [ended] * len(group)
                replies.update(zip(group, results, strict=True))
            yield [replies[at] for at in range(len(commands))]

    async def _put_back(self, taken: dict[bytes, Command]) -> CtlError:
        """The error ends the import even if the connection is lost, since a new sync would hide it."""
        slots = [self.target.slot_of(self.db, key) for key in taken]
        is_back = False

        async def restore() -> None:
            nonlocal is_back
            is_back = all(each == b"OK" for each in await self.target.run(self.db, slots, [*taken.values()]))

        with suppress(CtlError, trio.Cancelled):  # the error takes the place of both
            await with_grace(restore)
        fate = "was put back, without any later writes" if is_back else "may be lost"
        names = listed(repr(name_of(key)) for key in sorted(taken))
        return CtlError(
            f"a client of the cluster has created {names} at the same time as the import; its data {fate}",
            "Stop the clients that use the source's names, or --exclude those names. Then import again.",
        )


def doubt_about(keys: Mapping[int, set[bytes]]) -> str:
    """Describes the journal's doubtful keys."""
    names = listed(repr(name_of(key)) for db in sorted(keys) for key in sorted(keys[db]))
    return (
        f"the import was interrupted while it wrote {names}, which a client of the cluster may have created"
    )


def _is_plain_set(argv: tuple[bytes, ...]) -> bool:
    has_expiry = len(argv) == 5 and argv[3].lower() in (b"pxat", b"px", b"ex")
    return argv[0].lower() == b"set" and (len(argv) == 3 or has_expiry)
