"""The errors for requests that a proxy port cannot serve."""

from node.base.errors import CommandError
from node.base.remedies import ANY_KEYS, NO_SWAPDB, SAME_TAG
from node.engine.core.crc16 import key_slot
from node.registry.command import Command
from node.registry.spec import Route

NO_CLUSTER = b"ERR This instance has cluster support disabled"  # clients match all of it
_SHOWN_BYTES = 64


def refused(command: Command) -> CommandError:
    """Returns the error for a command that a proxy port does not serve.

    Clients that probe for a cluster get the answer of a single server.
    """
    if command.route == Route.CLUSTER_ONLY:
        return CommandError(NO_CLUSTER)
    if command.name == b"SWAPDB":  # a node's own port refuses it too
        return CommandError(NO_SWAPDB)
    return CommandError(
        b"ERR '%b' concerns a single node, and is not available on a proxy port. "
        b"Use ctl, or the node's own port." % command.title
    )


def refused_in_transaction(command: Command) -> CommandError:
    hint = b", or " + ANY_KEYS if command.uses_database else b""
    return CommandError(
        b"ERR '%b' is not allowed in a transaction on a proxy port. Send it outside MULTI%b."
        % (command.title, hint)
    )


def across_slots(keys: list[bytes], *, lacks_support: bool) -> CommandError:
    """Returns the error for keys in different slots.

    `lacks_support`: the request would be allowed if all members knew the atomic commit.
    """
    other = next((key for key in keys if key_slot(key) != key_slot(keys[0])), None)
    if other is None:
        return CommandError(
            b"CROSSSLOT The request needs two databases, which are in different slots. Keep its keys in one."
        )
    remedy = b"Run Shoal on all nodes, give" if lacks_support else b"Give"
    return CommandError(
        b"CROSSSLOT '%b' and '%b' are in different slots, so nothing was done. %b the keys %b, or %b."
        % (keys[0][:_SHOWN_BYTES], other[:_SHOWN_BYTES], remedy, SAME_TAG, ANY_KEYS)
    )
