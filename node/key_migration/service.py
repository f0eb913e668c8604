"""MIGRATE: sends keys to another server, and deletes each one here once that server has confirmed it.

Redis blocks the whole server for this. Here only the calling client is blocked, its keys are in flight
(`node.key_migration.in_flight`), and a separate task talks to the target. Payloads are built in slices, and
batches of keys are pipelined: the next batch is sent while the replies to the last one arrive. Each key lands
only after its own reply. So if either side dies, a key is here, or there, or briefly on both, but never lost.

A connection that breaks before the first reply is replaced once, since the other side may have closed a
cached one. If the target then has a key already, that may be the first copy, so the reply is IOERR.
Keys that the target refuses stay here, and the first refusal becomes the reply.

A batch begins with the templates of its hashes (`node.key_migration.hints`).

When a slot leaves a durable shard, a `MoveGuard` sees to it that no copy of a key outlives a failure.

Source: https://redis.io/commands/migrate/; the texts of errors are those of Redis 7.2.
"""

from collections import deque
from collections.abc import Callable
from typing import NamedTuple, Protocol

import trio

from node.base.errors import NO_MEMORY_FOR_COMMAND, CommandError
from node.base.free_memory import can_allocate
from node.base.steps import Steps
from node.client.blocks import Block
from node.client.client import Client
from node.context import NodeContext
from node.dataset.changes import EventClass
from node.dataset.database import Database, Value
from node.engine.core.lazyfree import UNLINKED
from node.engine.hashes.object import Hash
from node.engine.streams.object import Stream
from node.formats.rdb.primitives import RdbDialect
from node.formats.stream_marks import TEMPLATE
from node.key_migration.in_flight import KeysInFlight
from node.key_migration.payloads import dump_slices
from node.key_migration.slicing import in_slices
from node.key_migration.targets import ReadFailed, Target, TargetPool, WriteFailed
from node.observe.python_heap import exempted
from node.resp.client import Reply, ReplyError, encode_command
from node.resp.encode import OK, error
from node.resp.stream import ConnectError

BATCH_KEYS = 256
BATCH_BYTES = 256 * 1024
BATCHES_UNANSWERED = 2
ATTEMPTS_AT_ONE_KEY = 8
BLOCKED_KIND = b"migrate"
NO_KEY = b"+NOKEY\r\n"
_FAR_MS = 2**62  # a later expiry time is sent as it is: added to the target's clock, its TTL could overflow
_CANNOT_CONNECT = b"IOERR error or timeout connecting to the client"
_CANNOT_WRITE = b"IOERR error or timeout writing to target instance"
_CANNOT_READ = b"IOERR error or timeout reading to target instance"
_REFUSED_CONNECTION = "connection refused"  # Redis sees it when it writes
_REFUSED = b"ERR Target instance replied with error: "
_RESTLESS = b"ERR A key kept changing while it was being sent, so it stays on this node"
_DELETED = b"ERR A key was deleted on this node while it was being sent, but the target keeps its copy"
_NOT_OURS = b"READONLY You can't write against a read only replica."
_UNCONFIRMED = b"TRYAGAIN The shard has not confirmed the move, so the keys stay on this node"
_NOT_HERE = b"ERR MIGRATE cannot wait for the target inside a transaction or a script"


class MigrateRequest(NamedTuple):
    """A parsed MIGRATE. `auth` is what follows AUTH: nothing, a password, or user and password."""

    host: str
    port: int
    database: int
    timeout_ms: int
    copy: bool
    replace: bool
    auth: tuple[bytes, ...]
    keys: list[bytes]


class Ticket(NamedTuple):
    """Lets the leader of `epoch` send the keys of `slot`, on a connection called `name`.

    `hello` is the name of that command, which `rename-command` may have changed.
    """

    slot: int
    epoch: int
    name: bytes
    hello: bytes


def naming(ticket: Ticket) -> list[bytes]:
    """The request that names a connection. Unlike CLIENT SETNAME, it needs no permission."""
    return [ticket.hello, b"2", b"SETNAME", ticket.name]


class MoveGuard(Protocol):
    """What MIGRATE asks of `node.slot_migration.key_moves` above it."""

    def ticket(self, slot: int) -> Ticket | None:
        """None unless the slot is leaving a shard with a record."""

    async def confirm(self, ticket: Ticket) -> bool:
        """Whether this node still leads, and all its changes so far are confirmed."""

    def doubt(self, ticket: Ticket, db: Database, keys: list[bytes]) -> None:
        """These keys have not left, but the target may have them or still get them."""

    def left(self, db: Database, keys: list[bytes]) -> None:
        """These keys have been deleted here. Call it before that is signalled."""


