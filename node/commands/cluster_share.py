"""The commands for the whole cluster's users and settings (node.shared_settings), and the audit log."""

from node.acl.service import Acl
from node.base.errors import CommandError
from node.client.blocks import Block
from node.client.client import Client
from node.commands.cluster_access import ClusterAccess
from node.config.table import BY_NAME
from node.observe.audit import AuditLog
from node.proxy.peers.acceptor import Acceptor
from node.registry.args import SYNTAX
from node.registry.command import Command
from node.registry.registry import CommandTable
from node.registry.spec import (
    ADMIN,
    ALLOW_BUSY,
    LOADING,
    NO_AUTH,
    NO_MULTI,
    NOSCRIPT,
    SKIP_MONITOR,
    SKIP_SLOWLOG,
    STALE,
    Route,
    command,
)
from node.resp.encode import OK, array, bulk, bulks, integer

_CHANGES = ADMIN | NOSCRIPT | NO_MULTI | LOADING | STALE
_INTERNAL = NO_AUTH | NOSCRIPT | NO_MULTI | LOADING | STALE | SKIP_MONITOR | SKIP_SLOWLOG


def _require_allowed(acl: Acl, client: Client, inner: Command, argv: list[bytes]) -> None:
    if client.in_unit or client.from_primary:
        raise CommandError(b"ERR A change for the whole cluster must come from a client of its own")
    if refusal := acl.refusal(client, inner, argv):
        raise CommandError(refusal)


def _subcommand(table: CommandTable, name: bytes, subcommand: bytes) -> Command:
    container = table.lookup(name)
    if (found := ((container and container.subcommands) or {}).get(subcommand.upper())) is None:
        raise CommandError(b"ERR unknown command '%b %b'" % (name[:64], subcommand[:64]))
    return found


@command(
    b"CLUSTER|SHARE", arity=-5, group="cluster", since="9.0.0", flags=_CHANGES, complexity="O(N), N: nodes",
    needs=(ClusterAccess, CommandTable, Acl), route=Route.CLUSTER_ONLY,
)  # fmt: skip
def share(access: ClusterAccess, table: CommandTable, acl: Acl, client: Client, argv: list[bytes]) -> Block:
    """Runs ACL SETUSER, ACL DELUSER or CONFIG SET for the whole cluster."""
    settings, inner = access.settings, _subcommand(table, argv[2], argv[3])
    _require_allowed(acl, client, inner, argv[2:])
    return settings.block_for(client, settings.edit_of(inner.name, argv[4:]))


@command(
    b"CLUSTER|UNSHARE", arity=4, group="cluster", since="9.0.0", flags=_CHANGES, complexity="O(N), N: nodes",
    needs=(ClusterAccess, CommandTable, Acl), route=Route.CLUSTER_ONLY,
)  # fmt: skip
def unshare(access: ClusterAccess, table: CommandTable, acl: Acl, client: Client, argv: list[bytes]) -> Block:
    """Makes the cluster forget a user or a directive, so that each node's files count from its next start."""
    settings, kind, name = access.settings, argv[2].lower(), argv[3]
    if kind == b"user":
        container, subcommand = b"ACL", b"SETUSER"
    elif kind != b"directive":
        raise CommandError(SYNTAX)
    elif name.lower() not in BY_NAME:
        raise CommandError(b"ERR Unknown directive '%b'" % name[:128])
    else:
        container, subcommand, name = b"CONFIG", b"SET", BY_NAME[name.lower()].name.encode()
    inner = _subcommand(table, table.current_name(container) or container, subcommand)
    _require_allowed(acl, client, inner, [container, subcommand, name, b""])
    return settings.block_for(client, settings.forgetting(kind.decode(), name))


