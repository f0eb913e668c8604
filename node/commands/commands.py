"""COMMAND: describes the command table to clients."""

from collections.abc import Callable, Iterator

from node.base.errors import CommandError
from node.client.blocks import Block
from node.client.client import Client
from node.client.long_replies import LongReplies
from node.engine.core.glob import glob_matches, shortened
from node.registry.args import SYNTAX
from node.registry.built_in_modules import module_of
from node.registry.command import Command
from node.registry.docs import command_info, docs_pieces, in_category, info_pieces, key_flags
from node.registry.help import help_reply
from node.registry.keyspec import KeyFlag
from node.registry.registry import CommandTable
from node.registry.spec import LOADING, NO_MANDATORY_KEYS, STALE, Route, Trait, command
from node.registry.variable_flags import flags_of_request
from node.resp.encode import Encoder, array, bulk, bulks, integer

_FLAGS = LOADING | STALE
_CONNECTION = ("connection",)
_UNORDERED = ("nondeterministic_output_order",)


@command(
    b"COMMAND", arity=-1, group="server", since="2.8.13", flags=_FLAGS, categories=_CONNECTION,
    complexity="O(N), N: commands", tips=_UNORDERED, needs=(CommandTable, LongReplies), route=Route.ANYWHERE,
    traits=Trait.QUIET,
)  # fmt: skip
def command_(table: CommandTable, replies: LongReplies, client: Client, _argv: list[bytes]) -> bytes | Block:
    """Describes all commands."""
    return _of_all(table, replies, client, info_pieces)


def _of_all(
    table: CommandTable,
    replies: LongReplies,
    client: Client,
    describe: Callable[[list[Command], Encoder], Iterator[bytes]],
) -> bytes | Block:
    """Cached, because cluster clients send COMMAND when they connect, and redis-cli sends COMMAND DOCS."""
    kept, name = table.descriptions, (describe, client.reply.version)
    if name in kept:
        return kept[name]
    pieces = describe(list(table.commands.values()), client.reply)
    return replies.answer(
        client, pieces, lambda chunks: [kept.setdefault(name, b"".join(chunks))], (id(kept), name)
    )


@command(
    b"COMMAND|COUNT", arity=2, group="server", since="2.8.13", flags=_FLAGS, categories=_CONNECTION,
    complexity="O(1)", needs=CommandTable, route=Route.ANYWHERE, traits=Trait.QUIET,
)  # fmt: skip
def count(table: CommandTable, _client: Client, _argv: list[bytes]) -> bytes:
    """Counts the commands."""
    return integer(len(table.commands))


@command(
    b"COMMAND|INFO", arity=-2, group="server", since="2.8.13", flags=_FLAGS, categories=_CONNECTION,
    complexity="O(N), N: commands returned", tips=_UNORDERED, needs=(CommandTable, LongReplies),
    route=Route.ANYWHERE, traits=Trait.QUIET,
)  # fmt: skip
def info(table: CommandTable, replies: LongReplies, client: Client, argv: list[bytes]) -> bytes | Block:
    """Describes the named commands, or all."""
    if len(argv) == 2:
        return command_(table, replies, client, argv)
    return array([_info(table, table.find(name), client.reply) for name in argv[2:]])


def _info(table: CommandTable, found: Command | None, encoder: Encoder) -> bytes:
    if found is None:
        return encoder.null
    kept, name = table.descriptions, (found, encoder.version)
    return kept.get(name) or kept.setdefault(name, command_info(found, encoder))


@command(
    b"COMMAND|DOCS", arity=-2, group="server", since="7.0.0", flags=_FLAGS, categories=_CONNECTION,
    complexity="O(N), N: commands returned", tips=_UNORDERED, needs=(CommandTable, LongReplies),
    route=Route.ANYWHERE, traits=Trait.QUIET,
)  # fmt: skip
def docs(table: CommandTable, replies: LongReplies, client: Client, argv: list[bytes]) -> bytes | Block:
    """Documents the named commands, or all."""
    if len(argv) == 2:
        return _of_all(table, replies, client, docs_pieces)
    found = [each for name in argv[2:] if (each := table.find(name)) is not None]
    return b"".join(docs_pieces(found, client.reply))


