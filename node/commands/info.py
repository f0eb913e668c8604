"""INFO: node.observe and the services provide its sections."""

from node.client.blocks import Block
from node.client.client import Client
from node.config.config import Config
from node.config.table import MAXMEMORY_PROTECTED_DATABASES
from node.dispatch.own_keyspace import with_current_keys
from node.memory.keysizes import KeySizes
from node.observe.info import GATHERED, Info, without_eviction
from node.registry.spec import LOADING, STALE, Route, Trait, command
from node.resp.encode import RESP2


@command(
    b"INFO", arity=-1, group="server", since="1.0.0", flags=LOADING | STALE, categories=("dangerous",),
    complexity="O(1)", needs=(Info, KeySizes, Config),
    tips=("nondeterministic_output", "request_policy:all_shards", "response_policy:special"),
    route=Route.SESSION, traits=Trait.QUIET,
)  # fmt: skip
def info(info: Info, key_sizes: KeySizes, config: Config, client: Client, argv: list[bytes]) -> bytes | Block:
    """Returns the server's state and statistics, in sections."""
    wanted = argv[1:]
    if len(argv) > 3 and argv[-2] == GATHERED and client.in_unit:
        return client.reply.verbatim(with_current_keys(info, client, argv[-1]))
    if wanted and b"keysizes" in map(bytes.lower, wanted):
        return key_sizes.answer(client, lambda: _reply(info, config, client, wanted))
    return _reply(info, config, client, wanted)


def _reply(info: Info, config: Config, client: Client, wanted: list[bytes]) -> bytes:
    if client.db.index not in config[MAXMEMORY_PROTECTED_DATABASES] or client.origin_id:
        return info.reply(wanted, client.reply)
    return client.reply.verbatim(without_eviction(info.reply(wanted, RESP2).partition(b"\n")[2][:-2]))
