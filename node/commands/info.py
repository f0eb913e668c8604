"""INFO: node.observe and the services provide its sections."""

from __future__ import annotations

from node.client.blocks import Block
from node.client.client import Client
from node.memory.keysizes import KeySizes
from node.observe.info import Info
from node.registry.spec import LOADING, STALE, Route, Trait, command


@command(
    b"INFO", arity=-1, group="server", since="1.0.0", flags=LOADING | STALE, categories=("dangerous",),
    complexity="O(1)", needs=(Info, KeySizes),
    tips=("nondeterministic_output", "request_policy:all_shards", "response_policy:special"),
    route=Route.SESSION, traits=Trait.QUIET,
)  # fmt: skip
def info(info: Info, key_sizes: KeySizes, client: Client, argv: list[bytes]) -> bytes | Block:
    """Returns the server's state and statistics, in sections."""
    wanted = argv[1:]
    if wanted and b"keysizes" in map(bytes.lower, wanted):
        return key_sizes.answer(client, lambda: info.reply(wanted, client.reply))
    return info.reply(wanted, client.reply)
