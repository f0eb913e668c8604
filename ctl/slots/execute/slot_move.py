"""Moves slots with their keys from one primary to another, while clients keep working.

A few slots at a time (a group) go through four states, in the order that Redis's documentation demands:

    open     target: IMPORTING, then source: MIGRATING. From here on the source serves the keys that it
             still has, and redirects clients with ASK to the target for all others.
    carry    keys are listed, measured, and sent by MIGRATE in batches, until the source has none left. An
             open slot stays empty once it is empty: the source creates no new keys in it.
    close    NODE at the target first (it takes a new config epoch and broadcasts it). Then at the source,
             once the other primaries have heard, and at those that have not heard within a second. The
             opposite order could leave a slot that no node serves.
    agree    every node knows the new owner; see `agreed`.

Every step is idempotent and based on what the two nodes report, so moving an interrupted group again finishes
it: `KeyMover.move` is also how an open slot is completed. For a key that is on both sides, see `_collided`.

Groups make it fast. Moved singly, each slot costs about ten round trips and a write of the source's
nodes.conf; here the same command for all slots of a group goes in one pipeline. A redis-server blocks while
it migrates, so its keys are measured first and sent in batches of bounded size. A Shoal node sends big values
in slices, and MIGRATE blocks only its own connection, so its keys need no measuring and batches travel on
several connections at once.

Source: SETSLOT, MIGRATE, GETKEYSINSLOT; the cluster specification, "Live reconfiguration".
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import NamedTuple

import trio

from ctl.changes.execute.journal import lock
from ctl.changes.execute.journal.leftovers import Leftovers, SlotKey
from ctl.core.execute.connect.fleet import PASSING_ERRORS, Command, Credentials, Fleet, concurrently
from ctl.core.execute.connect.identity import IdentityError
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.keys.eviction_watch import EvictionWatch
from ctl.core.execute.read.databases import filled_databases, require_database, require_databases
from ctl.core.execute.read.gather import ask, gather_only, pause_after, refused
from ctl.core.execute.read.memory import memory_remedy
from ctl.core.plan.steps import first_unmet
from ctl.errors import CtlError, UnreachableError
from ctl.slots.execute.duplicate_keys import asking, compare, keys_on_both
from ctl.snapshot import Address, ClusterSnapshot, NodeView, parse_info
from ctl.text import name_of, slots_named
from gossip.slots import SlotSet
from node.resp.client import LinkError, Reply, ReplyError

GROUP_SLOTS = 128
LIST_KEYS = 200
BATCH_KEYS = 100
BATCH_BYTES = 512 * 1024
PIPELINE_KEYS = 1000
PIPELINE_BYTES = 4 * 1024 * 1024
LANES = 4
MIGRATE_TIMEOUT_MS = 60_000
CALL_TIMEOUT_S = 120.0
OVERDUE_S = 10.0
FRUITLESS_MAX = 8
RETRY_PAUSE_S = 0.05
AGREE_EVERY_S = 0.02
AGREE_TIMEOUT_S = 30.0
HEARD_TIMEOUT_S = 1.0
# A primary that gives away its last slot becomes a replica of the new owner, and learns the rest from it.
NO_PRIMARY = ("SETSLOT only with masters", "LOADING ")
SETSLOT_TRIES = 3
SETSLOT_LANES = 16
REPLICAS_TIMEOUT_MS = 2000
NO_ANSWER = "NOREPLICAS"


@dataclass(frozen=True, slots=True)
class MoveRoute:
    """The source and target of a move. `reach` is the target's address as the source knows it."""

    source_id: str
    source: Address
    target_id: str
    target: Address
    reach: Address


@dataclass(frozen=True, slots=True)
class MovedKeys:
    """A progress report: the keys and bytes that have just arrived, and the slots that have changed owner.

    `pause_ms` is how long clients had to wait during an atomic hand-over, if the node reports it.
    """

    slots: int = 0
    keys: int = 0
    size_bytes: int = 0
    pause_ms: float | None = None


