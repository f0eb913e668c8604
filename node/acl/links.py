"""What a link may send although its user may not, so that a client needs only the command that it has sent.

The client's own node has checked that command, and then composes further requests on the client's links.
A script that runs on a link gets none of these exceptions.
"""

from node.acl.user import User
from node.registry.command import Command

SENT_FOR = {b"CLUSTERSCAN": b"SCAN"}
"""Each is checked as the command that it serves."""

# They give a link the state that its client has, perhaps from when it was another user.
_OF_THE_CONNECTION = frozenset(
    (b"ASKING", b"CLIENT|CACHING", b"CLIENT|TRACKING", b"UNSUBSCRIBE", b"PUNSUBSCRIBE", b"SUNSUBSCRIBE")
)


def is_left_to_origin(user: User, command: Command) -> bool:
    """Whether the client's node decides alone. Only it has the first argument for a rule like +info|cpu."""
    return command.name in _OF_THE_CONNECTION or (
        not command.names_keys
        and any(command.name in each.commands.first_arguments for each in user.selectors)
    )
