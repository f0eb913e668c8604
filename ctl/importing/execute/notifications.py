"""Follows a source that does not allow replication: SCAN copies its keys, and keyspace notifications name
those to copy again.

The subscription precedes the scan. A key is read after its notification, so its last write is always copied.
A PING on the subscription is answered after all earlier notifications, which shows when the cluster has
caught up. Notifications have no backlog: after a gap, a new sync scans again.

A flush sends no notification. So the source's history is checked after each read, before the result is used.
"""

import math
from collections import defaultdict
from collections.abc import Sequence

import trio

from ctl.backup.execute.restore.load import KeyLoader
from ctl.backup.execute.take import TransferMeter
from ctl.backup.plan.restore import CHOOSE_DATABASE
from ctl.changes.execute.journal.lock import is_ctl_key
from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.keys.replication_link import link_errors
from ctl.core.execute.read.gather import refused
from ctl.errors import CtlError
from ctl.importing.execute.follower import POLL_S, STALE_KEYS, FollowedShard, Follower
from ctl.importing.execute.run import copy_by_scan, dumped
from ctl.importing.execute.target import ResyncError, SourceLostDataError
from ctl.importing.plan import History, lost_data
from ctl.snapshot import Address
from node.formats.batches.keys import KeyBatch
from node.resp.client import Client, LinkError, Reply, ReplyError, encode_command

PATTERN = "__key*@*__:*"
DIRECTIVE = "notify-keyspace-events"
PING_EVERY_S = 1.0
_HOW = f"Set {DIRECTIVE} to EA there; on ElastiCache, in the parameter group."


async def check_notifications(fleet: Fleet, nodes: Sequence[Address]) -> list[str]:
    """Raises CtlError if a node would not notify us of all writes. Returns a warning if it does not say."""
    warnings = []
    for node in nodes:
        await (await _subscribe(fleet, node)).aclose()
        match await fleet.pipeline(node, [("CONFIG", "GET", DIRECTIVE)]):
            case [[_, bytes(flags)]]:
                if b"A" not in flags or not (b"E" in flags or b"K" in flags):
                    text = (
                        f"{node} does not send all keyspace notifications: {DIRECTIVE} is '{flags.decode()}'"
                    )
                    raise CtlError(text, _HOW)
            case _:
                warnings = [f"{node} does not say whether it sends keyspace notifications. {_HOW}"]
    return warnings


async def _subscribe(fleet: Fleet, node: Address) -> Client:
    client = await fleet.connect(node)
    try:
        await client.call("PSUBSCRIBE", PATTERN)
    except BaseException as error:
        await client.aclose()
        if isinstance(error, ReplyError):
            raise refused(node, "a subscription to keyspace notifications", error) from error
        raise
    return client


