"""DEBUG: aids for testing a server. enable-debug-command controls who may use it.

This file has the command itself and the subcommands that inspect the server, stall it or reload its data.
"""

import time
from typing import NoReturn

from node.base import crash
from node.base.clock import Clock
from node.base.errors import NO_MEMORY_FOR_COMMAND, CommandError
from node.base.faults import Faults
from node.client.client import Client
from node.client.locality import may_use
from node.commands.cluster_access import ClusterAccess
from node.commands.debug_faults import FAULT_SUBCOMMANDS
from node.commands.debug_suites import SUITE_SUBCOMMANDS
from node.commands.debug_table import DebugDeps, Subcommands, unknown_form
from node.config.config import Config
from node.config.table import ENABLE_DEBUG_COMMAND
from node.dataset.database import Policy
from node.dataset.digest import dataset_digest
from node.dataset.value_digest import ABSENT, value_digest
from node.dataset.value_types import encoding, type_name
from node.engine.keyspace.use_clock import TIMES
from node.formats.rdb.value import dump_payload
from node.housekeeping.cron import Cron
from node.memory.compression import Compression
from node.memory.defrag import Defrag
from node.observe.log import Log
from node.persistence.aof.errors import AofError
from node.persistence.aof.service import Aof
from node.persistence.rdb_loader import LoadError
from node.persistence.reload import SnapshotReloader
from node.persistence.saving import SaveError, SnapshotSaver
from node.registry.args import NO_SUCH_KEY, SYNTAX, finite_float, within
from node.registry.spec import ADMIN, LOADING, NOSCRIPT, STALE, Route, command
from node.resp.encode import OK, array, error, simple
from node.scripting.service import Scripting

_DENIED = (
    b'ERR DEBUG command not allowed. If the enable-debug-command option is set to "local", you can run it '
    b"from a local connection, otherwise you need to set this option in the configuration file, and then "
    b"restart the server."
)
_RELOAD_OPTIONS = (b"MERGE", b"NOFLUSH", b"NOSAVE")
_DUMP_FRAME_BYTES = 11  # type, version and checksum of a DUMP payload
_COPIES_FOR_DUMP = 4  # the lookup, a buffer that doubles, and the payload
_LRU_CLOCK_RANGE = 1 << 24  # of INFO's lru_clock
_OFFSET_MS_MAX = 100 * 365 * 86_400_000  # Unix time in nanoseconds has to fit in 64 bits
_BAD_OFFSET = b"ERR the clock can be ahead by 0 to %d milliseconds" % _OFFSET_MS_MAX

SUBCOMMANDS = Subcommands(FAULT_SUBCOMMANDS, SUITE_SUBCOMMANDS)


@command(
    b"DEBUG", arity=-2, group="server", since="1.0.0", flags=ADMIN | NOSCRIPT | LOADING | STALE,
    complexity="Depends on the subcommand",
    needs=(
        Config, Policy, Log, SnapshotSaver, SnapshotReloader, Aof, Faults, Scripting, Cron,
        ClusterAccess, Defrag, Compression, Clock,
    ), route=Route.ONE_NODE,
)  # fmt: skip
def debug(
    config: Config,
    policy: Policy,
    log: Log,
    saving: SnapshotSaver,
    reload: SnapshotReloader,
    aof: Aof,
    faults: Faults,
    scripting: Scripting,
    cron: Cron,
    cluster: ClusterAccess,
    defrag: Defrag,
    compression: Compression,
    clock: Clock,
    client: Client,
    argv: list[bytes],
) -> bytes:
    """Inspects the server, or makes it misbehave for tests."""
    if not may_use(config[ENABLE_DEBUG_COMMAND], client.address):
        raise CommandError(_DENIED)
    deps = DebugDeps(
        config=config,
        policy=policy,
        log=log,
        saving=saving,
        reload=reload,
        aof=aof,
        faults=faults,
        scripting=scripting,
        cron=cron,
        cluster=cluster,
        defrag=defrag,
        compression=compression,
        clock=clock,
    )
    return SUBCOMMANDS.run(deps, client, argv)


@SUBCOMMANDS.add(
    b"CLOCK-OFFSET",
    arity=3,
    help=(
        "CLOCK-OFFSET <milliseconds>",
        "    Run this far ahead of the system's clock, for expiry times, TIME and stream IDs. Timeouts are",
        "    not affected. 0 returns to the system's clock.",
    ),
)
def _clock_offset(deps: DebugDeps, _client: Client, argv: list[bytes]) -> bytes:
    deps.clock.set_offset(within(argv[2], 0, _OFFSET_MS_MAX, _BAD_OFFSET))
    return OK


