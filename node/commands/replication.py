"""REPLICAOF, FAILOVER, ROLE, WAIT, and the commands between nodes: PSYNC, SYNC, REPLCONF."""

import re

from node.base.errors import CommandError
from node.base.integers import parse_integer
from node.client.client import Client
from node.commands.cluster_access import ClusterAccess
from node.config import table as directives
from node.config.config import Config
from node.registry.args import NOT_INTEGER, SYNTAX, bounded, integer
from node.registry.spec import (
    ADMIN,
    FAST,
    LOADING,
    NO_ASYNC_LOADING,
    NO_MULTI,
    NOSCRIPT,
    STALE,
    Route,
    Trait,
    command,
)
from node.replication.failover import FailoverOptions
from node.replication.grace import ANNOUNCED_MS_MAX
from node.replication.info import role_reply
from node.replication.service import Replication
from node.resp.encode import OK

_FOLLOW = ADMIN | NOSCRIPT | STALE | NO_ASYNC_LOADING
_SYNC = ADMIN | NOSCRIPT | NO_ASYNC_LOADING | NO_MULTI
_ADDRESS_BYTES_MAX = 255
_UNPRINTABLE = re.compile(rb"[\x00-\x20\x7f]")  # the address gets into INFO and the log
_LONG_MAX = 2**63 - 1


def _follow(replication: Replication, config: Config, client: Client, argv: list[bytes]) -> bytes:
    if config[directives.CLUSTER_ENABLED]:
        raise CommandError(
            b"ERR REPLICAOF not allowed in cluster mode. "
            b"Use CLUSTER REPLICATE, or 'ctl cluster import' to copy another server."
        )
    if replication.failover.active:
        raise CommandError(b"ERR REPLICAOF not allowed while failing over.")
    if (argv[1].lower(), argv[2].lower()) == (b"no", b"one"):
        config.store(directives.REPLICAOF, None)
        replication.stop_following(_client(client))
        return OK
    if client.is_replica:
        raise CommandError(b"ERR Command is not valid when client is a replica.")
    port = parse_integer(argv[2])
    if port is None or not 0 <= port <= 65535:
        raise CommandError(b"ERR Invalid master port")
    host = argv[1].decode("utf-8", "surrogateescape")
    if not replication.follow_for(host, port, _client(client)):
        return b"+OK Already connected to specified master\r\n"
    config.store(directives.REPLICAOF, (host, port))
    return OK


def _client(client: Client) -> str:
    return f"id={client.id} addr={client.address.decode()}"


@command(
    b"REPLICAOF", arity=3, group="server", since="5.0.0", flags=_FOLLOW, needs=(Replication, Config),
    complexity="O(1)", route=Route.ONE_NODE,
)  # fmt: skip
def replicaof(replication: Replication, config: Config, client: Client, argv: list[bytes]) -> bytes:
    """Makes this node a replica of another one, or with NO ONE a primary."""
    return _follow(replication, config, client, argv)


@command(
    b"SLAVEOF", arity=3, group="server", since="1.0.0", flags=_FOLLOW, needs=(Replication, Config),
    complexity="O(1)", replaced_by="`REPLICAOF`", deprecated_since="5.0.0", route=Route.ONE_NODE,
)  # fmt: skip
def slaveof(replication: Replication, config: Config, client: Client, argv: list[bytes]) -> bytes:
    """Makes this node a replica of another one, or with NO ONE a primary."""
    return _follow(replication, config, client, argv)


@command(
    b"FAILOVER", arity=-1, group="server", since="6.2.0", flags=ADMIN | NOSCRIPT | STALE,
    needs=(Replication, Config), complexity="O(1)", route=Route.ONE_NODE,
)  # fmt: skip
def failover(replication: Replication, config: Config, _client: Client, argv: list[bytes]) -> bytes:
    """Makes this primary swap roles with one of its replicas."""
    if config[directives.CLUSTER_ENABLED]:
        raise CommandError(b"ERR FAILOVER not allowed in cluster mode. Use CLUSTER FAILOVER command instead.")
    if len(argv) == 2 and argv[1].upper() == b"ABORT":
        replication.failover.abort()
    else:
        replication.failover.start(_failover_options(argv))
    return OK


def _failover_options(argv: list[bytes]) -> FailoverOptions:
    """Parses the arguments of FAILOVER. Raises CommandError."""
    target: tuple[str, int] | None = None
    timeout_ms: int | None = None
    force = False
    at = 1
    while at < len(argv):
        arg, left = argv[at].upper(), len(argv) - at - 1
        if arg == b"TIMEOUT" and left and timeout_ms is None:
            timeout_ms = integer(argv[at + 1])
            if timeout_ms <= 0:
                raise CommandError(b"ERR FAILOVER timeout must be greater than 0")
            at += 2
        elif arg == b"TO" and left >= 2 and target is None:
            target = argv[at + 1].decode("utf-8", "surrogateescape"), integer(argv[at + 2])
            at += 3
        elif arg == b"FORCE" and not force:
            force = True
            at += 1
        else:
            raise CommandError(SYNTAX)
    return FailoverOptions(target, timeout_ms, force)


