"""What commands mean on a proxy port. Any request with keys of one slot runs at that slot's owner."""

from __future__ import annotations

from node.base.errors import CommandError
from node.client.modes import Kind
from node.engine.core.crc16 import key_slot
from node.proxy import gathering
from node.proxy.routing import Route
from node.proxy.scanning import scan
from node.registry.command import Command
from node.registry.spec import Flag

GATHERED = gathering.GATHERED | {b"SCAN": scan}
WAITING = (b"WAIT", b"WAITAOF")
SUBSCRIBING = {b"SUBSCRIBE": Kind.CHANNEL, b"PSUBSCRIBE": Kind.PATTERN, b"SSUBSCRIBE": Kind.SHARD_CHANNEL}
UNSUBSCRIBING = (b"UNSUBSCRIBE", b"PUNSUBSCRIBE", b"SUNSUBSCRIBE", b"RESET")

_OF_CLUSTERS = (b"CLUSTER", b"CLUSTERSCAN", b"READONLY", b"READWRITE", b"ASKING", b"TRIMSLOTS")
_OF_ONE_NODE = (b"MIGRATE", b"RESTORE-ASKING", b"SWAPDB", b"SCRIPT|DEBUG", b"CLIENT|IMPORT-SOURCE")
_HARMLESS = (
    b"CONFIG|GET", b"CLIENT|LIST", b"CLIENT|KILL", b"CLIENT|NO-EVICT", b"MODULE|LIST", b"ACL|GETUSER",
    b"ACL|LIST", b"ACL|USERS", b"ACL|DRYRUN", b"ACL|LOG", b"SLOWLOG", b"COMMANDLOG", b"LATENCY",
)  # fmt: skip
"""The administrative commands that may run at whichever node a client happens to reach."""
_ROUTES = {
    **dict.fromkeys((b"PING", b"ECHO", b"MULTI"), Route.AT_ONCE),
    **dict.fromkeys((b"PUBLISH", b"TIME", b"UNWATCH", b"JSON.DEBUG"), Route.ANYWHERE),
    **dict.fromkeys((*GATHERED, *WAITING, *SUBSCRIBING, *UNSUBSCRIBING, b"CLIENT|TRACKING"), Route.SESSION),
    **dict.fromkeys((b"SSUBSCRIBE", b"SUNSUBSCRIBE"), Route.ALWAYS_SESSION),
    **dict.fromkeys((b"DEL", b"UNLINK", b"EXISTS", b"TOUCH"), Route.SPLIT_COUNTS),
    **dict.fromkeys((b"MGET", b"JSON.MGET"), Route.SPLIT_VALUES),
    b"MSET": Route.SPLIT_PAIRS,
    b"WATCH": Route.WATCH,
}
_SHOWN_BYTES = 64


def route_of(command: Command) -> Route:
    if command.name in _ROUTES:
        return _ROUTES[command.name]
    names = (command.name, command.name.partition(b"|")[0])
    is_admin = (
        command.flags & Flag.ADMIN and not command.has_keys and not any(name in _HARMLESS for name in names)
    )
    is_refused = is_admin or names[1] in _OF_CLUSTERS or names[0] in _OF_ONE_NODE
    return Route.ALWAYS_SESSION if is_refused else Route.HERE


def refused(command: Command) -> CommandError:
    """Clients that probe for a cluster get the answer of a single server."""
    if command.name.partition(b"|")[0] in _OF_CLUSTERS:
        return CommandError(b"ERR This instance has cluster support disabled")
    return CommandError(
        b"ERR '%b' concerns a single node, and is not available on a proxy port. "
        b"Use ctl, or the node's own port." % command.title
    )


def refused_in_transaction(command: Command) -> CommandError:
    hint = b", except in an unsharded database" if command.uses_database else b""
    return CommandError(b"ERR '%b' is not allowed in a transaction on a proxy port%b" % (command.title, hint))


def across_slots(keys: list[bytes], slot: int | None = None) -> CommandError:
    """For keys of several slots, or not all of `slot`, which has the watched keys."""
    wanted = key_slot(keys[0]) if slot is None else slot
    other = next((key for key in keys if key_slot(key) != wanted), None)
    if other is None:
        return CommandError(b"CROSSSLOT The request needs two databases, which are in different slots")
    first = b"'%b'" % keys[0][:_SHOWN_BYTES] if slot is None else b"the watched keys"
    return CommandError(
        b"CROSSSLOT %b and '%b' are in different slots, so nothing was done. "
        b"Give the keys the same hash tag, as in {user1}:name and {user1}:mail, "
        b"or use an unsharded database (SELECT 1)." % (first, other[:_SHOWN_BYTES])
    )