class SizedKey(NamedTuple):
    db: int
    slot: int
    key: bytes
    size_bytes: int


@dataclass(slots=True)
class MigrateBatch:
    """Keys of one slot and database for one MIGRATE. If the keys were not measured, `size_bytes` is an
    estimate or 0.
    """

    db: int
    slot: int
    keys: list[bytes] = field(default_factory=list)
    size_bytes: int = 0

    @property
    def slot_keys(self) -> list[SlotKey]:
        return [SlotKey(self.db, self.slot, key) for key in self.keys]

    def takes(self, db: int, slot: int, size_bytes: int) -> bool:
        has_room = len(self.keys) < BATCH_KEYS and self.size_bytes + size_bytes <= BATCH_BYTES
        return has_room and (db, slot) == (self.db, self.slot)


type Listed = dict[tuple[int, int], list[bytes]]
"""Keys by database and slot."""


class KeysInDoubtError(CtlError):
    """The target has `keys` that clients may have deleted on the source."""

    def __init__(self, route: MoveRoute, keys: Sequence[SlotKey]) -> None:
        names = ", ".join(f"'{name_of(key.name)}'{of_database(key.db)}" for key in keys)
        super().__init__(
            f"a MIGRATE to {route.target} went unanswered, and may have brought back deleted keys: {names}",
            "They were kept, since they may also be current. Delete those that should not exist.",
        )
        self.keys = keys


class KeyConflictError(CtlError):
    """A key exists on both source and target for an unknown reason, with different values."""

    def __init__(self, route: MoveRoute, slot: int, key: bytes, db: int) -> None:
        super().__init__(
            f"key {key!r} of slot {slot}{of_database(db)} is on {route.source} and on {route.target}, "
            "with different values",
            "Neither was touched. `ctl cluster fix` shows both, and its --keep chooses one.",
        )
        self.slot = slot
        self.key = key


def of_database(db: int) -> str:
    """A suffix for a key or slot in a message; empty for database 0, the only one in most clusters."""
    return f" of database {db}" if db else ""


def route_between(snapshot: ClusterSnapshot, source_id: str, target_id: str) -> MoveRoute:
    """The route between two members. Raises UnreachableError if either does not answer."""
    source, target = snapshot.member(source_id), snapshot.member(target_id)
    for node_id, member in ((source_id, source), (target_id, target)):
        if member is None:
            raise UnreachableError(f"no node {node_id[:8]} in the cluster")
        if member.view is None:
            raise UnreachableError(f"{member.name} does not answer: {member.reason}")
    assert source is not None
    assert target is not None
    assert source.view is not None
    assert target.view is not None
    known = next((line.address for line in source.view.lines if line.node_id == target_id), None)
    if known is None:
        raise CtlError(f"{source.name} does not know {target.name}", "`ctl cluster check` says more.")
    return MoveRoute(source_id, source.view.address, target_id, target.view.address, known)


def groups(slots: Iterable[int], size: int = GROUP_SLOTS) -> Iterator[list[int]]:
    """Ascending groups of at most `size` slots."""
    ordered = sorted(slots)
    for start in range(0, len(ordered), size):
        yield ordered[start : start + size]


