"""One side of a comparison: a server or a cluster, read with ordinary commands while it serves clients."""

import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from ctl.backup.execute.filters import served
from ctl.backup.plan.backup import OwnedKeyFilter
from ctl.core.execute.connect.fleet import Command, Fleet, concurrently
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.connect.steady_time import steady_ms
from ctl.core.execute.connect.tls import UNVERIFIED
from ctl.core.execute.keys.batches import KeyCommands
from ctl.core.execute.keys.routes import RETRIED, SlotRouter
from ctl.core.execute.keys.scan import BatchScan, Cursor
from ctl.core.execute.read.gather import ask, gather, hint_for, past_proxy, refused, some_are_silent
from ctl.core.plan.evictions import evicts_for_replies
from ctl.errors import CtlError, UnreachableError
from ctl.snapshot import Address, ClusterSnapshot, parse_info, server_name
from ctl.sources.execute.clocks import AGREEING_MS
from ctl.sources.execute.hints import require_data_server
from ctl.sources.plan.origin import databases_to_scan
from ctl.text import slots_named
from gossip.slots import SlotSet
from node.formats.batches.keys import KeyBatch
from node.formats.batches.replies import Replies
from node.resp.client import LinkError, ReplyError, encode_command

SCAN_KEYS = 5000
RETRY_S = 0.1  # each retry asks all nodes

Info = Mapping[str, str]
OnKeys = Callable[[KeyBatch], Awaitable[None]]


class NodeLostError(UnreachableError):
    """A node does not answer, or cannot serve just now. In a cluster, another one may take over."""