class NotifiedFollower(Follower):
    """Follows one shard by notifications.

    `_wanted`, `_answered` and `_settled` count PINGs: the cluster has all writes before the last of them.
    `last_written` is the latest selected key that a client has changed.
    """

    def __init__(self, shard: FollowedShard) -> None:
        super().__init__(shard)
        self.last_written: bytes | None = None
        self._lost_fields: bytes | None = None
        self._subscribed_at = self.node
        self._observed_at = -math.inf
        self._stale: dict[int, set[bytes]] = defaultdict(set)
        self._wanted = self._answered = self._settled = 0
        self._is_wanted = trio.Event()

    @property
    def behind(self) -> int:
        return sum(map(len, self._stale.values()))

    def observe(self, history: History, asked_at: float, /) -> bool:
        if self.node != self._subscribed_at or history.run_id != self.history.run_id:
            raise ResyncError(f"{self._subscribed_at} has restarted or failed over")
        if loss := lost_data([self.history], [history]):
            raise SourceLostDataError(loss)
        if asked_at >= self._observed_at:  # an overtaken look has lower counters, as after a reset
            if history.may_hide_flush(self.history):
                raise ResyncError(f"{self.node} has had a full sync, been a replica or reset its statistics")
            self.history, self._observed_at = history, trio.current_time()
        return True

    async def reach(self, _offset: int, /) -> None:
        self._wanted = goal = self._wanted + 1
        self._is_wanted.set()
        await Polling(every_s=POLL_S).until(lambda: self._settled >= goal)

    def mark_stale(self, db: int, key: bytes) -> None:
        if self._owned is not None and not self._owned.has(db, key):
            return
        databases = self._into.databases
        if databases.goal(db) is None and not databases.selection.databases:
            raise CtlError(
                f"the source received a write in database {db}, {databases.limit}", CHOOSE_DATABASE
            )
        if databases.goal(db) is not None and not is_ctl_key(key) and databases.selection.matches(key):
            self._stale[db].add(key)

    async def read(self, _meter: TransferMeter, /) -> None:
        with link_errors(self.node, ""):
            client = await _subscribe(self._fleet, self._subscribed_at)
        self.push_async_callback(client.aclose)
        self.is_ready.set()

        async def ping() -> None:
            while True:
                self._is_wanted = trio.Event()
                wanted = self._wanted
                await client.send([encode_command(["PING", wanted])], self._order.timeout_s)
                with trio.move_on_after(PING_EVERY_S):
                    await self._is_wanted.wait()

        async def receive() -> None:
            while True:
                self._take(await client.receive(self._order.timeout_s + PING_EVERY_S))

        try:
            await concurrently([ping, receive])
        except LinkError as error:
            raise ResyncError(f"notifications of {self.node} may be missing: {error.reason}") from error

    def _take(self, message: Reply) -> None:
        match message:
            case [b"pmessage", _, bytes(channel), bytes(text)]:
                kind, _, rest = channel.partition(b"@")
                db, _, name = rest.partition(b"__:")
                key, event = (name, text) if kind == b"__keyspace" else (text, name)
                if event != b"keymiss" and db.isdigit():
                    self.mark_stale(int(db), key)
                    self._note_writer(int(db), key, event)
            case [b"pong", bytes(number)]:
                self._answered = int(number)
            case ReplyError():
                raise refused(self.node, "PING", message)

    def _note_writer(self, db: int, key: bytes, event: bytes) -> None:
        """A hash whose last field expires also gets a `del`."""
        if event == b"hexpired":
            self._lost_fields = key
        elif event not in (b"expired", b"evicted") and (event, key) != (b"del", self._lost_fields):
            self._lost_fields = None
            if key in self._stale.get(db, ()):
                self.last_written = key

    async def load(self, loader: KeyLoader, meter: TransferMeter, /) -> None:
        into = self._into
        await copy_by_scan(
            self._fleet, self.node, loader, into.functions, self._order, into.databases, meter,
            shift=self._shift, owned=self._owned,
        )  # fmt: skip
        await self._source.require_unmoved(self.node)
        await self._check_history()

    async def _run_pass(self) -> None:
        goal, stale, self._stale = self._answered, self._stale, defaultdict(set)
        for db, names in stale.items():
            keys = list(names)
            for at in range(0, len(keys), STALE_KEYS):
                await self._refresh(db, keys[at : at + STALE_KEYS])
        self._settled = goal

    async def _refresh(self, db: int, keys: Sequence[bytes]) -> None:
        goal, absolute = self._into.databases.goal(db), await self._has_deadlines()
        assert goal is not None
        client = await self._fleet.client(self.node, db=db)
        names = KeyBatch(db, keys)
        batches = dumped(self.node, client, names, self._order, goal, self._shift, absolute=absolute)
        values = [each async for each in batches]
        await self._check_history()
        await self._require_no_rules(db, values)
        await self._store(goal, keys, values)

    async def _check_history(self) -> None:
        self.observe(await self._source.history_of(self.node), trio.current_time())