@command(
    b"COMMAND|LIST", arity=-2, group="server", since="7.0.0", flags=_FLAGS, categories=_CONNECTION,
    complexity="O(N), N: commands", tips=_UNORDERED, needs=CommandTable, route=Route.ANYWHERE,
)  # fmt: skip
def list_(table: CommandTable, _client: Client, argv: list[bytes]) -> bytes:
    """Lists the names of all commands, or of those that match a filter."""
    if len(argv) == 2:
        return bulks(each.title for each in table.walk())
    if len(argv) != 5 or argv[2].upper() != b"FILTERBY":
        raise CommandError(SYNTAX)
    kind, wanted = argv[3].upper(), argv[4]
    if kind == b"MODULE":
        module = wanted.decode("latin-1")
        return bulks(each.title for each in table.walk() if module and module_of(each.spec) == module)
    if kind == b"ACLCAT":
        return bulks(each.title for each in in_category(table, wanted.lower().decode("latin-1")))
    if kind == b"PATTERN":
        pattern = shortened(wanted, nocase=True)
        return bulks(each.title for each in table.walk() if glob_matches(pattern, each.title, nocase=True))
    raise CommandError(SYNTAX)


@command(
    b"COMMAND|GETKEYS", arity=-3, group="server", since="2.8.13", flags=_FLAGS, categories=_CONNECTION,
    complexity="O(N), N: arguments", needs=CommandTable, route=Route.ANYWHERE, traits=Trait.QUIET,
)  # fmt: skip
def getkeys(table: CommandTable, _client: Client, argv: list[bytes]) -> bytes:
    """Finds the keys in a request."""
    request = argv[2:]
    return bulks([request[position] for position, _ in _keys(_keyed(table, request), request)])


@command(
    b"COMMAND|GETKEYSANDFLAGS", arity=-3, group="server", since="7.0.0", flags=_FLAGS,
    categories=_CONNECTION, needs=CommandTable,
    complexity="O(N), N: arguments", route=Route.ANYWHERE,
)  # fmt: skip
def getkeysandflags(table: CommandTable, client: Client, argv: list[bytes]) -> bytes:
    """Finds the keys in a request, with flags for how each is accessed."""
    request, entries = argv[2:], []
    found = _keyed(table, request)
    for position, declared in _keys(found, request):
        is_variable = declared & KeyFlag.VARIABLE_FLAGS
        flags = flags_of_request(found.name, request, declared) if is_variable else declared
        entries.append(array([bulk(request[position]), key_flags(flags, client.reply)]))
    return array(entries)


def _keyed(table: CommandTable, request: list[bytes]) -> Command:
    """The command of a request that may have keys."""
    found = _meant(table, request)
    if found is None:
        raise CommandError(b"ERR Invalid command specified")
    if not found.spec.names_keys:
        raise CommandError(b"ERR The command has no key arguments")
    if not found.arity_fits(len(request)):
        raise CommandError(b"ERR Invalid number of arguments specified for command")
    return found


def _keys(found: Command, request: list[bytes]) -> list[tuple[int, KeyFlag]]:
    try:
        keys = found.keys_of(request)
    except ValueError:
        keys = []
    if not keys and not found.flags & NO_MANDATORY_KEYS:
        raise CommandError(b"ERR Invalid arguments specified for command")
    return keys


def _meant(table: CommandTable, request: list[bytes]) -> Command | None:
    """The command of a request, or its subcommand."""
    found = table.lookup(request[0])
    if found is not None and found.subcommands and len(request) > 1:
        return found.subcommands.get(request[1].upper())
    return found


@command(
    b"COMMAND|HELP", arity=2, group="server", since="5.0.0", flags=_FLAGS, categories=_CONNECTION,
    complexity="O(1)", route=Route.ANYWHERE,
)  # fmt: skip
def help_(_client: Client, _argv: list[bytes]) -> bytes:
    """Returns helpful text about the subcommands."""
    return help_reply(
        "COMMAND",
        (
            "(no subcommand)",
            "    Describe all commands.",
            "COUNT",
            "    Count the commands.",
            "DOCS [<command> ...]",
            "    Return the documentation of the given commands, or of all commands.",
            "GETKEYS <request>",
            "    Find the keys in a request.",
            "GETKEYSANDFLAGS <request>",
            "    Find the keys in a request, with flags for how each is accessed.",
            "INFO [<command> ...]",
            "    Describe the given commands, or all commands.",
            "LIST [FILTERBY (MODULE <module>|ACLCAT <category>|PATTERN <pattern>)]",
            "    List the names of all commands, or of the commands that match a filter.",
        ),
    )