class ServerReader:
    """A single server, or one node of a cluster by itself. All methods raise CtlError."""

    def __init__(self, fleet: Fleet, node: Address, timeout_s: float) -> None:
        self.nodes: tuple[Address, ...] = (node,)
        self.timeout_s = timeout_s
        self.is_shoal = self.evicts_for_replies = False
        self.has_expiretime = True
        self.fleet = fleet
        self._clock_offset_ms = 0
        self._database_count = 0
        self._prelude: list[Command] = []

    async def open(self) -> None:
        """Finds out what the servers support."""
        by_node = await self.infos()
        infos = list(by_node.values())
        self.is_shoal = all(server_name(info).lower().startswith("shoal") for info in infos)
        self.evicts_for_replies = any(evicts_for_replies(*each) for each in by_node.items())
        self.has_expiretime = all(int(info.get("redis_version", "7").split(".")[0]) >= 7 for info in infos)
        if server_us := max(int(info.get("server_time_usec", 0)) for info in infos):
            self._clock_offset_ms = server_us // 1000 - steady_ms()
        if await self.ask(self.nodes[0], [no_touch := ("CLIENT", "NO-TOUCH", "ON")]) == [b"OK"]:
            self._prelude.append(no_touch)
        if infos[0].get("cluster_enabled") == "1" and infos[0].get("role") == "slave":
            self._prelude.append(("READONLY",))

    def adopt_clock(self, other: ServerReader) -> None:
        """Also reads the keys that have expired only by this server's clock. It must be in import mode."""
        self._clock_offset_ms = other._clock_offset_ms
        self._prelude.append(("CLIENT", "IMPORT-SOURCE", "ON"))

    @property
    def is_behind_us(self) -> bool:
        return self.now_ms < time.time() * 1000 - AGREEING_MS

    @property
    def expiry_command(self) -> str:
        return "PEXPIRETIME" if self.has_expiretime else "PTTL"

    @property
    def now_ms(self) -> int:
        """The time by the servers' clock."""
        return steady_ms() + self._clock_offset_ms

    async def ask(self, node: Address, commands: Sequence[Command], db: int = 0) -> list[Any]:
        """One node's replies, including errors."""
        with _reading(node, db):
            client = await self.fleet.client(node, db=db)
            replies = await client.pipeline([*self._prelude, *commands], timeout_s=self.timeout_s)
        return replies[len(self._prelude) :]

    async def _exchange(
        self, node: Address, db: int, request: bytes | bytearray, count: int = 1, *, has_arrays: bool = False
    ) -> Replies:
        """Like `ask`, for `count` encoded commands."""
        request = b"".join([*map(encode_command, self._prelude), request])
        replies = Replies(len(self._prelude) + count, has_arrays)
        with _reading(node, db):
            client = await self.fleet.client(node, db=db)
            await client.exchange_into(request, replies, self.timeout_s)
        replies.drop(len(self._prelude))
        return replies

    async def call(self, node: Address, *command: bytes | str | int, db: int = 0) -> Any:
        [reply] = await self.ask(node, [command], db)
        if isinstance(reply, ReplyError):
            raise refusal(node, str(command[0]), reply)
        return reply

    async def on_each(self, read: Callable[[Address], Awaitable[Any]]) -> dict[Address, Any]:
        """Calls `read` for all nodes at once."""
        results = dict.fromkeys(self.nodes)

        async def one(node: Address) -> None:
            results[node] = await read(node)

        await concurrently(partial(one, node) for node in results)
        return results

    async def infos(self, *sections: str) -> dict[Address, Info]:
        return await self.on_each(partial(self._info, sections))

    async def _info(self, sections: Iterable[str], node: Address) -> Info:
        return parse_info((await self.call(node, "INFO", *sections)).decode(errors="replace"))

    async def has_database(self, db: int) -> bool:
        async def has(node: Address) -> bool:
            reply, _ = await self.ask(node, [("SELECT", db), ("SELECT", 0)])
            if isinstance(reply, ReplyError) and reply.code != "ERR":
                raise refusal(node, "SELECT", reply)
            return not isinstance(reply, ReplyError)

        if db >= self._database_count and (db == 0 or all((await self.on_each(has)).values())):
            self._database_count = db + 1
        return db < self._database_count

    async def send(self, db: int, keys: Sequence[bytes], commands: Sequence[Command]) -> list[Any]:
        """Sends each command to the node that has its key. Returns the replies, including errors."""
        assert len(keys) == len(commands)
        return await self.ask(self.nodes[0], commands, db)

    async def for_keys(self, keys: KeyBatch, commands: KeyCommands) -> Replies:
        """Like `send`, for a batch."""
        return await self._for_keys_at(commands, self.nodes[0], keys)

    async def _for_keys_at(self, commands: KeyCommands, node: Address, keys: KeyBatch) -> Replies:
        return await self._exchange(node, keys.db, commands.encode(keys), commands.width * len(keys))

    async def scan(self, wants: Callable[[int], bool], on_keys: OnKeys) -> None:
        """Calls `on_keys` at least once with every key that exists throughout in a wanted database."""
        [node] = self.nodes
        before = await self._info(["server"], node)
        await self._scan_node(node, wants, on_keys)
        if (await self._info(["server"], node)).get("run_id") != before.get("run_id"):
            raise NodeLostError(f"{node} has restarted, so the scan may have missed keys", "Try again.")

    async def _scan_node(self, node: Address, wants: Callable[[int], bool], on_keys: OnKeys) -> None:
        info = await self._info([], node)
        require_data_server(node, info)
        for db in filter(wants, databases_to_scan(info)):
            async for keys in BatchScan(partial(self._read_page, node, db), db, SCAN_KEYS):
                await on_keys(keys)

    async def _read_page(self, node: Address, db: int, request: bytes) -> Replies:
        page = await self._exchange(node, db, request, has_arrays=True)
        for error in page.errors().values():
            raise refusal(node, "SCAN", error)
        return page