@command(
    b"ROLE", arity=1, group="server", since="2.8.12", flags=NOSCRIPT | LOADING | STALE | FAST,
    needs=Replication, categories=["admin", "dangerous"], complexity="O(1)", route=Route.SESSION,
    traits=Trait.QUIET,
)  # fmt: skip
def role(replication: Replication, _client: Client, _argv: list[bytes]) -> bytes:
    """Returns the role of this node in replication."""
    return role_reply(replication)


@command(
    b"PSYNC", arity=-3, group="server", since="2.8.0", flags=_SYNC, needs=Replication, route=Route.ONE_NODE,
)  # fmt: skip
def psync(replication: Replication, client: Client, argv: list[bytes]) -> bytes:
    """Starts replication to the calling node, from an offset if possible."""
    offset = parse_integer(argv[2])
    if offset is None:
        raise CommandError(NOT_INTEGER)
    if len(argv) > 3 and argv[3].upper() == b"FAILOVER" and not client.is_replica:
        replication.give_way(client, argv[1])
    replication.serve(client, argv[1], offset)
    return b""


@command(
    b"SYNC", arity=1, group="server", since="1.0.0", flags=_SYNC, needs=Replication, route=Route.ONE_NODE,
)  # fmt: skip
def sync(replication: Replication, client: Client, _argv: list[bytes]) -> bytes:
    """Starts replication to the calling node, as requested by versions before Redis 2.8."""
    replication.serve(client, None, -1)
    return b""


def configure_link(
    replication: Replication, access: ClusterAccess, client: Client, argv: list[bytes]
) -> bytes:
    """The options of REPLCONF, except for ACK and GETACK."""
    if [arg.upper() for arg in argv[1:]] == [b"LOST", b"FILES"]:
        return b":%d\r\n" % replication.has_lost_files
    if len(argv) == 3 and argv[1].lower() == b"data-position":
        return replication.advise(argv[2]).value + b"\r\n"
    for name, value in zip(argv[1::2], argv[2::2], strict=True):
        option = name.lower()
        if option == b"set-cluster-node-id":
            members = access.cluster.core.state.members
            replication.primary.replicas.of(client).node_id = value[:128]  # we may hear of that node soon
            if value.decode("latin-1") not in members:
                raise CommandError(b"ERR Unknown node %b" % value[:128])
        elif option == b"close-senders":
            access.migrations.key_moves.close_senders(client, integer(value))
        elif option == b"grace-period":
            duration_ms = bounded(value, 0, ANNOUNCED_MS_MAX, b"ERR value is out of range")
            replication.primary.grace.announce(duration_ms)
        else:
            _describe(replication, client, option, name, value)
    return OK


def _describe(replication: Replication, client: Client, option: bytes, name: bytes, value: bytes) -> None:
    replica = replication.primary.replicas.of(client)
    if option == b"listening-port":
        replica.port = integer(value)
    elif option == b"ip-address":
        if len(value) > _ADDRESS_BYTES_MAX:
            raise CommandError(
                b"ERR REPLCONF ip-address provided by replica instance is too long: %d bytes" % len(value)
            )
        if _UNPRINTABLE.search(value):
            raise CommandError(b"ERR REPLCONF ip-address provided by replica instance is not printable")
        replica.address = value
    elif option == b"capa":
        replica.understands_eof |= value.lower() == b"eof"
        replica.understands_psync2 |= value.lower() == b"psync2"
        replica.grants_lease |= value.lower() == b"lease"
        replica.is_observer |= value.lower() == b"observer"
        replica.has_rdb_channel |= value.lower() == b"rdb-channel-repl"
    elif option == b"version":
        replica.version = tuple(parse_integer(number) or 0 for number in value.split(b"."))
    elif option == b"rdb-only":
        replica.snapshot_only = bool(bounded(value, 0, 1, b"ERR value is out of range"))
    elif option == b"rdb-filter-only":
        parts = value.split()
        for part in parts:
            if part.lower() != b"functions":
                raise CommandError(b"ERR Unsupported rdb-filter-only option: %b" % part)
        replica.wants_functions, replica.wants_keys = bool(parts), False
    else:
        raise CommandError(b"ERR Unrecognized REPLCONF option: %b" % name)