class KeyMover:
    """Moves groups of slots. One `KeyMover` may move along several routes at the same time.

    `primaries` are all primaries that must learn the new owner. `on_moved` receives progress reports.
    `check_lock` is called before every change and raises if ctl must stop (its lock is lost).
    Without a `watch`, targets may evict.
    """

    def __init__(
        self,
        fleet: Fleet,
        primaries: Sequence[Address],
        credentials: Credentials,
        on_moved: Callable[[MovedKeys], None] = lambda _: None,
        *,
        check_lock: Callable[[], None],
        watch: EvictionWatch | None = None,
        leftovers: Leftovers | None = None,
    ) -> None:
        self._fleet = fleet
        self._leftovers = leftovers or Leftovers()
        self._primaries = tuple(primaries)
        self._auth = auth_args(credentials)
        self._on_moved = on_moved
        self._check_lock = check_lock
        self._watch = watch
        self._closing = trio.Lock()
        self._measures: dict[Address, bool] = {}
        self._in_slices: set[Address] = set()  # sources that MIGRATE does not block
        self._propagates_setslot: set[Address] = set()  # nodes on which SETSLOT may wait for replicas
        self._waits_if_asked: set[Address] = set()  # those on which it does so only with a TIMEOUT

    async def move(self, route: MoveRoute, slots: Sequence[int], *, key_bytes: float = 0) -> None:
        """Moves `slots` (a few dozen) completely.

        `key_bytes` is the assumed size of keys that are not measured. Slots that the target already owns are
        only announced to the other nodes. Raises CtlError, KeyConflictError or UnreachableError; the slots in
        progress then stay open, and moving them again finishes them.
        """
        try:
            source, target = await self._acquainted(route)
            ours, done = self._sort(route, slots, source, target)
            if ours:
                await require_databases(self._fleet, route.source, route.target)
                self._leftovers.set_clean(set(ours).difference(source.myself.migrating), "")
                await self._open(route, ours)
                await self._carry(route, ours, key_bytes)
                await self._require_no_doubts(route, SlotSet(ours))
            await self._close(route, [*ours, *done])
        except LinkError as error:
            raise UnreachableError(
                str(error), "Run `ctl cluster resume` when the node or its replica answers."
            ) from error
        self._on_moved(MovedKeys(slots=len(slots)))

    def _sort(
        self, route: MoveRoute, slots: Sequence[int], source: NodeView, target: NodeView
    ) -> tuple[list[int], list[int]]:
        """The slots that the source still owns and those that the target already owns, by their own views."""
        if source.info.get("server_name") == "shoal":
            self._in_slices.add(route.source)
        for view in (source, target):
            if view.info.get("server_name") == "shoal":
                self._waits_if_asked.add(view.address)
            has_replicas = any(line.primary_id == view.myself.node_id for line in view.others)
            if has_replicas and view.info.get("server_name") in ("shoal", "valkey"):
                self._propagates_setslot.add(view.address)
        at_source, at_target = source.myself.slots, target.myself.slots
        done = [slot for slot in slots if slot in at_target]
        ours = [slot for slot in slots if slot in at_source and slot not in at_target]
        if strangers := SlotSet(slots) - SlotSet([*done, *ours]):
            raise CtlError(
                f"{slots_named(strangers, 'is')} owned neither by {route.source} nor by {route.target}",
                "The slot map has changed meanwhile. `ctl cluster status` shows it.",
            )
        return ours, done

    async def _acquainted(self, route: MoveRoute) -> tuple[NodeView, NodeView]:
        """The views of source and target, as soon as the target knows the source's config epoch.

        The target must take the slots under a greater epoch. With equal epochs, the collision might be
        resolved in favour of the source's older claim, and then neither node would think it owns the slots.
        """
        with trio.move_on_after(AGREE_TIMEOUT_S):
            async for _ in Polling():
                source = await ask(self._fleet, route.source, "server")
                target = await ask(self._fleet, route.target, "server")
                epochs = (line.config_epoch for line in target.lines if line.node_id == route.source_id)
                if source.myself.config_epoch in epochs:
                    return source, target
        raise CtlError(
            f"{route.target} has not yet seen epoch {source.myself.config_epoch} of {route.source}",
            "`ctl cluster check` says what the nodes disagree on.",
        )

    async def _open(self, route: MoveRoute, slots: Sequence[int]) -> None:
        await self._setslot(route.target, [(slot, "IMPORTING", route.source_id) for slot in slots])
        await self._setslot(route.source, [(slot, "MIGRATING", route.target_id) for slot in slots])

    async def _carry(self, route: MoveRoute, slots: Sequence[int], key_bytes: float) -> None:
        """Migrates keys until the source has none in `slots`."""
        fruitless, is_first = 0, True
        while listed := await self._listed(route.source, slots):
            slots = sorted({slot for _, slot in listed})
            for db in {db for db, _ in listed}:  # a client may have started to use another database
                await require_database(self._fleet, route.source, route.target, db)
            if is_first:
                await self._find_clean(route, slots)
                is_first = False
            if fruitless:  # each MIGRATE may take its whole timeout, and puts its keys in doubt
                listed = {min(listed): listed[min(listed)][:1]}
            errors, moved = await self._send_listed(route, listed, key_bytes)
            fruitless = 0 if moved else fruitless + 1
            if errors and fruitless > FRUITLESS_MAX:
                raise refused(route.source, f"to migrate to {route.reach}", errors[0])
            if errors:
                await trio.sleep(RETRY_PAUSE_S * 2 ** min(fruitless, 6))

    async def _find_clean(self, route: MoveRoute, slots: Sequence[int]) -> None:
        replication_id = await self._replication_id(route.source)
        clean = {slot for slot in slots if self._leftovers.clean.get(slot) != replication_id}
        for slot in {slot for _, slot in await self._listed(route.target, slots)} & clean:
            if await keys_on_both(self._fleet, route.source, route.target, slot):
                clean.remove(slot)
        self._leftovers.set_clean(clean, replication_id)

    async def _replication_id(self, node: Address) -> str:
        [info] = await self._fleet.pipeline(node, [("INFO", "replication")])
        return parse_info(info.decode() if isinstance(info, bytes) else "").get("master_replid", "")

    async def _require_no_doubts(self, route: MoveRoute, slots: SlotSet) -> None:
        """Raises KeysInDoubtError. Call it once the source has no keys in `slots`."""
        keys = sorted(key for key in self._leftovers.in_doubt if key.slot in slots and key.name != lock.KEY)
        for db in {key.db for key in keys}:
            some = [key for key in keys if key.db == db]
            kinds = await asking(self._fleet, route.target, [("TYPE", key.name) for key in some], db=db)
            self._leftovers.settle(key for key, kind in zip(some, kinds, strict=True) if kind == b"none")
        if found := [key for key in keys if key in self._leftovers.in_doubt]:
            raise KeysInDoubtError(route, found)

    async def _listed(self, node: Address, slots: Sequence[int]) -> Listed:
        """Some keys of each slot that has any, in each database.

        Even an empty source is asked: a durable one answers only once the keys' deletion is confirmed. For
        its last slots, it also waits until other shards have decided the transactions that it has run.
        """
        self._check_lock()
        listed: Listed = {}
        for db in await filled_databases(self._fleet, node) or [0]:
            commands = [("CLUSTER", "GETKEYSINSLOT", slot, LIST_KEYS) for slot in slots]
            replies = await self._fleet.pipeline(node, commands, timeout_s=CALL_TIMEOUT_S, db=db)
            for slot, reply in zip(slots, replies, strict=True):
                if isinstance(reply, ReplyError):
                    raise refused(node, f"CLUSTER GETKEYSINSLOT {slot}", reply)
                assert isinstance(reply, list), reply
                if keys := [key for key in reply if isinstance(key, bytes)]:
                    listed[db, slot] = keys
        return listed

    async def _send_listed(
        self, route: MoveRoute, listed: Listed, key_bytes: float
    ) -> tuple[list[ReplyError], int]:
        """Measures the keys if MIGRATE blocks their source, and sends them with `_send`."""
        sizes: dict[tuple[int, bytes], int] = {}
        for db in {db for db, _ in listed} if route.source not in self._in_slices else ():
            some = [key for (of, _), keys in listed.items() if of == db for key in keys]
            sizes |= {(db, key): size for key, size in (await self._sizes(route.source, some, db)).items()}
        taken_for = 0 if sizes else round(key_bytes)
        sized = [
            SizedKey(db, slot, key, sizes.get((db, key), taken_for))
            for (db, slot), keys in listed.items()
            for key in keys
        ]
        if self._watch:
            await self._watch.check(route.target, sum(each.size_bytes for each in sized))
        outcome = await self._send(route, _batches(sized, self._leftovers.in_doubt))
        if self._watch:
            await self._watch.check(route.target)
        return outcome

    async def _sizes(self, source: Address, keys: Sequence[bytes], db: int) -> dict[bytes, int]:
        """Sizes in bytes by key, from MEMORY USAGE; empty if the node lacks that command."""
        sizes: dict[bytes, int] = {}
        for start in range(0, len(keys), PIPELINE_KEYS):
            if not self._measures.get(source, True):
                return {}
            some = keys[start : start + PIPELINE_KEYS]
            replies = await self._fleet.pipeline(source, [("MEMORY", "USAGE", key) for key in some], db=db)
            if any(isinstance(reply, ReplyError) and reply.code == "ERR" for reply in replies):
                self._measures[source] = False
            sizes.update((key, reply) for key, reply in zip(some, replies, strict=True) if type(reply) is int)
        return sizes

    async def _send(self, route: MoveRoute, batches: Sequence[MigrateBatch]) -> tuple[list[ReplyError], int]:
        """Sends all batches; returns the transient errors and the number of keys moved."""
        errors: list[ReplyError] = []
        failures: list[CtlError | LinkError] = []
        count = 0

        async def one(lane: int, some: Sequence[MigrateBatch]) -> None:
            nonlocal count
            try:
                for pipeline in _pipelines(some):
                    failed, sent = await self._send_pipeline(route, pipeline, lane)
                    errors.extend(failed)
                    count += sent
                    if failures or errors:
                        return
            except (CtlError, LinkError) as error:
                failures.append(error)  # the other lanes finish their current pipelines

        lanes = LANES if route.source in self._in_slices else 1
        shares = [batches[lane::lanes] for lane in range(lanes)]
        await concurrently(partial(one, lane, share) for lane, share in enumerate(shares) if share)
        if failures:
            raise failures[0]
        return errors, count

    async def _send_pipeline(
        self, route: MoveRoute, pipeline: Sequence[MigrateBatch], lane: int
    ) -> tuple[list[ReplyError], int]:
        in_doubt = self._leftovers.in_doubt
        doubtful = [at for at, batch in enumerate(pipeline) if in_doubt and in_doubt >= {*batch.slot_keys}]
        replies = await self._exchange(route, pipeline, lane)
        busy = [at for at in doubtful if _is_busy(replies[at])]
        if busy and (replication_id := await self._replication_id(route.source)):
            clean = [at for at in busy if self._leftovers.clean.get(pipeline[at].slot) == replication_id]
            again = await self._exchange(route, [pipeline[at] for at in clean], lane, "REPLACE")
            for at, reply in zip(clean, again, strict=True):
                replies[at] = reply
        errors: list[ReplyError] = []
        count = 0
        for batch, reply in zip(pipeline, replies, strict=True):
            if _is_busy(reply):
                await self._collided(route, batch, lane)
            elif isinstance(reply, ReplyError):
                errors.append(await _passing(self._fleet, route, reply))
                continue
            count += len(batch.keys)
            self._on_moved(MovedKeys(keys=len(batch.keys), size_bytes=batch.size_bytes))
        return errors, count

    async def _exchange(
        self, route: MoveRoute, batches: Sequence[MigrateBatch], lane: int, *options: str
    ) -> list[Reply]:
        """Sends a MIGRATE for each batch, and records which keys are in doubt."""
        replies: list[Reply] = []
        waiting = trio.CancelScope()
        overdue: set[SlotKey] = set()  # in doubt for no other reason

        async def send() -> None:
            commands = [self._migrate(route, batch, *options) for batch in batches]
            replies[:] = await self._fleet.pipeline(
                route.source, commands, timeout_s=CALL_TIMEOUT_S, lane=lane, db=batches[0].db
            )
            waiting.cancel()

        async def doubt_if_overdue() -> None:  # a ctl that hangs may be killed before the reply
            with waiting:
                await trio.sleep(OVERDUE_S)
                overdue.update(
                    {key for batch in batches for key in batch.slot_keys} - self._leftovers.in_doubt
                )
                self._leftovers.doubt(overdue)

        if batches:
            self._check_lock()
            await concurrently([send, doubt_if_overdue])
        pairs = list(zip(batches, replies, strict=True))
        failed = (batch for batch, reply in pairs if isinstance(reply, ReplyError) and reply.code == "IOERR")
        self._leftovers.doubt(key for batch in failed for key in batch.slot_keys)
        if self._leftovers.in_doubt:
            self._leftovers.settle(key for batch, reply in pairs if reply == b"OK" for key in batch.slot_keys)
            busy = (key for batch, reply in pairs if _is_busy(reply) for key in batch.slot_keys)
            self._leftovers.settle(overdue.intersection(busy))
        return replies

    def _migrate(self, route: MoveRoute, batch: MigrateBatch, *options: str) -> Command:
        where = (route.reach.host, route.reach.port, "", batch.db, MIGRATE_TIMEOUT_MS)
        return ("MIGRATE", *where, *options, *self._auth, "KEYS", *batch.keys)

    async def _collided(self, route: MoveRoute, batch: MigrateBatch, lane: int) -> None:
        """Handles a batch of which the target has some keys that are not known to be `Leftovers`.

        An equal copy is replaced. A client may have written any other, so the operator has to decide.
        """
        nodes = {route.source_id: route.source, route.target_id: route.target}
        probes = [("TYPE", key) for key in batch.keys]
        kinds = await self._fleet.pipeline(route.source, probes, db=batch.db)
        for key, kind in zip(batch.keys, kinds, strict=True):
            if isinstance(kind, ReplyError) and kind.code == "ASK":  # MIGRATE has moved it
                continue
            found = await compare(self._fleet, batch.slot, key, nodes, db=batch.db)
            options = ["REPLACE"] if found.same else []
            [reply] = await self._exchange(route, [replace(batch, keys=[key])], lane, *options)
            if _is_busy(reply):
                self._leftovers.set_clean([batch.slot], "")
                raise KeyConflictError(route, batch.slot, key, batch.db)
            if isinstance(reply, ReplyError):
                await _passing(self._fleet, route, reply)  # the key will be listed again

    async def _close(self, route: MoveRoute, slots: Sequence[int]) -> None:
        """SETSLOT NODE on target, source, others. One route at a time, or two targets take the same epoch."""
        wanted: list[Command] = [(slot, "NODE", route.target_id) for slot in slots]
        async with self._closing:
            # The source is about to drop its claim, so the target's successor must know the new owner first.
            await self._setslot(route.target, wanted, kept=True)
            others = [node for node in self._primaries if node != route.target]
            deaf: set[Address] = set()
            await concurrently(
                partial(self._heard, node, route.target_id, SlotSet(slots), deaf) for node in others
            )
            # Nodes that have heard from the target need no SETSLOT, except for the source.
            await self._setslot(route.source, wanted, unless=NO_PRIMARY)
            await concurrently(
                partial(self._setslot, other, wanted, unless=NO_PRIMARY)
                for other in others
                if other != route.source and other in deaf
            )

    async def _heard(self, node: Address, target_id: str, slots: SlotSet, deaf: set[Address]) -> None:
        """Waits until `node` has heard from the target itself that the target owns `slots`. On a timeout,
        adds `node` to `deaf`.

        The target announces each slot of the group in a separate message. If Redis 7.0 gets SETSLOT first, it
        takes the earlier messages to mean that the target does not claim the later slots. It remembers that
        permanently, and so loses such a slot if it ever gets it back.
        """
        with trio.move_on_after(HEARD_TIMEOUT_S):
            try:
                async for _ in Polling(every_s=0.005):  # clients are redirected meanwhile
                    if not slots - (await ask(self._fleet, node, "server")).slots_of(target_id):
                        break
            except ReplyError as error:
                if error.code != "LOADING":  # an emptied primary is copying the target
                    raise
            except IdentityError as error:
                if not error.reason.startswith("LOADING"):
                    raise
            return
        deaf.add(node)

    async def _setslot(
        self, node: Address, wanted: Sequence[Command], *, unless: Sequence[str] = (), kept: bool = False
    ) -> None:
        """Sends CLUSTER SETSLOT. Raises CtlError for a refusal, unless its text contains one of `unless`.

        With `kept`, nodes that support it reply only once the change is on their replicas and on disk. Valkey
        always waits for replicas. A node refuses if a replica does not answer because it has died; on the
        retry, it no longer waits for that replica.
        """
        for left in reversed(range(SETSLOT_TRIES)):
            self._check_lock()
            try:
                failed = await self._setslot_all(node, wanted, unless, kept=kept)
            except IdentityError as unknown:  # on a new connection, the refusal comes before the command
                if any(text in unknown.reason for text in unless):
                    return
                raise
            if not failed:
                return
            args, error = failed[0]
            if error.code != NO_ANSWER or not left:
                raise refused(node, f"CLUSTER SETSLOT {args[0]!s} {args[1]!s}", error)

    async def _setslot_all(
        self, node: Address, wanted: Sequence[Command], unless: Sequence[str], *, kept: bool
    ) -> list[tuple[Command, ReplyError]]:
        """Returns the commands that failed. If each waits for replicas, several are sent concurrently."""
        failed: list[tuple[Command, ReplyError]] = []
        asks = kept and node in self._waits_if_asked
        until = ("TIMEOUT", REPLICAS_TIMEOUT_MS) if asks else ()

        async def some(lane: int, share: Sequence[Command]) -> None:
            commands = [("CLUSTER", "SETSLOT", *args, *until) for args in share]
            replies = await self._fleet.pipeline(node, commands, timeout_s=CALL_TIMEOUT_S, lane=lane)
            for args, reply in zip(share, replies, strict=True):
                if isinstance(reply, ReplyError) and not any(text in reply.text for text in unless):
                    failed.append((args, reply))

        waits = node in self._propagates_setslot and (asks or node not in self._waits_if_asked)
        lanes = SETSLOT_LANES if waits else 1
        shares = [wanted[lane::lanes] for lane in range(lanes)]
        await concurrently(partial(some, lane, share) for lane, share in enumerate(shares) if share)
        return failed


