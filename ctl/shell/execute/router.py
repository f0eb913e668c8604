"""Sends commands to the node that serves their key, through redirections and failovers.

A command is sent again only if it is known not to have run, or if it only reads. That sets this policy apart
from that of `SlotRouter`, whose commands are all safe to repeat.
"""

from collections.abc import Callable, Container, Sequence
from functools import partial
from typing import NamedTuple

import trio

from ctl.core.execute.connect.fleet import concurrently
from ctl.core.execute.connect.redirects import Redirect, RetryPolicy, parse_redirect, route, send
from ctl.pin import Pin
from ctl.shell.execute.connections import (
    CONFINE,
    Connection,
    NoAnswerError,
    OtherServerError,
    Pool,
    Value,
    not_run,
    unconfirmed,
)
from ctl.shell.execute.proxy import ProxyPort, require_keys_together
from ctl.shell.execute.topology import Topology
from ctl.shell.plan.policies import (
    ACROSS_SLOTS,
    BY_SLOT_NUMBER,
    CHOOSE_NODE,
    DATABASE_WIDE,
    WRITING_SCRIPTS,
    is_keyless_script,
)
from ctl.shell.plan.table import Argv, Spec
from ctl.snapshot import Address
from gossip.slots import SLOT_COUNT, database_slot, slot_in
from node.resp.client import ConnectionLost, LinkError, ReplyError, TimedOut, TlsFailed

PAUSE_S = 0.1
NOTICE_AFTER_S = 1.0
_TRANSIENT = frozenset({"CLUSTERDOWN", "LOADING", "MASTERDOWN", "READONLY", "TRYAGAIN"})
_OVERTAKEN = "TRYAGAIN the cluster changed, and a later command on the key was sent; this one did not run"


class Request(NamedTuple):
    spec: Spec
    argv: Argv


class Retries:
    """Paces the attempts of one command."""

    def __init__(self, router: Router) -> None:
        self._router = router
        self._since: float | None = None
        self._has_notified = False

    async def pause(self, failure: LinkError) -> None:
        """Waits after a node has failed an attempt. Raises NoAnswerError if there is to be no other."""
        self._router.topology.suspect(Address.parse(failure.peer))
        if type(failure) is TlsFailed or not await self.wait(failure):
            raise not_run(failure)
        await self._router.topology.update()

    async def wait(self, reason: object) -> bool:
        """Returns whether to make another attempt."""
        router, is_first = self._router, self._since is None
        self._since = self._since or trio.current_time()
        waited_s = trio.current_time() - self._since
        if waited_s >= router.timeout_s or not (is_first or router.fails_over):
            return False
        if waited_s > NOTICE_AFTER_S and not self._has_notified:
            self._has_notified = True
            router.notify(f"{reason}; retrying for up to {router.timeout_s:g} s")
        await trio.sleep(0 if is_first else PAUSE_S)
        return True