class ClusterReader(ServerReader):
    """The primaries of a cluster, through failovers and slot migrations. `scan` covers at least `slots`."""

    def __init__(self, fleet: Fleet, snapshot: ClusterSnapshot, timeout_s: float) -> None:
        super().__init__(fleet, snapshot.views[0].address, timeout_s)
        self.slots = SlotSet.all()
        self._learn(snapshot)

    def _learn(self, snapshot: ClusterSnapshot) -> None:
        self.snapshot = snapshot
        self._routes = SlotRouter(self.fleet, snapshot, lambda: None, patience_s=self.timeout_s)
        owners = (member for member in snapshot.primaries if member.line.slots)
        self.nodes = tuple(member.address for member in owners if member.address) or self.nodes

    async def _refresh(self) -> None:
        self._learn(await gather(self.fleet, [view.address for view in self.snapshot.views]))

    async def on_each(self, read: Callable[[Address], Awaitable[Any]]) -> dict[Address, Any]:
        polling = Polling(self.timeout_s, every_s=RETRY_S)
        while True:
            try:
                return await super().on_each(read)
            except NodeLostError:
                if not await polling.pause():
                    raise
            await self._refresh()

    async def send(self, db: int, keys: Sequence[bytes], commands: Sequence[Command]) -> list[Any]:
        answers = await self._routes.send([self._routes.slot_of(db, key) for key in keys], commands, db=db)
        return [answer.reply for answer in answers]

    async def for_keys(self, keys: KeyBatch, commands: KeyCommands) -> Replies:
        async def ask_owner(node: Address, some: KeyBatch) -> Replies:
            replies = None
            with suppress(NodeLostError):
                replies = await self._for_keys_at(commands, node, some)
            if replies is None or any(error.code in RETRIED for error in replies.errors().values()):
                await self._refresh()
                return await self._routes.resend(some, commands, replies)
            return replies

        return await self._routes.scatter(keys, commands.width, ask_owner)

    async def scan(self, wants: Callable[[int], bool], on_keys: OnKeys) -> None:
        cursor, polling = Cursor(self.slots), Polling(self.timeout_s, every_s=RETRY_S)
        visited: set[str] = set()

        async def on_wanted(keys: KeyBatch) -> None:
            await on_keys(
                served(keys, OwnedKeyFilter(cursor.slots, has_unsharded=bool(self.snapshot.unsharded)))
            )

        while cursor.pending:
            await self._refresh()
            why = ""
            for node_id in cursor.holders(self.snapshot):
                if (member := self.snapshot.member(node_id)) is None or (node := member.address) is None:
                    continue
                try:
                    if cursor.enter(await ask(self.fleet, node, "server")):
                        await self._scan_node(node, wants, on_wanted if node_id in visited else on_keys)
                        visited.add(node_id)
                        cursor.leave(await ask(self.fleet, node, "server"))
                        polling = Polling(self.timeout_s, every_s=RETRY_S)
                except (NodeLostError, LinkError, ReplyError) as error:
                    cursor.abandon()
                    why = f" ({error})"
            if cursor.pending and not await polling.pause():
                raise CtlError(
                    f"{slots_named(cursor.pending, 'is')} not served in the cluster of {self.nodes[0]}{why}",
                    f"`ctl cluster check --addr {self.nodes[0]}` says more.",
                )


@contextmanager
def _reading(node: Address, db: int) -> Iterator[None]:
    try:
        yield
    except LinkError as error:
        raise NodeLostError(str(error), hint_for(error.reason)) from error
    except ReplyError as error:
        raise refused(node, f"database {db}" if db else "the password", error) from error


def errors_in(replies: list[Any]) -> list[ReplyError]:
    return [reply for reply in replies if type(reply) is ReplyError]


def refusal(node: Address, command: str, error: ReplyError) -> CtlError:
    if error.code in RETRIED:
        return NodeLostError(f"{node} cannot serve {command} just now: {error.text}", "Try again later.")
    return refused(node, command, error)


async def open_server(fleet: Fleet, node: Address, timeout_s: float) -> ServerReader:
    server = ServerReader(fleet, node, timeout_s)
    await server.open()
    return server


async def open_cluster(fleet: Fleet, seeds: Iterable[Address], timeout_s: float) -> ClusterReader:
    snapshot = await gather(fleet, seeds)
    # The reader would wait for these primaries, as for any that does not answer.
    untrusted = {m.address: m.reason for m in snapshot.slot_owners if m.address and UNVERIFIED in m.reason}
    if untrusted:
        raise some_are_silent(untrusted)
    cluster = ClusterReader(fleet, snapshot, timeout_s)
    await cluster.open()
    return cluster


async def open_source(fleet: Fleet, node: Address, timeout_s: float) -> ServerReader:
    """The server at `node`, or the cluster that it belongs to."""
    node = await past_proxy(fleet, node)
    info = (await ServerReader(fleet, node, timeout_s).infos())[node]
    require_data_server(node, info)
    if info.get("cluster_enabled") == "1":
        return await open_cluster(fleet, [node], timeout_s)
    return await open_server(fleet, node, timeout_s)