def _is_busy(reply: Reply) -> bool:
    return isinstance(reply, ReplyError) and "BUSYKEY" in reply.text


def _batches(keys: Iterable[SizedKey], in_doubt: set[SlotKey]) -> list[MigrateBatch]:
    """Groups keys for MIGRATE. A key in doubt goes alone, since the reply is OK if any key still exists."""
    batches: list[MigrateBatch] = []
    alone: list[MigrateBatch] = []
    for db, slot, key, size_bytes in keys:
        if (db, slot, key) in in_doubt:
            alone.append(MigrateBatch(db, slot, [key], size_bytes))
            continue
        if not batches or not batches[-1].takes(db, slot, size_bytes):
            batches.append(MigrateBatch(db, slot))
        batches[-1].keys.append(key)
        batches[-1].size_bytes += size_bytes
    return alone + batches


def _pipelines(batches: Sequence[MigrateBatch]) -> Iterator[list[MigrateBatch]]:
    """Groups batches into pipelines, each for one database; a batch that is large by itself goes alone."""
    pipeline: list[MigrateBatch] = []
    keys = size_bytes = 0
    for batch in batches:
        over = keys + len(batch.keys) > PIPELINE_KEYS or size_bytes + batch.size_bytes > PIPELINE_BYTES
        if pipeline and (over or batch.db != pipeline[0].db):
            yield pipeline
            pipeline, keys, size_bytes = [], 0, 0
        pipeline.append(batch)
        keys += len(batch.keys)
        size_bytes += batch.size_bytes
    if pipeline:
        yield pipeline


