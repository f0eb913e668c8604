"""One client of a proxy port: its links, and those of its requests that take more than a link and a reply.

Such work runs in a task, which fills the request's place. The client's next request waits for that.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import cached_property, partial
from operator import attrgetter

from node.base.eager import in_trio
from node.base.errors import CommandError
from node.client.table import INTERNAL_ERROR
from node.proxy.forwarding.link import Forwarded
from node.proxy.forwarding.reply_order import Place
from node.proxy.peers.login import Login
from node.proxy.peers.pool import LinkPool, PoolLink
from node.proxy.peers.refusals import Refusal, outcome, refusal_among
from node.proxy.peers.retries import UNKNOWN, SlotRequest
from node.proxy.sessions import errors, transactions
from node.proxy.sessions.base import BaseSession
from node.proxy.sessions.gathering import ClusterClient, Gather, PartFailedError
from node.proxy.sessions.pending_writes import PendingWrites
from node.proxy.sessions.redirection import Redirection
from node.proxy.sessions.relay import Relays
from node.proxy.sessions.scatter import Scatter
from node.proxy.sessions.tracking import Tracker
from node.registry.command import Command
from node.registry.spec import Flag, Route
from node.resp.encode import OK

Work = Callable[[], Awaitable[bytes]]
Plan = tuple[Work | None, bool]
"""The work that the reply waits for, and whether the command runs at this node first."""
Serve = Callable[["Session", Command, list[bytes]], Plan]

HANDLERS: dict[bytes, Serve] = {}  # filled by handlers.py
IN_TRANSACTION: set[bytes] = set()  # the commands whose handlers also get requests that are to be queued
SPLIT = (Route.SPLIT_VALUES, Route.SPLIT_COUNTS, Route.SPLIT_PAIRS)
_EAGER_BYTES_MAX = 1 << 16  # of unsent replies; beyond that, each is checked against the client's limits
LEAVING = "the node has left the proxy port"
_OVERTAKEN = b"-TRYAGAIN The request was not executed, and a later one for its key already has been\r\n"


class Session(BaseSession):
    written: PendingWrites
    place: Place  # of the latest work
    has_asked_for_slots = False  # as a cluster client does
    _is_draining = False

    def new_written(self) -> PendingWrites:
        written = PendingWrites(self.deps.lineages)
        if self.client.is_connected:
            self.closers.append(written.close)
        else:  # its transaction goes on
            written.close()
        return written

    def new_scatter(self) -> Scatter:
        scatter = Scatter(self)
        self.closers.append(scatter.close)
        return scatter

    @cached_property
    def relays(self) -> Relays:
        relays = Relays(self.client, self.deps)
        self.closers.append(relays.close)
        return relays

    @cached_property
    def _returned(self) -> list[Forwarded]:
        returned: list[Forwarded] = []
        self.closers.append(returned.clear)
        return returned

    def tracking_pool(self, login: Login) -> LinkPool:
        if self.tracker is not None:
            return self.tracker.another_pool(login)
        self.tracker = Tracker(self, login, self.choose_pool)
        return self.tracker.pool

    def _pool(self) -> LinkPool:
        if self.is_stale:
            self.choose_pool()
        return self.pool

    def drain(self) -> None:
        """Takes no more requests, and closes the connection after the replies to those under way."""
        if not self._is_draining:
            self._is_draining = True
            self.closers.append(self._stop_sending)
        self.client.close_after_reply()
        if self.client.blocks_remotely:
            self._stop_sending()
            for link in self._pool().links.values():
                link.hang_up()

    def _stop_sending(self) -> None:
        self.sender.is_stopped = True

    def start(self, work: Work, place: Place) -> None:
        self.place = place
        self.deps.tasks.run(self._fill(place, work), at_once=self.client.output_bytes() < _EAGER_BYTES_MAX)

    async def _fill(self, place: Place, work: Work) -> None:
        reply = INTERNAL_ERROR
        with self.deps.clients.working_for([self.client]):
            reply = await work()
        self._answer(place, reply)

    def _answer(self, place: Place, reply: bytes) -> None:
        if self._is_draining and reply.startswith((b"-CLUSTERDOWN", b"-UNCONFIRMED")):
            self.client.close(LEAVING)
        place.fill(reply)

    # Requests for one slot that were not served at the first attempt

    async def _repeat(self, request: Forwarded) -> bytes:
        refusal = request.replies and refusal_among(request.replies, request.slot)
        slot_request = SlotRequest(
            request.slot, request.take_request(), request.is_write, request.reply_count
        )
        reply = await self.deliver(slot_request, refusal or None)
        return self._unknown(request) if reply is UNKNOWN else reply

    async def deliver(self, slot_request: SlotRequest, refusal: Refusal | None = None) -> bytes:
        """Like `RetryingSender.deliver`, and records a write for WAIT."""
        receipt = await self.sender.deliver(self._pool(), slot_request, refusal)
        self.deps.lineages.refresh()  # a new link may lead to a new process
        if slot_request.is_write and receipt.link is not None:
            self.note_write(slot_request.slot, receipt.link)
        if receipt.link is not None:
            self.note_redirect(slot_request.slot, receipt.link)
        return receipt.reply

    def note_redirect(self, slot: int, link: PoolLink) -> None:
        """The link may lead to an importing node. Redis and Valkey tell nobody if the move is given up."""
        if self.watch is not None:
            self.watch.note_request(slot, link.node)
        if self.tracker and not link.is_native and link.node != self.deps.links.topology.owner(slot):
            self.tracker.forget_all()

    def note_write(self, slot: int, link: PoolLink) -> None:
        topology = self.deps.links.topology
        self.written.add(slot)
        if link.node != topology.owner(slot) and (importer := topology.member_at(link.node)) is not None:
            self.written.add_importer(slot, importer)

    def _unknown(self, request: Forwarded) -> bytes:
        """Handles a request whose outcome is unknown.

        Job queues wait in blocking commands. They survive a lost connection, but not an error.
        """
        if request.blocks:
            self.client.close("the connection to another node was lost during a blocking command")
        return UNKNOWN

    def returned(self, request: Forwarded, is_last: bool) -> None:
        """Gets every request that comes back from its link, from the first that may not have been served."""
        self._returned.append(request)
        if request.replies and not is_last and (reply := _final_reply(request)) is not None:
            request.fill(reply)  # in its place, it counts toward the client's limits
            request.replies[:] = [OK]
        if is_last:
            requests = sorted(self._returned, key=attrgetter("number"))
            self._returned.clear()
            self.deps.start(partial(self._recover, requests))

    async def _recover(self, requests: list[Forwarded]) -> None:
        """Repeats requests one at a time, in their order."""
        replies = [_final_reply(request) for request in requests]
        replies = _with_overtaken(requests, replies, is_one_shard=self.client.db.policy.is_one_shard)
        for request, reply in zip(requests, replies, strict=True):
            if reply is None:
                await self._fill(request, partial(self._repeat, request))
            else:
                request.fill(self._unknown(request) if reply is UNKNOWN else reply)

    # Other requests

    def serve(self, cmd: Command, argv: list[bytes]) -> Plan:
        """Plans a request that compiled code cannot route. Raises CommandError."""
        self.is_stale = True
        if cmd.route in (Route.ONE_NODE, Route.CLUSTER_ONLY):
            raise errors.refused(cmd)
        has_handler = cmd.route == Route.SESSION
        keys = [] if has_handler else _keys_of(cmd, argv)
        is_queued = self.client.in_transaction and cmd.is_queued and cmd.name not in IN_TRANSACTION
        if is_queued and (cmd.route >= Route.SESSION or len(keys) < 2):
            raise errors.refused_in_transaction(cmd)
        if not has_handler:
            raise errors.across_slots(keys, lacks_support=cmd.route in SPLIT)
        if self.server.runs.is_busy and not cmd.flags & Flag.ALLOW_BUSY:  # no task runs until the script ends
            raise CommandError(self.server.runs.busy_text())
        return HANDLERS[cmd.name](self, cmd, argv)

    def redirect(self, redirection: Redirection | None) -> None:
        self._end_redirection()
        self.redirection = redirection
        if redirection is not None and self._end_redirection not in self.closers:
            self.closers.append(self._end_redirection)

    def _end_redirection(self) -> None:
        if self.redirection is not None:
            self.redirection.close()

    async def apply_tracking(self) -> bytes:
        """Brings the links in line with a change of the client's tracking."""
        await in_trio()  # the command runs first
        if self.client.tracked is None or not self.client.tracked.redirect_id:
            self.redirect(None)
        self.choose_pool()
        if self.tracker is not None:
            await self.tracker.connect()
        return b""

    async def gather(self, gather: Gather, cmd: Command, argv: list[bytes]) -> bytes:
        """Runs `gather` with this client's links."""
        pool, topology, encoder = self._pool(), self.deps.links.topology, self.client.reply
        note = self.written.add_slotless if cmd.is_write else None
        cluster = ClusterClient(self.sender, pool, topology, encoder, cmd.is_write, self.spans_slots(), note)
        try:
            return await gather(cluster, argv)
        except PartFailedError as error:
            return error.reply

    # Requests that may involve several owners

    plan_watch = transactions.plan_watch
    plan_exec = transactions.plan_exec

    def end_last_rounds(self, place: Place, reply: bytes) -> None:
        """For a client that is closing."""
        self._answer(place, reply)
        if not self.client.is_connected:
            self.close_pools()


