"""Routes commands to the node that serves their slot, while the cluster keeps changing.

MOVED updates the local slot map and the command is resent. After ASK it goes once to the other node, with
ASKING. TRYAGAIN, LOADING, CLUSTERDOWN and a lost link are retried for up to `patience_s`, after refreshing
the map (a replica may have taken over). All other replies go to the caller.

A command whose link was lost may or may not have run. It is sent again, so it must be safe to run twice;
`RoutedReply.again` tells the caller which commands were.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

import trio

from ctl.errors import UnreachableError
from ctl.execute.fleet import PASSING_ERRORS, Fleet, concurrently
from ctl.execute.gather import gather, refused
from ctl.execute.redirects import REDIRECTS, parse_redirect
from ctl.execute.slots.capacity import EvictionWatch
from ctl.execute.slots.slot_move import Command
from ctl.snapshot import Address, ClusterSnapshot
from gossip.slots import SLOT_COUNT, slot_in
from node.resp.client import LinkError, Reply, ReplyError

PATIENCE_S = 30.0
CALL_TIMEOUT_S = 60.0
PAUSE_S = 0.05
PAUSE_MAX_S = 1.0


class RoutedReply(NamedTuple):
    """A command's reply. `again`: it was sent twice, since a link was lost."""

    reply: Reply
    again: bool


class SlotRouter:
    """Sends batches of commands to the owners of their slots.

    `check_lock` is called before anything is sent, and raises if ctl may no longer make changes. Unless
    `may_evict`, nothing is sent to a node that would evict keys to make room for it.
    """

    def __init__(
        self,
        fleet: Fleet,
        snapshot: ClusterSnapshot,
        check_lock: Callable[[], None],
        *,
        patience_s: float = PATIENCE_S,
        may_evict: bool = True,
    ) -> None:
        self.fleet = fleet
        self._check_lock = check_lock
        self._patience_s = patience_s
        self._watch = None if may_evict else EvictionWatch(fleet)
        self._seeds = tuple(view.address for view in snapshot.views)
        self._owners: list[Address] = [self._seeds[0]] * SLOT_COUNT
        self._has_unsharded = bool(snapshot.unsharded)
        self._learn(snapshot)

    @property
    def primaries(self) -> tuple[Address, ...]:
        """The nodes that own slots, as far as is known."""
        return tuple(sorted(set(self._owners)))

    def slot_of(self, db: int, key: bytes) -> int:
        return slot_in(db, key, has_unsharded=self._has_unsharded)

    def owner(self, slot: int) -> Address:
        return self._owners[slot]

    async def check_capacity(self, node: Address, commands: Sequence[Command]) -> None:
        """Raises CtlError if ctl has lost its lock, or `node` would evict keys for `commands`."""
        self._check_lock()
        if self._watch is not None:
            await self._watch.check(node, commands)

    async def check_evictions(self) -> None:
        """Raises CtlError if a node has evicted keys since it was first sent something, and may not."""
        if self._watch is not None:
            await self._watch.check_last()

    async def send(
        self, slots: Sequence[int], commands: Sequence[Command], *, db: int = 0
    ) -> list[RoutedReply]:
        """Sends `commands` to database `db` and returns the answers in order. `slots` has each one's slot.

        Commands for one slot run in order unless the slot is being moved. Raises UnreachableError if a node
        neither answers nor is replaced in time.
        """
        answers: dict[int, RoutedReply] = {}
        again: set[int] = set()
        deadline, pause_s = trio.current_time() + self._patience_s, PAUSE_S
        while len(answers) < len(commands):
            left = [number for number in range(len(commands)) if number not in answers]
            results: list[tuple[int, RoutedReply | str]] = []
            by_node: dict[Address, list[int]] = {}
            for number in left:
                by_node.setdefault(self._owners[slots[number]], []).append(number)
            await concurrently(
                partial(self._ask, node, numbers, slots, commands, again, results, db)
                for node, numbers in by_node.items()
            )
            answers.update((number, result) for number, result in results if type(result) is RoutedReply)
            reasons = [result for _, result in results if type(result) is str]
            if reasons and trio.current_time() > deadline:
                raise UnreachableError(next(filter(None, reasons), "nodes redirect a slot to each other"))
            if any(reasons):
                await trio.sleep(pause_s)
                pause_s = min(2 * pause_s, PAUSE_MAX_S)
                await self._look()
        if again:
            return [RoutedReply(answers[number].reply, number in again) for number in range(len(commands))]
        return [answers[number] for number in range(len(commands))]

    async def _ask(
        self,
        node: Address,
        numbers: Sequence[int],
        slots: Sequence[int],
        commands: Sequence[Command],
        again: set[int],
        results: list[tuple[int, RoutedReply | str]],
        db: int,
    ) -> None:
        """Adds each command's answer to `results`, or the reason to resend it (empty after MOVED)."""
        some = [commands[number] for number in numbers]
        await self.check_capacity(node, some)
        try:
            replies = await self.fleet.pipeline(node, some, timeout_s=CALL_TIMEOUT_S, db=db)
        except LinkError as error:
            results += [(number, str(error)) for number in numbers]
            again.update(numbers)
            return
        except ReplyError as error:
            raise refused(node, f"the password, or database {db}" if db else "the password", error) from error
        for number, reply in zip(numbers, replies, strict=True):
            if isinstance(reply, ReplyError):
                try:
                    results.append(
                        (number, await self._judge(slots[number], node, commands[number], reply, db))
                    )
                except LinkError as error:
                    results.append((number, str(error)))
                    again.add(number)
            else:
                results.append((number, RoutedReply(reply, again=False)))

    async def _judge(
        self, slot: int, node: Address, command: Command, error: ReplyError, db: int
    ) -> RoutedReply | str:
        """The answer, or the reason to resend the command (empty after MOVED). Raises LinkError."""
        reply: Reply = error
        if redirect := parse_redirect(node, error):
            if not redirect.is_ask:  # resent with the new owner's next batch
                self._owners[slot] = redirect.target
                return ""
            reply = (await self.fleet.pipeline(redirect.target, redirect.pipeline(command), db=db))[-1]
        if isinstance(reply, ReplyError) and reply.code in (*PASSING_ERRORS, *REDIRECTS):
            return f"{node}: {reply.text}"
        return RoutedReply(reply, again=False)

    async def _look(self) -> None:
        try:
            with trio.move_on_after(self._patience_s):
                self._learn(await gather(self.fleet, self._seeds))
        except UnreachableError:
            return  # no node answers now; `send` reports that after `patience_s`

    def _learn(self, snapshot: ClusterSnapshot) -> None:
        for member in snapshot.primaries:
            if member.address is not None and member.healthy:
                for first, last in member.line.slots.ranges():
                    self._owners[first : last + 1] = [member.address] * (last + 1 - first)