@SUBCOMMANDS.add(
    b"DIGEST",
    arity=2,
    help=("DIGEST", "    Return a digest of all keys and values, for comparing two servers."),
)
def _digest(_deps: DebugDeps, client: Client, _argv: list[bytes]) -> bytes:
    return simple(dataset_digest(client.databases).hex().encode())


@SUBCOMMANDS.add(
    b"DIGEST-VALUE",
    arity=-2,
    help=(
        "DIGEST-VALUE [<key> ...]",
        "    Return a digest of each key's value, for comparing two servers.",
    ),
)
def _digest_value(_deps: DebugDeps, client: Client, argv: list[bytes]) -> bytes:
    return array([_digest_of(client, key) for key in argv[2:]])


def _digest_of(client: Client, key: bytes) -> bytes:
    if not client.db.can_copy(key, samples=0):
        raise CommandError(NO_MEMORY_FOR_COMMAND)
    value = client.peek(key)
    if value is None:
        return simple(ABSENT.hex().encode())
    return simple(value_digest(value, expires=client.db.expiry(key) is not None).hex().encode())


@SUBCOMMANDS.add(b"ERROR", arity=3, help=("ERROR <text>", "    Reply with this error."))
def _error(_deps: DebugDeps, _client: Client, argv: list[bytes]) -> bytes:
    return error(argv[2])


@SUBCOMMANDS.add(
    b"FORCE-COMPRESSION",
    arity=3,
    help=(
        "FORCE-COMPRESSION (0|1)",
        "    Compress every eligible string at once (1), with changing dictionaries.",
    ),
)
def _force_compression(deps: DebugDeps, _client: Client, argv: list[bytes]) -> bytes:
    if argv[2] not in (b"0", b"1"):
        raise CommandError(b"ERR DEBUG FORCE-COMPRESSION takes 0 or 1")
    deps.compression.force(is_on=argv[2] == b"1")
    return OK


@SUBCOMMANDS.add(
    b"FORCE-DEFRAG",
    arity=3,
    help=("FORCE-DEFRAG (0|1)", "    Make defragmentation move all data all the time (1), needed or not."),
)
def _force_defrag(deps: DebugDeps, _client: Client, argv: list[bytes]) -> bytes:
    if argv[2] not in (b"0", b"1"):
        raise CommandError(b"ERR DEBUG FORCE-DEFRAG takes 0 or 1")
    deps.defrag.force(is_on=argv[2] == b"1")
    return OK


@SUBCOMMANDS.add(b"JMAP", arity=2, help=("JMAP", "    Do nothing."))
def _jmap(_deps: DebugDeps, _client: Client, _argv: list[bytes]) -> bytes:
    """Does nothing; the test suites of several servers call it."""
    return OK


@SUBCOMMANDS.add(
    b"LOADAOF",
    arity=2,
    help=("LOADAOF", "    Empty the server and load the data again from the append-only file."),
)
def _load_aof(deps: DebugDeps, _client: Client, _argv: list[bytes]) -> bytes:
    return _reload_aof(deps, expires=False)