async def _passing(fleet: Fleet, route: MoveRoute, error: ReplyError) -> ReplyError:
    """Returns the error if it is transient. Raises CtlError for any other.

    MIGRATE wraps what the target answered: `ERR Target instance replied with error: LOADING …`.
    """
    inner = error.text.partition("replied with error: ")[2]
    if error.code in PASSING_ERRORS or inner.startswith(PASSING_ERRORS):
        return error
    raise await failed_migrate(fleet, route, error)


async def failed_migrate(fleet: Fleet, route: MoveRoute, error: ReplyError) -> CtlError:
    if "replied with error: OOM" in error.text:
        hint = await memory_remedy(fleet, route.target)
        return CtlError(f"{route.target} has no room for the keys of {route.source} (OOM)", hint)
    return refused(route.source, f"to migrate to {route.reach}", error)


def auth_args(credentials: Credentials) -> tuple[str, ...]:
    if credentials.password is None:
        return ()
    if credentials.user is None:
        return ("AUTH", credentials.password)
    return ("AUTH2", credentials.user, credentials.password)


async def agreed(
    fleet: Fleet,
    nodes: Sequence[Address],
    owners: dict[int, str],
    on_wait: Callable[[str], None] = lambda _: None,
    *,
    timeout_s: float | None = None,
) -> None:
    """Returns once all `nodes` report these owners, by slot, and have none of the slots open.

    The nodes must know the owners' config epochs as well. A node that has missed the latest epoch may take
    the same one when it next gets one of the slots, and lose the slot when the collision is resolved.
    Raises CtlError if they do not agree within `timeout_s` (by default `AGREE_TIMEOUT_S`).
    """
    timeout_s = AGREE_TIMEOUT_S if timeout_s is None else timeout_s
    wanted: dict[str, SlotSet] = {}
    for slot, owner in owners.items():
        wanted[owner] = wanted.get(owner, SlotSet()) | SlotSet([slot])
    missing: str | None = "not all nodes have answered"
    try:
        with trio.fail_after(timeout_s):
            while missing := unheard(snapshot := await gather_only(fleet, nodes, "server"), wanted):
                on_wait(missing)
                await pause_after(snapshot.views, AGREE_EVERY_S)
    except trio.TooSlowError:
        raise CtlError(
            f"after {timeout_s:g} s {missing}", "`ctl cluster check` says what the nodes disagree on."
        ) from None


def unheard(snapshot: ClusterSnapshot, owners: dict[str, SlotSet]) -> str | None:
    """A message about the first node that names another owner or has a slot open; None if all agree."""
    silent = [f"{where} does not answer: {why}" for where, why in snapshot.unreachable.items()]
    own_lines = (view.myself for view in snapshot.views)
    epochs = {line.node_id: line.config_epoch for line in own_lines if line.node_id in owners}
    return first_unmet([*silent, *(_unheard_by(view, owners, epochs) for view in snapshot.views)])


def _unheard_by(view: NodeView, owners: dict[str, SlotSet], epochs: dict[str, int]) -> str | None:
    for owner, epoch in epochs.items():
        if owner in view.by_id and view.by_id[owner].config_epoch != epoch:
            return f"{view.address} has not yet seen epoch {epoch} of {owner}"
    everything = SlotSet()
    for owner, slots in owners.items():
        everything |= slots
        if slots - view.slots_of(owner):
            return f"{view.address} does not know the new owner of {slots_named(slots)} yet"
    open_here = SlotSet([*view.myself.migrating, *view.myself.importing]) & everything
    return f"{view.address} still has {slots_named(open_here)} open" if open_here else None
