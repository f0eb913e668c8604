"""Routes commands to the node that serves their slot, while the cluster keeps changing.

TRYAGAIN, LOADING, CLUSTERDOWN and a lost link are retried for up to `patience_s`, after refreshing the slot
map (a replica may have taken over). All other replies but redirections go to the caller.

A command whose link was lost may or may not have run. It is sent again, so it must be safe to run twice;
`RoutedReply.again` tells the caller which commands were.

A batch of keys goes to its owners as it is. Only its commands that must be sent again are routed one by one.
"""

from array import array
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import groupby
from typing import NamedTuple

import trio

from ctl.core.execute.connect.fleet import PASSING_ERRORS, Command, Fleet, concurrently
from ctl.core.execute.connect.redirects import REDIRECTS, Redirect, RetryPolicy, parse_redirect, route, send
from ctl.core.execute.keys.batches import KeyCommands, exchange_for
from ctl.core.execute.keys.eviction_watch import EvictionWatch, needed_bytes, needed_for
from ctl.core.execute.read.gather import gather, refused
from ctl.errors import CtlError, UnreachableError
from ctl.snapshot import Address, ClusterSnapshot
from gossip.slots import SLOT_COUNT, slot_in
from node.formats.batches.keys import KeyBatch, positions
from node.formats.batches.replies import Replies, merged
from node.resp.client import ConnectError, LinkError, Reply, ReplyError

PATIENCE_S = 30.0
CALL_TIMEOUT_S = 60.0
PAUSE_S = 0.05
PAUSE_MAX_S = 1.0
RETRIED = (*REDIRECTS, *PASSING_ERRORS)


class RoutedReply(NamedTuple):
    """A command's reply. `again`: it was sent twice, since a link was lost."""

    reply: Reply
    again: bool