@SUBCOMMANDS.add(
    b"LOADAOF-AT",
    arity=4,
    help=(
        "LOADAOF-AT <unix-time-milliseconds> (0|1)",
        "    Set the clock, and stop it for a LOADAOF. With 1, expiry times take effect as for a client.",
    ),
)
def _load_aof_at(deps: DebugDeps, _client: Client, argv: list[bytes]) -> bytes:
    """ctl replays the files that it imports this way."""
    at_ms, expires = within(argv[2], 0, 2 * _OFFSET_MS_MAX, SYNTAX), within(argv[3], 0, 1, SYNTAX)
    deps.clock.set_offset(at_ms - time.time_ns() // 1_000_000)
    deps.clock.is_stopped, deps.clock.now_ms = True, at_ms
    try:
        return _reload_aof(deps, expires=bool(expires))
    finally:
        deps.clock.is_stopped = False


def _reload_aof(deps: DebugDeps, *, expires: bool) -> bytes:
    try:
        deps.aof.reload(expires)
    except AofError as failed:
        raise CommandError(f"ERR {failed}".encode()) from None
    return OK


@SUBCOMMANDS.add(b"LOG", arity=3, help=("LOG <message>", "    Write a line to the log."))
def _log(deps: DebugDeps, _client: Client, argv: list[bytes]) -> bytes:
    deps.log.warning(f"DEBUG LOG: {argv[2].decode('utf-8', 'backslashreplace')}")
    return OK


@SUBCOMMANDS.add(b"OBJECT", arity=3, help=("OBJECT <key>", "    Describe how a value is stored."))
def _object(deps: DebugDeps, client: Client, argv: list[bytes]) -> bytes:
    """A value's address, its encoding, its size in a snapshot, and its last use if that is recorded."""
    if not client.db.can_copy(argv[2], samples=0, copies=_COPIES_FOR_DUMP):
        raise CommandError(NO_MEMORY_FOR_COMMAND)
    value = client.peek(argv[2])
    if value is None:
        raise CommandError(NO_SUCH_KEY)
    size = len(dump_payload(value)) - _DUMP_FRAME_BYTES
    text = f"Value at:{id(value):#x} refcount:1 encoding:{encoding(value).decode()} serializedlength:{size}"
    db, now_ms = client.db, deps.clock.now_ms
    if db.uses.observed == TIMES:
        idle_s = db.uses.idle_ms(db.lru_of(argv[2], db.key_slot(argv[2])), now_ms) // 1000
        text += f" lru:{(now_ms // 1000 - idle_s) % _LRU_CLOCK_RANGE} lru_seconds_idle:{idle_s}"
    return simple(f"{text} type:{type_name(value).decode()}".encode())


@SUBCOMMANDS.add(
    b"RELOAD",
    arity=-2,
    help=(
        "RELOAD [NOSAVE] [NOFLUSH] [MERGE]",
        "    Save the data set, empty the server and load the data again. NOSAVE and NOFLUSH skip the first",
        "    and second step. With MERGE, keys in the file replace existing keys.",
    ),
)
def _reload(deps: DebugDeps, client: Client, argv: list[bytes]) -> bytes:
    options = [arg.upper() for arg in argv[2:]]
    if any(option not in _RELOAD_OPTIONS for option in options):
        raise CommandError(b"ERR DEBUG RELOAD only supports the MERGE, NOFLUSH and NOSAVE options.")
    try:
        if b"NOSAVE" not in options:
            deps.saving.save_now()
        if b"NOFLUSH" not in options:
            deps.aof.restart_rewrite()
            for database in client.databases:
                database.clear()
        deps.reload.now(merge=b"MERGE" in options)
    except SaveError as failed:
        raise CommandError(f"ERR {failed}".encode()) from None
    except LoadError as failed:
        deps.log.warning(str(failed))
        raise CommandError(b"ERR Error trying to load the RDB dump, check server logs.") from None
    deps.log.notice("DB reloaded by DEBUG RELOAD")
    return OK


@SUBCOMMANDS.add(b"SEGFAULT", arity=2, help=("SEGFAULT", "    Crash the server with SIGSEGV."))
def _segfault(_deps: DebugDeps, _client: Client, _argv: list[bytes]) -> NoReturn:
    crash.segfault()


@SUBCOMMANDS.add(
    b"SET-ACTIVE-EXPIRE",
    arity=3,
    help=(
        "SET-ACTIVE-EXPIRE (0|1)",
        "    Expire keys in the background (1), or only when they are accessed (0).",
    ),
)
def _set_active_expire(deps: DebugDeps, _client: Client, argv: list[bytes]) -> bytes:
    if argv[2] not in (b"0", b"1"):
        raise CommandError(b"ERR DEBUG SET-ACTIVE-EXPIRE takes 0 or 1")
    deps.policy.active_expiry = argv[2] == b"1"
    return OK


@SUBCOMMANDS.add(
    b"SLEEP",
    arity=3,
    help=("SLEEP <seconds>", "    Block the server for the given number of seconds; fractions are allowed."),
)
def _sleep(_deps: DebugDeps, _client: Client, argv: list[bytes]) -> bytes:
    time.sleep(max(0.0, finite_float(argv[2])))
    return OK


@SUBCOMMANDS.add(
    b"SLOTMIGRATION",
    arity=4,
    help=(
        "SLOTMIGRATION (PREVENT-PAUSE|PREVENT-FAILOVER) (0|1)",
        "    Prevent atomic slot migrations from pausing writes, or from taking over the slots that",
        "    they were granted.",
    ),
)
def _slot_migration(deps: DebugDeps, _client: Client, argv: list[bytes]) -> bytes:
    switch, value = argv[2].upper(), argv[3]
    if value not in (b"0", b"1"):
        raise unknown_form(argv)
    if switch == b"PREVENT-PAUSE":
        deps.cluster.migrations.source.prevent_pause = value == b"1"
    elif switch == b"PREVENT-FAILOVER":
        deps.cluster.migrations.target.prevent_failover = value == b"1"
    else:
        raise CommandError(SYNTAX)
    return OK
