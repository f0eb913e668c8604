"""CONFIG: reading and changing directives. The texts of errors are in node.config.config."""

from itertools import chain

from node.base.errors import CommandError
from node.client.blocks import Block
from node.client.client import Client
from node.client.locality import may_use
from node.client.long_replies import LongReplies
from node.config.config import Config
from node.config.mode import with_implied
from node.config.table import ENABLE_PROTECTED_CONFIGS
from node.dataset.lazyfree import LazyFree
from node.observe.commandlog import CommandLog
from node.observe.slot_counters import SlotCounters
from node.observe.stats import Stats
from node.persistence.loading import LoadProgress
from node.registry.args import SYNTAX
from node.registry.help import help_reply
from node.registry.registry import CommandTable
from node.registry.spec import ADMIN, LOADING, NOSCRIPT, STALE, Route, Trait, command, container
from node.resp.encode import OK, bulk

_FLAGS = ADMIN | NOSCRIPT | LOADING | STALE
_EVERYWHERE = ("request_policy:all_nodes", "response_policy:all_succeeded")
_ANSWERS_MAX = 32
_ASKED_BYTES_MAX = 256

container(
    b"CONFIG", group="server", since="2.0.0", summary="Commands that read and change the configuration."
)


@command(
    b"CONFIG|GET", arity=-3, group="server", since="2.0.0", flags=_FLAGS, needs=(Config, LongReplies),
    complexity="O(N), N: directives", route=Route.SESSION, traits=Trait.QUIET,
)  # fmt: skip
def get(config: Config, replies: LongReplies, client: Client, argv: list[bytes]) -> bytes | Block:
    """Returns the values of the configuration parameters that match any of the patterns."""
    asked = client.reply.version, *argv[2:]  # clients and exporters ask the same again and again
    return config.answers.get(asked) or _new_answer(config, replies, client, argv[2:], asked)


def _new_answer(
    config: Config, replies: LongReplies, client: Client, patterns: list[bytes], asked: tuple[object, ...]
) -> bytes | Block:
    kept = config.answers
    if len(kept) >= _ANSWERS_MAX:
        kept.clear()
    if patterns == [b"*"]:
        count, pairs = config.get_all()
        pieces = chain([client.reply.map_head(count)], (bulk(name) + bulk(value) for name, value in pairs))
        return replies.answer(client, pieces, lambda chunks: [kept.setdefault(asked, b"".join(chunks))])
    reply = client.reply.map([(bulk(name), bulk(value)) for name, value in config.get(patterns)])
    if len(patterns) + sum(map(len, patterns)) <= _ASKED_BYTES_MAX:
        kept[asked] = reply
    return reply


@command(
    b"CONFIG|SET", arity=-4, group="server", since="2.0.0", flags=_FLAGS, needs=(Config, LoadProgress),
    tips=_EVERYWHERE, complexity="O(N), N: directives", route=Route.SESSION,
)  # fmt: skip
def set_(config: Config, loading: LoadProgress, client: Client, argv: list[bytes]) -> bytes:
    """Changes configuration parameters; if any value is refused, nothing changes."""
    if len(argv) % 2:
        raise CommandError(SYNTAX)
    allowed = may_use(config[ENABLE_PROTECTED_CONFIGS], client.address)
    pairs = list(zip(argv[2::2], argv[3::2], strict=True))
    config.set_many(with_implied(pairs), allow_protected=allowed, is_loading=loading.active or loading.beside)
    return OK


@command(
    b"CONFIG|REWRITE", arity=2, group="server", since="2.8.0", flags=_FLAGS, needs=Config, tips=_EVERYWHERE,
    complexity="O(1)", route=Route.SESSION,
)  # fmt: skip
def rewrite(config: Config, _client: Client, _argv: list[bytes]) -> bytes:
    """Writes the configuration in effect to the configuration file."""
    config.rewrite()
    return OK


@command(
    b"CONFIG|RESETSTAT", arity=2, group="server", since="2.0.0", flags=_FLAGS, complexity="O(1)",
    needs=(Stats, CommandTable, SlotCounters, CommandLog, LazyFree), tips=_EVERYWHERE, route=Route.SESSION,
)  # fmt: skip
def resetstat(
    stats: Stats,
    table: CommandTable,
    slots: SlotCounters,
    logs: CommandLog,
    lazyfree: LazyFree,
    client: Client,
    _argv: list[bytes],
) -> bytes:
    """Sets the counters that INFO reports back to zero."""
    stats.reset()
    slots.reset()
    logs.reset_totals()
    lazyfree.reset_freed()
    for database in client.databases:
        database.hits = database.misses = database.expired_total = database.expired_fields_total = 0
    for each in table.walk():
        each.counts.forget()
    return OK


@command(
    b"CONFIG|HELP", arity=2, group="server", since="5.0.0", flags=LOADING | STALE, complexity="O(1)",
    route=Route.ANYWHERE,
)  # fmt: skip
def help_(_client: Client, _argv: list[bytes]) -> bytes:
    """Returns helpful text about the subcommands."""
    return help_reply(
        "CONFIG",
        (
            "GET <pattern> [<pattern> ...]",
            "    Return the parameters that match a glob-style pattern, and their values.",
            "SET <directive> <value> [<directive> <value> ...]",
            "    Change directives. If any value is refused, nothing changes.",
            "RESETSTAT",
            "    Set the counters that INFO reports back to zero.",
            "REWRITE",
            "    Write the configuration in effect to the configuration file.",
        ),
    )
