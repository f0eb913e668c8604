"""Commands of the group server that concern whole databases, the clock and the end of the process."""

from node.base.errors import CommandError
from node.base.remedies import NO_SWAPDB
from node.base.version import REDIS_VERSION, SHOAL_VERSION
from node.client.blocks import Block
from node.client.client import Client
from node.client.origin import author_of
from node.client.registry import Clients
from node.commands.lolwut_art import draw
from node.config.config import Config
from node.config.table import CLUSTER_ENABLED, LAZYFREE_LAZY_USER_FLUSH
from node.dataset.changes import EventClass
from node.dataset.database import Database
from node.dataset.lazyfree import LazyFree
from node.engine.core.lazyfree import drop_all
from node.engine.strings.compressed import forget_dictionary, swap_dictionaries
from node.housekeeping.shutdown import ShutdownManager, ShutdownOptions
from node.observe.audit import AuditLog
from node.persistence.saving import SnapshotSaver
from node.registry.args import SYNTAX, int32, integer
from node.registry.spec import (
    ADMIN,
    ALLOW_BUSY,
    FAST,
    LOADING,
    NO_MULTI,
    NOSCRIPT,
    READONLY,
    STALE,
    WRITE,
    Route,
    Trait,
    command,
)
from node.resp.encode import OK, error
from node.scripting.service import Scripting
from node.search.service import Search

_DESTRUCTIVE = ("keyspace", "dangerous")
_SHARDS = ("request_policy:all_shards", "response_policy:all_succeeded")
_SHUTDOWN_OPTIONS = frozenset((b"NOSAVE", b"SAVE", b"NOW", b"FORCE", b"SAFE", b"FAILOVER", b"ABORT"))
SHUTDOWN_FAILED = b"ERR Errors trying to SHUTDOWN. Check logs."


@command(
    b"FLUSHDB", arity=-1, group="server", since="1.0.0", flags=WRITE, categories=_DESTRUCTIVE, tips=_SHARDS,
    complexity="O(N), N: keys", needs=(LazyFree, Config, Search, AuditLog), route=Route.SESSION,
    traits=Trait.WHOLE_DATABASE,
)  # fmt: skip
def flushdb(
    lazyfree: LazyFree, config: Config, search: Search, audit: AuditLog, client: Client, argv: list[bytes]
) -> bytes:
    """Removes all keys from the selected database."""
    _flush(client, [client.db], argv, lazyfree, config, search)
    _audit_flush(audit, client, f"flushed database {client.db.index}")
    return OK


@command(
    b"FLUSHALL", arity=-1, group="server", since="1.0.0", flags=WRITE, categories=_DESTRUCTIVE, tips=_SHARDS,
    complexity="O(N), N: keys", needs=(LazyFree, Config, Search, SnapshotSaver, AuditLog),
    route=Route.SESSION, traits=Trait.ALL_DATABASES,
)  # fmt: skip
def flushall(
    lazyfree: LazyFree,
    config: Config,
    search: Search,
    saving: SnapshotSaver,
    audit: AuditLog,
    client: Client,
    argv: list[bytes],
) -> bytes:
    """Empties every database."""
    _flush(client, client.databases, argv, lazyfree, config, search)
    _audit_flush(audit, client, "flushed all databases")
    saving.flushed()
    return OK


def _audit_flush(audit: AuditLog, client: Client, text: str) -> None:
    if not (client.from_primary or client.is_loader):  # they repeat what has been recorded
        audit.record("flush", author_of(client), text)


def flushes_later(config: Config, args: list[bytes]) -> bool:
    """Whether to free values lazily. `args` are the command's last arguments: SYNC, ASYNC or nothing."""
    mode = args[0].upper() if args else b"ASYNC" if config[LAZYFREE_LAZY_USER_FLUSH] else b"SYNC"
    if len(args) > 1 or mode not in (b"SYNC", b"ASYNC"):
        raise CommandError(SYNTAX)
    return mode == b"ASYNC"