class SlotRouter:
    """Sends batches of commands to the owners of their slots.

    `check_lock` is called before anything is sent, and raises if ctl may no longer make changes. Unless
    `may_evict`, only a cache evicts keys for what is sent.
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
        self._labels: tuple[list[Address], bytes] | None = None  # the owners, and the number of each slot's
        self._has_unsharded = bool(snapshot.unsharded)
        self.is_one_shard = snapshot.is_one_shard
        self.any_compress = any(view.info.get("compression_enabled") == "1" for view in snapshot.views)
        self._learn(snapshot)

    @property
    def primaries(self) -> tuple[Address, ...]:
        """The nodes that own slots, as far as is known."""
        return tuple(sorted(set(self._owners)))

    def slot_of(self, db: int, key: bytes) -> int:
        return slot_in(db, key, has_unsharded=self._has_unsharded)

    def owner(self, slot: int) -> Address:
        return self._owners[slot]

    async def check_evictions(self) -> None:
        """Raises CtlError if a node has evicted keys since it was first sent something, and may not."""
        if self._watch is not None:
            await self._watch.check_last()

    def _labelled(self, keys: KeyBatch) -> tuple[list[Address], bytearray]:
        if self._labels is None:
            numbers: dict[Address, int] = {}
            table = array("H")
            for node, slots in groupby(self._owners):
                table += array("H", [numbers.setdefault(node, len(numbers))]) * len(list(slots))
            self._labels = list(numbers), table.tobytes()
        return self._labels[0], keys.by_slot(self._labels[1], self._has_unsharded)

    def split(self, keys: KeyBatch) -> dict[Address, KeyBatch]:
        nodes, labels = self._labelled(keys)
        return {nodes[label]: part for label, part in keys.split(labels).items()}

    async def scatter(
        self, keys: KeyBatch, width: int, ask: Callable[[Address, KeyBatch], Awaitable[Replies]]
    ) -> Replies:
        """Asks all owners at once, each for `width` replies for each of its keys. Returns them in order."""
        nodes, labels = self._labelled(keys)
        parts: dict[int, Replies] = {}

        async def one(label: int, part: KeyBatch) -> None:
            parts[label] = await ask(nodes[label], part)

        await concurrently(partial(one, *each) for each in keys.split(labels).items())
        return merged(parts, labels, width)

    async def for_keys(self, keys: KeyBatch, commands: KeyCommands) -> Replies:
        """Like `send`, for a batch."""
        return await self.scatter(keys, commands.width, partial(self._ask_owner, commands))

    async def _ask_owner(self, commands: KeyCommands, node: Address, keys: KeyBatch) -> Replies:
        deadline = trio.current_time() + self._patience_s
        self._check_lock()
        if self._watch is not None:
            await self._watch.check(node, needed_for(keys), keys.db)
        try:
            client = await self.fleet.client(node, db=keys.db, timeout_s=CALL_TIMEOUT_S)
            replies = await exchange_for(client, keys, commands, CALL_TIMEOUT_S)
        except LinkError as error:
            if trio.current_time() > deadline:
                raise UnreachableError(str(error)) from error
            await self._look()
            replies = await self.resend(keys, commands, None)
            replies.repeated.update(() if isinstance(error, ConnectError) else range(len(replies)))
            return replies
        except ReplyError as error:
            raise _refused_login(node, keys.db, error) from error
        return await self.resend(keys, commands, replies)

    async def resend(self, keys: KeyBatch, commands: KeyCommands, replies: Replies | None) -> Replies:
        """Sends the commands of those keys that have no final replies, and puts their replies in place."""
        width, left = commands.width, bytearray([replies is None]) * len(keys)
        replies = replies or Replies()
        for at, error in replies.errors().items():
            left[at // width] |= error.code in RETRIED
        if some := keys.where(left):
            slots = [self.slot_of(keys.db, key) for key in some.names() for _ in range(width)]
            places = (at * width + column for at in positions(left) for column in range(width))
            answers = await self.send(slots, commands.decoded(some), db=keys.db)
            for at, answer in zip(places, answers, strict=True):
                replies.put(at, answer.reply)
                if answer.again:
                    replies.repeated.add(at)
        return replies

    async def send(
        self, slots: Sequence[int], commands: Sequence[Command], *, db: int = 0
    ) -> list[RoutedReply]:
        """Sends `commands` to database `db` and returns the answers in order. `slots` has each one's slot.

        Commands for one slot run in order unless the slot is being moved. Raises UnreachableError if a node
        neither answers nor is replaced in time.
        """
        again: set[int] = set()
        deadline, pause_s = trio.current_time() + self._patience_s, PAUSE_S

        async def exchange(node: Address, numbers: list[int], asking: bool) -> list[Reply]:
            pipeline = partial(self.fleet.pipeline, node, timeout_s=CALL_TIMEOUT_S, db=db, any_size=True)
            some = [commands[number] for number in numbers]
            self._check_lock()
            if self._watch is not None:
                await self._watch.check(node, needed_bytes(some), db)
            try:
                return await send(pipeline, some, asking=asking)
            except LinkError as error:
                if not isinstance(error, ConnectError):
                    again.update(numbers)
                raise
            except ReplyError as error:
                raise _refused_login(node, db, error) from error

        async def pause(failure: LinkError) -> None:
            nonlocal pause_s
            if trio.current_time() > deadline:
                raise UnreachableError(str(failure))
            await trio.sleep(pause_s)
            pause_s = min(2 * pause_s, PAUSE_MAX_S)
            await self._look()

        policy = RetryPolicy(pause, PASSING_ERRORS, self._follow)
        replies = await route(len(commands), lambda at: self._owners[slots[at]], exchange, policy)
        return [RoutedReply(reply, number in again) for number, reply in enumerate(replies)]

    def _follow(self, node: Address, reply: Reply) -> Redirect | None:
        redirect = parse_redirect(node, reply)
        if redirect and not redirect.is_ask:
            self._owners[redirect.slot], self._labels = redirect.target, None
        return redirect

    async def _look(self) -> None:
        try:
            with trio.move_on_after(self._patience_s):
                self._learn(await gather(self.fleet, self._seeds))
        except UnreachableError:
            return  # no node answers now; `send` reports that after `patience_s`

    def _learn(self, snapshot: ClusterSnapshot) -> None:
        self._labels = None
        for member in snapshot.primaries:
            if member.address is not None and member.healthy:
                for first, last in member.line.slots.ranges():
                    self._owners[first : last + 1] = [member.address] * (last + 1 - first)


def _refused_login(node: Address, db: int, error: ReplyError) -> CtlError:
    return refused(node, f"the password, or database {db}" if db else "the password", error)
