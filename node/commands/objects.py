"""OBJECT HELP. The subcommands that inspect keys are in node/engine/keys/commands.pyx."""

from node.client.client import Client
from node.registry.help import help_reply
from node.registry.spec import LOADING, STALE, Route, command, container

container(b"OBJECT", group="generic", since="2.2.3", summary="Commands that inspect keys.")


@command(
    b"OBJECT|HELP", arity=2, group="generic", since="6.2.0", flags=LOADING | STALE, complexity="O(1)",
    categories=["keyspace"], route=Route.ANYWHERE,
)  # fmt: skip
def help_(_client: Client, _argv: list[bytes]) -> bytes:
    """Returns helpful text about the subcommands."""
    return help_reply(
        "OBJECT",
        (
            "ENCODING <key>",
            "    Return how the value of a key is stored.",
            "FREQ <key>",
            "    Return how often a key is used, on a logarithmic scale (LFU policies only).",
            "IDLETIME <key>",
            "    Return the number of seconds since a key was last used (not with LFU policies).",
            "REFCOUNT <key>",
            "    Return how many references there are to the value of a key.",
        ),
    )