class Router:
    """If `pinned` is set, every command goes to that node, and redirections are shown as errors."""

    def __init__(self, topology: Topology, timeout_s: float, notify: Callable[[str], None]) -> None:
        self.topology = topology
        self.timeout_s = timeout_s
        self.notify = notify
        self.pool = Pool(topology.credentials, self._check_silent)
        self.proxy = ProxyPort(topology, self.pool)
        self.pinned: Address | None = None
        self.written: dict[Address, Connection] = {}
        """The connections that have carried writes, for WAIT."""

    @property
    def is_sharded(self) -> bool:
        return self.topology.is_cluster and self.pinned is None

    @property
    def fails_over(self) -> bool:
        return self.topology.fails_over and self.pinned is None

    @property
    def confines_scripts(self) -> bool:
        """Whether a script could pass off one shard's keys as the cluster's."""
        return self.is_sharded and not self.topology.has_one_owner

    def prepare_for_scripts(self) -> None:
        """Has the nodes confine scripts as a proxy port does, or stop doing so."""
        if self.confines_scripts or CONFINE in self.pool.settings:
            self.pool.settings[CONFINE] = [b"SCRIPT", b"CONFINE", b"ON" if self.confines_scripts else b"OFF"]

    def require_confined(self, request: Request, connection: Connection, *, selects: bool = False) -> None:
        """Raises ReplyError for a script without keys, unless the node confines it or has all its database.

        `selects` is set if a SELECT is queued before it.
        """
        if not (connection.refuses_to_confine and self.confines_scripts and is_keyless_script(*request)):
            return
        if selects or self.pool.db not in self.topology.unsharded:
            raise ReplyError(
                f"ERR a script without keys would see only one shard, and {connection.node} refuses "
                f"SCRIPT CONFINE; {CHOOSE_NODE}"
            )

    def slot_of(self, request: Request) -> int | None:
        spec, argv = request
        if not self.is_sharded:
            return None
        db = self.pool.db
        is_unsharded = db in self.topology.unsharded and b"pubsub" not in spec.flags
        if (key := spec.first_key(argv)) is not None:
            return slot_in(db, key, has_unsharded=is_unsharded)
        if spec.name in BY_SLOT_NUMBER and len(argv) > 2 and argv[2].isdigit():
            return int(argv[2][:6]) % SLOT_COUNT
        if spec.name in DATABASE_WIDE and (is_unsharded or self.topology.is_one_shard):
            return database_slot(db)
        return None

    def node_for(self, slot: int | None) -> Address:
        return self.pinned or (None if slot is None else self.topology.owners[slot]) or self.topology.home

    def redirect_in(self, node: Address, reply: Value) -> Redirect | None:
        """The redirection to follow, if `reply` is one. Remembers a slot's new owner."""
        redirect = parse_redirect(node, reply) if self.is_sharded else None
        if redirect and not redirect.is_ask:
            self.topology.owners[redirect.slot] = redirect.target
            self.topology.is_stale |= bool(self.topology.nodes)  # slots rarely move alone
        return redirect

    def needs_proxy(self, name: str, reply: Value) -> bool:
        """Whether a node has refused the command `name` for its slots, where a proxy port would not."""
        is_spread = isinstance(reply, ReplyError) and reply.code == "CROSSSLOT"
        return is_spread and self.is_sharded and name in ACROSS_SLOTS

    def note_write(self, spec: Spec, connection: Connection) -> None:
        """Without a command table, any command may have written."""
        if b"write" in spec.flags or spec.name in WRITING_SCRIPTS or not self.topology.table.specs:
            self.written[connection.node] = connection

    async def require_written(self) -> None:
        """Raises ReplyError if WAIT cannot vouch for earlier writes, since it knows only its connection's."""
        for node, connection in list(self.written.items()):
            if not await connection.is_usable():
                del self.written[node]
                raise ReplyError(f"UNCONFIRMED the connection that carried writes to {node} was lost")

    async def call(self, request: Request) -> Value:
        try:
            return (await self.deliver(request))[0]
        except ReplyError as error:
            return error

    async def deliver(self, request: Request, *, by_proxy: bool = False) -> tuple[Value, Connection]:
        """Returns the reply and the connection that it came on. Raises ReplyError if there is no reply."""
        spec, argv = request
        used: list[Connection] = []

        async def exchange(node: Address, _numbers: list[int], asking: bool) -> list[Value]:
            used.append(connection := await (self.proxy.connect() if by_proxy else self.pool.get(node, argv)))
            self.require_confined(request, connection)
            try:
                replies = await send(connection.pipeline, [argv], asking=asking)
            except LinkError as error:
                if spec.name == "shutdown" and isinstance(error, ConnectionLost):
                    return [b"OK"]
                if _is_repeatable(spec):
                    raise
                self.topology.suspect(node)
                raise unconfirmed(error) from error
            if by_proxy:
                require_keys_together(replies[0])
            return replies

        policy = RetryPolicy(Retries(self).pause, self._transient(spec), self.redirect_in)
        try:
            [reply] = await route(1, lambda _: self.node_for(self.slot_of(request)), exchange, policy)
        except OtherServerError:
            self.notify("further commands go to the server that answers now")
            self.pool.pin = Pin()
            raise
        self.note_write(spec, used[-1])
        return reply, used[-1]

    async def pipeline(self, requests: Sequence[Request]) -> list[Value]:
        """Sends each node its share at once. In a cluster, each request must have exactly one key."""
        shares: dict[Address, list[int]] = {}
        for at, request in enumerate(requests):
            shares.setdefault(self.node_for(self.slot_of(request)), []).append(at)
        replies: dict[int, Value] = {}
        await concurrently(partial(self._send_share, *share, requests, replies) for share in shares.items())
        if len(replies) < len(requests):
            await self._send_rest(requests, replies)
        return [replies[at] for at in range(len(requests))]

    async def _send_share(
        self, node: Address, share: Sequence[int], requests: Sequence[Request], replies: dict[int, Value]
    ) -> None:
        """Fills in `replies`, except for the requests that may be sent again."""
        try:
            connection = await self.pool.get(node)
        except LinkError, ReplyError:
            return  # `_send_rest` waits for the node, or reports it
        answered = 0
        try:
            await connection.send([requests[at].argv for at in share])
            for at in share:
                reply, spec = await connection.reply(), requests[at].spec
                answered += 1
                is_refused = isinstance(reply, ReplyError) and reply.code in self._transient(spec)
                if not (self.redirect_in(node, reply) or is_refused):
                    replies[at] = reply
                    self.note_write(spec, connection)
        except LinkError as error:
            self.topology.suspect(node)
            in_doubt = [at for at in share[answered:] if not _is_repeatable(requests[at].spec)]
            replies.update(dict.fromkeys(in_doubt, unconfirmed(error)))

    async def _send_rest(self, requests: Sequence[Request], replies: dict[int, Value]) -> None:
        """Sends the unanswered requests one by one, unless that would reorder the commands on a key."""
        keys = [spec.first_key(argv) if self.is_sharded else None for spec, argv in requests]
        last_sent = {keys[at]: at for at in sorted(replies)}
        gave_up = False
        for at, request in enumerate(requests):
            if at in replies:
                continue
            if gave_up:
                replies[at] = not_run("an earlier command got no answer")
            elif at < last_sent.get(keys[at], 0):
                replies[at] = ReplyError(_OVERTAKEN)
            else:
                replies[at] = await self.call(request)
                gave_up = isinstance(replies[at], NoAnswerError)

    def _transient(self, spec: Spec) -> Container[str]:
        """A script can return any error after it has written, so its errors are final."""
        return _TRANSIENT if self.fails_over and spec.name not in WRITING_SCRIPTS else ()

    async def _check_silent(self, node: Address) -> None:
        """A command may block for any time, so only the other nodes can tell that this one hangs."""
        if self.fails_over:
            self.topology.ask_last(node)
            await self.topology.update()
            if self.topology.has_failed(node):
                raise TimedOut(str(node), "has failed")


def _is_repeatable(spec: Spec) -> bool:
    """A repeated `XREAD BLOCK … $` would skip entries."""
    is_read = b"readonly" in spec.flags and b"blocking" not in spec.flags
    return is_read or spec.name in ("auth", "hello", "multi", "ping", "select", "watch")