class _Batch(NamedTuple):
    """The keys that were sent together, and the hints that went before them."""

    keys: list[bytes]
    hints: set[bytes]


class _Job:
    """A MIGRATE in progress. `keys` are still in flight; `refusal` is the error to reply, if any."""

    __slots__ = ("answered", "db", "dialect", "keys", "order", "refusal", "restless", "sent", "ticket")

    def __init__(self, order: MigrateRequest, db: Database, keys: list[bytes], ticket: Ticket | None) -> None:
        self.order = order
        self.ticket = ticket
        self.db = db
        self.keys = dict.fromkeys(keys)  # in flight
        self.dialect = RdbDialect.REDIS  # the format that the target reads
        self.answered = False  # whether the target has replied about any key
        self.refusal: bytes | None = None
        self.restless: dict[bytes, None] = {}  # changed after they were sent
        self.sent: set[bytes] = set()  # unless the target has certainly not stored them

    @property
    def timeout_s(self) -> float:
        return self.order.timeout_ms / 1000


class KeyMigrator:
    """Runs MIGRATE. `in_cluster` sends keys as RESTORE-ASKING."""

    def __init__(
        self,
        context: NodeContext,
        *,
        flight: KeysInFlight,
        targets: TargetPool,
        apply_removed: Callable[[], None],
        is_replica: Callable[[], bool],
        in_cluster: bool,
        guard: MoveGuard | None,
    ) -> None:
        """`apply_removed` propagates and signals the keys that were deleted outside a command."""
        self._clock = context.clock
        self._clients = context.clients
        self._changes = context.changes
        self.flight = flight
        self.targets = targets
        self._apply_removed = apply_removed
        self._is_replica = is_replica
        self._guard = guard
        self._restore = b"RESTORE-ASKING" if in_cluster else b"RESTORE"
        self._nursery: trio.Nursery | None = None

    async def run(self) -> None:
        """The task; runs until cancelled."""
        async with trio.open_nursery() as self._nursery:
            while True:
                await self.targets.some_idle()
                await trio.sleep(1)
                await self.targets.drop_idle()

    def begin(self, client: Client, order: MigrateRequest, may_wait: bool) -> Block | bytes:
        """Starts a MIGRATE and returns its Block, or NOKEY if no key exists. Raises CommandError."""
        db = client.db
        if not all(db.can_copy(key) for key in order.keys):  # even a lookup copies a string
            raise CommandError(NO_MEMORY_FOR_COMMAND)
        here = [
            key
            for key in dict.fromkeys(order.keys)
            if db.read(key, db.key_slot(key), client.now_ms) is not None
        ]
        if not here:
            return NO_KEY
        if not may_wait:
            raise CommandError(_NOT_HERE)
        assert self._nursery is not None, "the task has not been started"
        self.flight.depart(db, here)
        block = Block(BLOCKED_KIND, None, lambda: b"", lambda: None, may_time_out=False)
        ticket = self._guard.ticket(db.key_slot(here[0])) if self._guard and not order.copy else None
        self._nursery.start_soon(self._move, _Job(order, db, here, ticket), client, block)
        return block

    async def _move(self, job: _Job, client: Client, block: Block) -> None:
        with self._clients.working_for([client]):
            try:
                reply = await self._attempts(job)
            finally:
                if self._guard and job.ticket and (doubtful := [key for key in job.keys if key in job.sent]):
                    self._guard.doubt(job.ticket, job.db, doubtful)
                for key in job.keys:
                    self.flight.land(job.db, key)
            if client.blocked is block:
                self._clients.unblock(client, reply)

    async def _attempts(self, job: _Job) -> bytes:
        """Sends all keys; returns the reply to the client."""
        order = job.order
        may_retry, may_have_copies = True, False
        while True:
            try:
                target = await self.targets.take((order.host, order.port), job.timeout_s)
            except ConnectError as failed:
                return error(_CANNOT_WRITE if failed.reason == _REFUSED_CONNECTION else _CANNOT_CONNECT)
            try:
                await self._send_all(job, target)
                self.targets.give_back(target)
                if may_have_copies and b"BUSYKEY" in (job.refusal or b""):
                    return error(_CANNOT_READ)
                return OK if job.refusal is None else error(job.refusal)
            except WriteFailed as failed:
                await self.targets.drop(target)
                has_begun = job.answered or job.refusal is not None or (job.ticket and job.sent)
                if may_retry and not failed.timed_out and not has_begun:
                    may_retry, may_have_copies = False, bool(job.sent)
                    continue
                text = _CANNOT_READ if isinstance(failed, ReadFailed) else _CANNOT_WRITE
                return error(job.refusal or text)
            except BaseException:
                await self.targets.drop(target)
                raise

    async def _send_all(self, job: _Job, target: Target) -> None:
        """Sends the job's keys to the target. Raises WriteFailed, ReadFailed."""
        if not await self._introduce(job, target):
            return
        replace = job.order.replace
        keys = deque(job.keys)
        for attempt in range(ATTEMPTS_AT_ONE_KEY):
            if self._guard and job.ticket and not await self._guard.confirm(job.ticket):
                job.refusal = job.refusal or _UNCONFIRMED
                return
            await self._learn(job, target)
            unanswered: deque[_Batch] = deque()
            while keys:
                batch, pieces = await self._batch(job, keys, replace, target.takes_hints)
                job.sent.update(batch.keys)
                await target.send(pieces, job.timeout_s)
                unanswered.append(batch)
                if len(unanswered) == BATCHES_UNANSWERED:
                    await self._answers(job, target, unanswered.popleft(), attempt > 0)
            while unanswered:
                await self._answers(job, target, unanswered.popleft(), attempt > 0)
            if not job.restless:
                return
            if self._is_replica():  # the new primary may have moved the keys, and clients changed them
                job.refusal = job.refusal or _NOT_OURS
                return
            keys, replace = deque(job.restless), True
            job.restless.clear()
        job.refusal = job.refusal or _RESTLESS

    async def _introduce(self, job: _Job, target: Target) -> bool:
        """Sends AUTH, SELECT and a name if needed; returns whether the target accepted them."""
        order = job.order
        requests: list[list[bytes]] = []
        if order.auth:
            requests.append([b"AUTH", *order.auth])
        if target.database != order.database:
            requests.append([b"SELECT", b"%d" % order.database])
        if job.ticket:
            requests.append(naming(job.ticket))
        if requests:
            await target.send([b"".join(map(encode_command, requests))], job.timeout_s)
            for _ in requests:
                self._reject(job, await target.reply(job.timeout_s))
        target.database = order.database if job.refusal is None else -1
        return job.refusal is None

    async def _learn(self, job: _Job, target: Target) -> None:
        """Asks which format the target reads, if the encoding of any of the values depends on that."""
        if any(self._is_peculiar(job.db, key) for key in job.keys):
            job.dialect = await target.dialect(job.timeout_s)

    def _is_peculiar(self, db: Database, key: bytes) -> bool:
        """Whether the key is a stream, or a hash with field expiries."""
        return key in db.field_expiries.at or isinstance(self._peek(db, key), Stream)

    def _peek(self, db: Database, key: bytes) -> Value | None:
        """Looks up a key. No command is running, so an expiry that this finds must be propagated here."""
        value = db.peek(key, db.key_slot(key), self._clock.update())
        if self._changes:
            self._apply_removed()
        return value

    def _reject(self, job: _Job, reply: Reply) -> bool:
        """Whether a reply is an error; the first one is kept for the client."""
        if not isinstance(reply, ReplyError):
            return False
        if job.refusal is None:
            job.refusal = _REFUSED + reply.text.encode("utf-8", "surrogateescape")
        return True

    # Sending

    async def _batch(
        self, job: _Job, keys: deque[bytes], replace: bool, with_hints: bool
    ) -> tuple[_Batch, list[bytes]]:
        """Takes a batch from `keys`. Returns the keys that still exist and their requests: a few hundred
        kilobytes, unless a single value is bigger.
        """
        batch = _Batch([], set())
        pieces: list[bytes] = []
        size = 0
        while keys and len(batch.keys) < BATCH_KEYS and size < BATCH_BYTES:
            key = keys.popleft()
            request = await self._request(job, key, replace, batch.hints if with_hints else None)
            if request:
                batch.keys.append(key)
                pieces += request
                size += sum(map(len, request))
        if batch.hints:
            pieces.insert(0, encode_command([b"_HINT", *batch.hints]))
        return batch, _joined(pieces)

    async def _request(self, job: _Job, key: bytes, replace: bool, hints: set[bytes] | None) -> list[bytes]:
        """The RESTORE request for a key, in pieces; empty if the key is gone, or there is no memory.

        Adds the key's template to `hints`.
        """
        db = job.db
        payload: list[bytes] | None = None
        while payload is None:
            self.flight.changed.discard((db.index, key))
            has_room = db.can_copy(key)
            value = self._peek(db, key) if has_room else None
            if isinstance(value, bytes):  # a copy of the string, and encoding takes two more
                has_room = len(exempted(value)) < BATCH_BYTES or can_allocate(2 * len(value))
            if not has_room:
                job.refusal = job.refusal or NO_MEMORY_FOR_COMMAND
            elif (
                value is None
                and key in job.sent
                and (db.index, key) in self.flight.written
                and not job.order.copy
            ):
                job.refusal = job.refusal or _DELETED  # a late deletion there could hit a newer value
            if value is None or not has_room:
                return []
            if hints is not None and isinstance(value, Hash) and (names := value.template()):
                hints.add(exempted(TEMPLATE + names))
            payload = await in_slices(self._payload(job, key, value))
        if (db.index, key) not in self.flight.changed:  # the payload has all writes so far
            self.flight.written.discard((db.index, key))
        options = b"$7\r\nREPLACE\r\n" if replace else b""
        ttl_ms = db.expiry(key) or 0
        is_absolute = ttl_ms > _FAR_MS
        if is_absolute:
            options += b"$6\r\nABSTTL\r\n"
        elif ttl_ms:
            ttl_ms = max(1, ttl_ms - self._clock.update())
        head = b"*%d\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n$%d\r\n%d\r\n$%d\r\n" % (
            4 + replace + is_absolute,
            len(self._restore),
            self._restore,
            len(key),
            key,
            len(b"%d" % ttl_ms),
            ttl_ms,
            sum(map(len, payload)),
        )
        return [head, *payload, b"\r\n" + options]

    def _payload(self, job: _Job, key: bytes, value: Value) -> Steps[list[bytes] | None]:
        """The value's payload, or None if the value changed while the payload was being built."""
        steps = dump_slices(value, job.dialect)
        while (job.db.index, key) not in self.flight.changed:  # a step may point into the value
            try:
                next(steps)
            except StopIteration as done:
                payload: list[bytes] = done.value
                return payload
            yield
        return None

    # Answers

    async def _answers(self, job: _Job, target: Target, batch: _Batch, is_repeat: bool) -> None:
        """Reads the replies to a batch; keys that have arrived are deleted here. Raises ReadFailed."""
        arrived: list[bytes] = []
        try:
            if batch.hints:
                await _read_hint_reply(job, target)
            for key in batch.keys:
                reply = await target.reply(job.timeout_s)
                job.answered = True
                if self._reject(job, reply):
                    target.database = -1
                    if not (is_repeat or _may_be_applied(reply)):
                        job.sent.remove(key)
                else:
                    arrived.append(key)
        finally:
            # Only now, since a key may also change while the replies after its own are awaited.
            job.restless.update((key, None) for key in arrived if (job.db.index, key) in self.flight.changed)
            if not job.order.copy:
                self._gone(job, [key for key in arrived if key not in job.restless])

    def _gone(self, job: _Job, keys: list[bytes]) -> None:
        """Deletes keys that have arrived, here and on our replicas, and lands them."""
        if not keys:
            return
        db, changes = job.db, self._changes
        if self._is_replica():  # demoted meanwhile: the keys belong to the new primary
            job.refusal = job.refusal or _NOT_OURS
            return
        if self._guard and self._guard.ticket(db.key_slot(keys[0])) != job.ticket:
            job.refusal = job.refusal or _UNCONFIRMED  # the guard may be deleting the target's copies
            return
        removed: list[bytes] = []
        for key in keys:
            if db.free(key, db.key_slot(key), UNLINKED):
                removed.append(key)
                changes.log.append((EventClass.GENERIC, b"del", key, db.index))
        if removed:
            if self._guard and job.ticket:
                self._guard.left(db, removed)
            changes.expired_logged += len(removed)
            changes.expired.append((db.index, [b"DEL", *removed]))
            self._apply_removed()
        for key in keys:
            del job.keys[key]
            self.flight.land(db, key)


async def _read_hint_reply(job: _Job, target: Target) -> None:
    reply = await target.reply(job.timeout_s)
    if isinstance(reply, ReplyError) and reply.code in ("ERR", "NOPERM"):
        target.takes_hints = False


def _may_be_applied(refusal: Reply) -> bool:
    return isinstance(refusal, ReplyError) and refusal.code == "UNCONFIRMED"


def _joined(pieces: list[bytes]) -> list[bytes]:
    """Joins small pieces; the large pieces of a big value stay separate."""
    joined: list[bytes] = []
    gathered: list[bytes] = []
    for piece in pieces:
        gathered.append(piece)
        if len(piece) >= BATCH_BYTES // 2:
            joined.append(exempted(b"".join(gathered)))
            gathered.clear()
    if gathered:
        joined.append(exempted(b"".join(gathered)))
    return joined