@command(
    b"CLUSTER|SHARED", arity=2, group="cluster", since="9.0.0", flags=ADMIN | NOSCRIPT | LOADING | STALE,
    complexity="O(N), N: entries", tips=["nondeterministic_output"], needs=ClusterAccess,
    route=Route.CLUSTER_ONLY,
)  # fmt: skip
def shared(access: ClusterAccess, client: Client, _argv: list[bytes]) -> bytes:
    """Lists the cluster's users and directives without their values, and whether this node has the same."""
    settings, rows = access.settings, []
    local, errors = settings.local, settings.local.errors()
    for name, entry in sorted(local.listed().items()):
        kind, _, subject = name.partition(" ")
        texts = {"kind": kind, "name": subject, "author": entry.author, "node": entry.node_id}
        texts |= {"state": local.state_of(name), "error": errors.get(name, "")}
        fields = {field: bulk(text.encode("latin-1", "replace")) for field, text in texts.items()}
        fields["deleted"] = integer(int(kind == "user" and not entry.value))
        fields["time"] = integer(min(entry.time_ns // 1_000_000, 1 << 62))
        rows.append(client.reply.map([(bulk(field.encode()), value) for field, value in fields.items()]))
    return client.reply.map(
        [
            (bulk(b"digest"), bulk(local.digest.encode())),
            (bulk(b"unsupported"), bulks(each.node_id.encode() for each in settings.lacking())),
            (bulk(b"entries"), array(rows)),
            (bulk(b"bus"), bulk(access.cluster.proofs.keyring.protection().encode())),
        ]
    )


@command(
    b"CLUSTER|AUDIT", arity=2, group="cluster", since="9.0.0", flags=ADMIN | NOSCRIPT | LOADING | STALE,
    complexity="O(N), N: entries", tips=["nondeterministic_output"], needs=(ClusterAccess, AuditLog),
    route=Route.CLUSTER_ONLY,
)  # fmt: skip
def audit(access: ClusterAccess, log: AuditLog, client: Client, _argv: list[bytes]) -> bytes:
    """Lists this node's latest changes of settings, flushes, failovers and slot moves, with their authors."""
    access.require()
    rows = []
    for entry in log.entries():
        texts = {b"kind": entry.kind, b"author": entry.author, b"change": entry.change}
        fields = [(bulk(name), bulk(text.encode("latin-1", "replace"))) for name, text in texts.items()]
        rows.append(client.reply.map([(bulk(b"time"), integer(entry.time_ms)), *fields]))
    return array(rows)


@command(
    b"CLUSTER|KEY", arity=-2, group="cluster", since="9.0.0", flags=_CHANGES | SKIP_MONITOR | SKIP_SLOWLOG,
    complexity="O(1)", needs=(ClusterAccess, CommandTable, Acl), route=Route.CLUSTER_ONLY,
)  # fmt: skip
def key(access: ClusterAccess, table: CommandTable, acl: Acl, client: Client, argv: list[bytes]) -> bytes:
    """Returns the cluster's secret key, or gives a node the key of the cluster that it is about to join."""
    keys, inner = access.settings.keys, _subcommand(table, table.current_name(b"ACL") or b"ACL", b"SETUSER")
    _require_allowed(acl, client, inner, [b"ACL", b"SETUSER", b""])
    if len(argv) == 2:
        return next(map(bulk, access.cluster.proofs.keyring.keys), client.reply.null)
    if len(argv) > 3 or not argv[2]:
        raise CommandError(SYNTAX)
    keys.give(argv[2])
    return OK


@command(
    b"_MEMBER", arity=-1, group="cluster", since="9.0.0", complexity="O(1)", flags=_INTERNAL | ALLOW_BUSY,
    needs=ClusterAccess, route=Route.CLUSTER_ONLY,
)  # fmt: skip
def member(access: ClusterAccess, client: Client, argv: list[bytes]) -> bytes:
    """Internal: two nodes prove to each other that they belong to the same cluster."""
    return access.cluster.proofs.serve(client, argv[1] if argv[1:] else None)


@command(
    b"_TRUNK", arity=1, group="cluster", since="9.0.0", complexity="O(1)", flags=_INTERNAL | ALLOW_BUSY,
    needs=(ClusterAccess, Acceptor), route=Route.CLUSTER_ONLY,
)  # fmt: skip
def trunk(access: ClusterAccess, acceptor: Acceptor, client: Client, _argv: list[bytes]) -> bytes:
    """Internal: makes a member's connection carry the requests that it forwards."""
    acceptor.confirm_soon(access.cluster.proofs.of(client).node_id, client)
    return b""


@command(
    b"_ENTRIES", arity=2, group="cluster", since="9.0.0", complexity="O(N), N: entries", flags=_INTERNAL,
    needs=ClusterAccess, route=Route.CLUSTER_ONLY,
)  # fmt: skip
def exchange(access: ClusterAccess, client: Client, argv: list[bytes]) -> bytes:
    """Internal: merges the users and settings of two members."""
    return bulk(access.settings.exchange.serve(client, argv[1]))