def _flush(
    client: Client,
    databases: list[Database],
    argv: list[bytes],
    lazyfree: LazyFree,
    config: Config,
    search: Search,
) -> None:
    """Empties databases. The flush is propagated even if they were already empty."""
    later = flushes_later(config, argv[1:])
    for expect in client.changes.on_flush:
        expect()
    if databases[0].index == 0:
        search.flushed(client)
    for database in databases:
        forget_dictionary(database.index)
        if database.count:  # most of 16 databases have never held a key
            held = database.clear()
            if later:
                lazyfree.take(held)
            else:
                drop_all(held)
        client.changes.log.append((EventClass.DATABASE, b"flushdb", b"", database.index))


@command(
    b"SWAPDB", arity=3, group="server", since="4.0.0", flags=WRITE | FAST, categories=_DESTRUCTIVE,
    complexity="O(N), N: clients that watch keys or are blocked on them",
    needs=Config, route=Route.ONE_NODE, database_args=(1, 2),
)  # fmt: skip
def swapdb(config: Config, client: Client, argv: list[bytes]) -> bytes:
    """Exchanges the contents of two databases."""
    if config[CLUSTER_ENABLED]:
        raise CommandError(NO_SWAPDB)
    first = int32(argv[1], b"ERR invalid first DB index")
    second = int32(argv[2], b"ERR invalid second DB index")
    if not all(0 <= index < len(client.databases) for index in (first, second)):
        raise CommandError(b"ERR DB index is out of range")
    if first == second:
        client.changes.log.append(
            (EventClass.GENERIC, b"", b"", first)
        )  # it is propagated, and touches nothing
        return OK
    client.databases[first].swap_contents(client.databases[second])
    swap_dictionaries(first, second)
    for index in (first, second):
        client.changes.log.append((EventClass.DATABASE, b"swapdb", b"", index))
    return OK


@command(b"LOLWUT", arity=-1, group="server", since="5.0.0", flags=READONLY | FAST, route=Route.ANYWHERE)
def lolwut(client: Client, argv: list[bytes]) -> bytes:
    """Draws a different shoal each time, and shows the version."""
    args = argv[1:]
    if len(args) >= 2 and args[0].upper() == b"VERSION":
        integer(args[1])  # selects the artwork in Redis; we have only one
        args = args[2:]
    sizes = [integer(arg) for arg in args[:2]]
    drawing = draw(client.now_ms, *sizes)
    return client.reply.verbatim(
        f"{drawing}\nShoal ver. {SHOAL_VERSION}, Redis ver. {REDIS_VERSION}\n".encode()
    )


@command(
    b"SHUTDOWN", arity=-1, group="server", since="1.0.0", needs=(ShutdownManager, Clients, Scripting, Config),
    flags=ADMIN | NOSCRIPT | LOADING | STALE | NO_MULTI | ALLOW_BUSY,
    complexity="O(N), N: keys that are saved", route=Route.ONE_NODE,
)  # fmt: skip
def shutdown(
    lifecycle: ShutdownManager,
    clients: Clients,
    scripting: Scripting,
    config: Config,
    client: Client,
    argv: list[bytes],
) -> bytes | Block:
    """Shuts the server down, or aborts a shutdown that is waiting for replicas."""
    args = {arg.upper() for arg in argv[1:]}
    if not args <= _SHUTDOWN_OPTIONS or args >= {b"SAVE", b"NOSAVE"}:
        raise CommandError(SYNTAX)
    if b"ABORT" in args:
        if len(args) > 1:
            raise CommandError(SYNTAX)
        if not lifecycle.abort():
            raise CommandError(b"ERR No shutdown in progress.")
        return OK
    if b"FAILOVER" in args and not config[CLUSTER_ENABLED]:
        raise CommandError(b"ERR SHUTDOWN FAILOVER is only supported in cluster mode.")
    save = True if b"SAVE" in args else False if b"NOSAVE" in args else None
    if scripting.runs.running is not None and save is not False:
        raise CommandError(scripting.runs.busy_text())  # half of what the script writes would be saved

    def answer() -> None:
        clients.unblock(client, error(SHUTDOWN_FAILED))

    def forget() -> None:
        if answer in lifecycle.on_failure:
            lifecycle.on_failure.remove(answer)

    options = ShutdownOptions(save, b"NOW" in args, b"FORCE" in args, b"SAFE" in args, b"FAILOVER" in args)
    lifecycle.request_shutdown("User requested shutdown...", options=options)
    lifecycle.on_failure.append(answer)
    return Block(b"shutdown", None, lambda: error(SHUTDOWN_FAILED), forget, may_time_out=False)