def _keys_of(cmd: Command, argv: list[bytes]) -> list[bytes]:
    with suppress(ValueError):  # the handler reports a malformed request
        return [argv[position] for position, _ in cmd.keys_of(argv)]
    return []


def _final_reply(request: Forwarded) -> bytes | None:
    """Returns the request's reply, or None if it has to be repeated."""
    if request.replies == []:
        return None
    if request.replies is None:
        return UNKNOWN if request.is_write else None
    return None if refusal_among(request.replies, request.slot) else outcome(request.replies)


def _with_overtaken(
    requests: list[Forwarded], replies: list[bytes | None], *, is_one_shard: bool
) -> list[bytes | None]:
    """Fills in an error for each request that a later one has overtaken.

    A request is not repeated after a later one for its key that has run, or may have, if either writes.
    """
    later: dict[int, dict[int, bool]] = {}  # by slot and key: whether one of them writes
    final = list(replies)
    for at in reversed(range(len(requests))):
        request = requests[at]
        keys = later.setdefault(0 if is_one_shard else request.slot, {})
        if replies[at] is not None:
            keys[request.key] = keys.get(request.key, False) or request.is_write
            continue
        rivals = (
            [keys[key] for key in (request.key, 0) if key in keys] if request.key else list(keys.values())
        )
        if rivals and (request.is_write or any(rivals)):
            final[at] = _OVERTAKEN
    return final
