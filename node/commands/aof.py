"""The append-only file: BGREWRITEAOF, and WAITAOF, which waits until writes are safe on disks."""

from node.base.errors import CommandError
from node.base.integers import INT64_MAX
from node.client.blocks import Block
from node.client.client import Client
from node.client.registry import Clients
from node.persistence.aof.errors import AofError
from node.persistence.aof.service import Aof
from node.registry.args import bounded, integer
from node.registry.spec import ADMIN, BLOCKING, NO_ASYNC_LOADING, NOSCRIPT, Route, command
from node.replication.service import Replication
from node.resp.encode import array, error, simple
from node.resp.encode import integer as number

_ON_REPLICA = (
    b"ERR WAITAOF cannot be used with replica instances. Please also note that writes to replicas are just "
    b"local and are not propagated."
)
_NO_AOF = b"ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled."


@command(
    b"BGREWRITEAOF", arity=1, group="server", since="1.0.0", flags=ADMIN | NOSCRIPT | NO_ASYNC_LOADING,
    needs=Aof, complexity="O(1)", route=Route.SESSION,
)  # fmt: skip
def bgrewriteaof(aof: Aof, _client: Client, _argv: list[bytes]) -> bytes:
    """Rewrites the append-only file in the background."""
    try:
        started = aof.request_rewrite()
    except AofError as failed:
        if aof.rewriting:
            raise CommandError(b"ERR " + str(failed).encode()) from failed
        raise CommandError(
            b"ERR Can't execute an AOF background rewriting. "
            b"Please check the server logs for more information."
        ) from failed
    return simple(b"Background append only file rewriting " + (b"started" if started else b"scheduled"))


@command(
    b"WAITAOF", arity=4, group="generic", since="7.2.0", flags=BLOCKING, categories=("connection",),
    needs=(Aof, Replication, Clients), complexity="O(1)",
    tips=("request_policy:all_shards", "response_policy:agg_min"), route=Route.SESSION,
)  # fmt: skip
def waitaof(
    aof: Aof, replication: Replication, clients: Clients, client: Client, argv: list[bytes]
) -> bytes | Block:
    """Waits until all writes so far are synced to disk, here and by a number of replicas."""
    range_error = b"ERR value is out of range, must be positive"
    local = bounded(argv[1], 0, 1, b"ERR value is out of range, value must between 0 and 1")
    count = bounded(argv[2], 0, INT64_MAX, range_error)
    timeout_ms = integer(argv[3], b"ERR timeout is not an integer or out of range")
    if timeout_ms < 0:
        raise CommandError(b"ERR timeout is negative")
    if timeout_ms > INT64_MAX - client.now_ms:
        raise CommandError(b"ERR timeout is out of range")
    if not replication.is_primary:
        raise CommandError(_ON_REPLICA)
    if local and not aof.is_on:
        raise CommandError(_NO_AOF)
    wait = _Wait(aof, replication=replication, clients=clients, client=client, local=local, count=count)
    if wait.is_over() or client.in_unit:
        return wait.reply()
    wait.begin()
    deadline_ms = client.now_ms + timeout_ms if timeout_ms else None
    return Block(b"waitaof", deadline_ms, wait.reply, wait.end)


class _Wait:
    """One client's WAITAOF, which waits for the writes made before it arrived."""

    def __init__(
        self, aof: Aof, *, replication: Replication, clients: Clients, client: Client, local: int, count: int
    ) -> None:
        self._aof = aof
        self._replicas = replication.primary.replicas
        self._clients = clients
        self._client = client
        self._fed = aof.writer.fed
        self._offset = replication.stream.data_offset
        self._local = local
        self._count = count

    def _have(self) -> tuple[int, int]:
        return int(self._aof.is_safe(self._fed)), self._replicas.count_synced(self._offset)

    def is_over(self) -> bool:
        local, count = self._have()
        return local >= self._local and count >= self._count

    def reply(self) -> bytes:
        local, count = self._have()
        return array([number(local), number(count)])

    def begin(self) -> None:
        self._aof.writer.on_synced.append(self._recheck)
        self._replicas.on_ack.append(self._recheck)
        if self._local:
            self._aof.writer.hurry()
        if self._count:
            self._replicas.ask(synced=True)

    def end(self) -> None:
        self._aof.writer.on_synced.remove(self._recheck)
        self._replicas.on_ack.remove(self._recheck)

    def _recheck(self) -> None:
        if self._local and not self._aof.is_on:
            self._clients.unblock(self._client, error(_NO_AOF))
        elif self.is_over():
            self._clients.unblock(self._client, self.reply())
