"""One client of a proxy port: its links, and those of its requests that take more than a link and a reply.

Such work runs in a task, which fills the request's place. The client's next request waits for that.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from operator import attrgetter
from typing import NamedTuple

from node.client.client import Client
from node.client.registry import Clients
from node.client.table import INTERNAL_ERROR
from node.config import table as directives
from node.config.config import Config
from node.proxy import commands
from node.proxy.commands import Plan, Work, serves
from node.proxy.courier import UNKNOWN, Courier, Parcel, Receipt
from node.proxy.gathering import Cluster, Gather, PartFailedError
from node.proxy.lineages import Lineages
from node.proxy.link import Forwarded
from node.proxy.order import Place
from node.proxy.pool import Links, Login, Pool, PoolLink
from node.proxy.pushes import Pushes
from node.proxy.refusals import outcome, refusal_in
from node.proxy.routing import Routing
from node.proxy.survey import ServerDeps
from node.proxy.waiting import PendingWrites
from node.registry.command import Command
from node.registry.spec import Route
from node.resp.encode import OK, command

LEAVING = "the node has left the proxy port"
_OVERTAKEN = b"-TRYAGAIN The request was not executed, and a later one for its key already has been\r\n"


class SessionDeps(NamedTuple):
    config: Config
    clients: Clients
    links: Links
    start: Callable[[Callable[[], Awaitable[None]]], None]  # a task
    listeners: set[Pushes]  # those that need links to all primaries, and so must `follow` the cluster
    lineages: Lineages


class Session(Routing):
    pool: Pool
    written: PendingWrites
    server: ServerDeps

    def __init__(self, client: Client, deps: SessionDeps) -> None:
        self._requests = deps.links.requests
        super().__init__(
            client, deps.clients, deps.links.topology, PendingWrites(deps.lineages), self._requests
        )
        self._deps = deps
        self._courier = Courier(deps.config, deps.links.topology, client)
        self._login: Login | None = None
        self._returned: list[Forwarded] = []
        self._watch = Receipt(b"")  # of the last WATCH at another node
        self.pushes = Pushes(client, deps, self._courier, self._pool)
        self._is_draining = False

    def choose_pool(self) -> None:
        if (link := self._watch.link) is not None and not self.client.watches_remotely:
            self._watch = Receipt(b"")  # DISCARD and UNWATCH are not forwarded
            link.close()
        login, self.is_stale = Login.of(self.client), self.client.watches_remotely
        if login == self._login:
            return
        if self._login is not None:
            self.pool.close()
            if self._login.tracking and login.tracking:
                self.pushes.empty_cache()
        self._login, self.pool = login, Pool(self._deps.links, login, self.pushes.listener, self.client)
        if not self.client.is_connected:
            self.pool.close()

    def _pool(self) -> Pool:
        if self.is_stale:
            self.choose_pool()
        return self.pool

    def drain(self) -> None:
        """Takes no more requests, and closes the connection after the replies to those under way."""
        self._is_draining = True
        self.client.close_after_reply()
        if self.client.blocks_remotely:
            self._courier.is_stopped = True
            for link in self._pool().links.values():
                link.hang_up()

    def close(self) -> None:
        self._courier.is_stopped = self._is_draining
        self.pushes.close()
        self.written.close()
        if self._login is not None:
            self.pool.close()
        self._returned.clear()

    def start(self, work: Work, place: Place) -> None:
        self._deps.start(partial(self._fill, place, work))

    async def _fill(self, place: Place, work: Work) -> None:
        reply = INTERNAL_ERROR
        with self._deps.clients.working_for([self.client]):
            reply = await work()
        if self._is_draining and reply.startswith((b"-CLUSTERDOWN", b"-UNCONFIRMED")):
            self.client.close(LEAVING)
        place.fill(reply)

    async def open_links(self, slots: set[int]) -> bytes:
        """Makes one attempt to reach their owners."""
        owners = {self._deps.links.topology.owner(slot) for slot in slots}
        await self._courier.try_all(self._pool(), list(filter(None, owners)), self._requests.greeting)
        self._deps.lineages.refresh()
        return b""

    # Requests for one slot that were not served at the first attempt

    async def _deliver(self, request: Forwarded) -> bytes:
        refusal = request.replies and refusal_in(outcome(request.replies), request.slot)
        parcel = Parcel(request.slot, request.request, request.is_write, request.reply_count)
        receipt = await self._courier.deliver(self._pool(), parcel, refusal or None)
        self._deps.lineages.refresh()  # a new link may lead to a new process
        if request.is_write and receipt.link is not None:
            self._note_write(request.slot, receipt.link)
        return self._unknown(request) if receipt.reply is UNKNOWN else receipt.reply

    def _note_write(self, slot: int, link: PoolLink) -> None:
        topology = self._deps.links.topology
        self.written.add(slot)
        if link.node != topology.owner(slot) and (importer := topology.member_at(link.node)) is not None:
            self.written.add_importer(slot, importer)

    def _unknown(self, request: Forwarded) -> bytes:
        """Job queues wait in blocking commands. They survive a lost connection, but not an error."""
        if request.blocks:
            self.client.close("the connection to another node was lost during a blocking command")
        return UNKNOWN

    def returned(self, request: Forwarded, is_last: bool) -> None:
        """Gets every request that comes back from its link, from the first that may not have been served."""
        self._returned.append(request)
        if is_last:
            requests, self._returned = sorted(self._returned, key=attrgetter("number")), []
            self._deps.start(partial(self._recover, requests))

    async def _recover(self, requests: list[Forwarded]) -> None:
        """Repeats requests one at a time, in their order."""
        replies = [_final_reply(request) for request in requests]
        for request, reply in zip(requests, _with_overtaken(requests, replies), strict=True):
            if reply is None:
                await self._fill(request, partial(self._deliver, request))
            else:
                request.fill(self._unknown(request) if reply is UNKNOWN else reply)

    # Other requests

    def serve(self, cmd: Command, argv: list[bytes]) -> Plan:
        """Plans a request that compiled code cannot route. Raises CommandError."""
        self.is_stale = True
        if cmd.route in (Route.ONE_NODE, Route.CLUSTER_ONLY):
            raise commands.refused(cmd)
        has_handler, keys = cmd.route in commands.WITH_HANDLER, _keys_of(cmd, argv)
        is_queued = self.client.in_transaction and cmd.is_queued and cmd.name not in commands.IN_TRANSACTION
        if is_queued and (has_handler or len(keys) < 2):
            raise commands.refused_in_transaction(cmd)
        if not has_handler:
            raise commands.across_slots(keys)
        return commands.HANDLERS[cmd.name](self, cmd, argv)

    @serves(
        b"SUBSCRIBE", b"PSUBSCRIBE", b"SSUBSCRIBE", b"UNSUBSCRIBE", b"PUNSUBSCRIBE", b"SUNSUBSCRIBE", b"RESET"
    )
    def _serve_subscription(self, cmd: Command, argv: list[bytes]) -> Plan:
        return self.pushes.change_subscriptions(cmd.name, argv[1:]), True

    @serves(b"CLIENT|TRACKING")
    def _serve_tracking(self, _cmd: Command, argv: list[bytes]) -> Plan:
        return self.pushes.change_tracking(argv), True

    @serves(b"WAIT", b"WAITAOF")
    def _serve_wait(self, cmd: Command, argv: list[bytes]) -> Plan:
        self.client.blocks_remotely = True
        patience_s = self._deps.config[directives.CLUSTER_PROXY_TIMEOUT] / 1000
        wait = partial(self.written.wait, patience_s, self.client.db.only_slot)
        return partial(self.gather, wait, cmd, argv), False

    async def gather(self, gather: Gather, cmd: Command, argv: list[bytes]) -> bytes:
        """Runs `gather` with this client's links."""
        pool = self._pool()
        try:
            return await gather(
                Cluster(self._courier, pool, self._deps.links.topology, self.client.reply, cmd.is_write), argv
            )
        except PartFailedError as failed:
            return failed.reply

    # WATCH at another node. If its link is lost or the slot moves, EXEC fails as if a key had changed.

    @serves(b"WATCH")
    def _serve_watch(self, _cmd: Command, argv: list[bytes]) -> Plan:
        return self._begin_watch(argv), False

    @serves(b"EXEC")
    def _serve_exec(self, _cmd: Command, _argv: list[bytes]) -> Plan:
        return (self._execute(), False) if self.client.in_transaction else (None, True)

    def _begin_watch(self, argv: list[bytes]) -> Work:
        slots = {self.client.db.key_slot(key) for key in argv[1:]}
        if self.is_watching and slots != {self.watched_slot}:
            raise commands.across_slots(argv[1:], self.watched_slot)
        if len(slots) > 1:
            raise commands.across_slots(argv[1:])
        return partial(self._watch_remotely, slots.pop(), command(argv))

    async def _watch_remotely(self, slot: int, request: bytes) -> bytes:
        pool, is_first = self._pool(), not self.client.watches_remotely
        receipt = await self._courier.deliver(pool, Parcel(slot, request))
        if receipt.reply == OK:
            if not is_first and receipt.link is not self._watch.link:
                for link in filter(None, (receipt.link, self._watch.link)):
                    link.close()
            self._watch, self.watched_slot, self.client.watches_remotely = receipt, slot, True
            self.is_stale = True
        return receipt.reply

    def _execute(self) -> Work:
        """For a transaction that spans slots, or whose keys are watched at another node."""
        client, requests = self.client, self.client.queued_requests()
        keys = [key for cmd, argv in requests for key in _keys_of(cmd, argv)]
        if not client.watches_remotely or not self.is_in_watched_slot:
            raise commands.across_slots(keys, self.watched_slot if self.is_watching else None)
        client.discard_transaction()
        return partial(self._execute_watched, [command(argv) for _, argv in requests])

    async def _execute_watched(self, queued: list[bytes]) -> bytes:
        _, link, asks = self._watch
        self._watch, aborted = Receipt(b""), self.client.reply.null_array
        if link is None or link.pool is not self._pool() or link.closing:
            return aborted
        if not asks and link.node != self._deps.links.topology.owner(self.watched_slot):
            link.close()  # a former owner may exit before it has refused the transaction
            return aborted
        self._note_write(self.watched_slot, link)
        requests = [*[self._requests.asking] * asks, self._requests.multi, *queued, self._requests.exec]
        replies = await link.call(b"".join(requests), len(requests))
        if replies is None:
            return UNKNOWN
        return aborted if refusal_in(outcome(replies), self.watched_slot) else outcome(replies)


def _keys_of(cmd: Command, argv: list[bytes]) -> list[bytes]:
    with suppress(ValueError):  # the handler reports a malformed request
        return [argv[position] for position, _ in cmd.keys_of(argv)]
    return []


def _final_reply(request: Forwarded) -> bytes | None:
    """None if the request has to be repeated."""
    if request.replies == []:
        return None
    if request.replies is None:
        return UNKNOWN if request.is_write else None
    reply = outcome(request.replies)
    return None if refusal_in(reply, request.slot) else reply


def _with_overtaken(requests: list[Forwarded], replies: list[bytes | None]) -> list[bytes | None]:
    """A request is not repeated after a later one for its key that has run, or may have, if either writes."""
    later: dict[int, dict[int, bool]] = {}  # by slot and key: whether one of them writes
    final = list(replies)
    for at in reversed(range(len(requests))):
        request = requests[at]
        keys = later.setdefault(request.slot, {})
        if replies[at] is not None:
            keys[request.key] = keys.get(request.key, False) or request.is_write
            continue
        rivals = (
            [keys[key] for key in (request.key, 0) if key in keys] if request.key else list(keys.values())
        )
        if rivals and (request.is_write or any(rivals)):
            final[at] = _OVERTAKEN
    return final
