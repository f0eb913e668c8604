"""The replies of the COMMAND command, all derived from the declarations.

Functions whose output depends on the protocol version (sets, maps) take the caller's encoder.

Source: https://redis.io/commands/command/, https://redis.io/commands/command-docs/
"""

from collections.abc import Collection, Iterable, Iterator
from itertools import chain

from node.registry.built_in_modules import module_of
from node.registry.command import Command
from node.registry.keyspec import KeyFlag, KeySpec, legacy_range
from node.registry.registry import CommandTable, all_flags, describe_begin, describe_find
from node.registry.spec import Route, flag_names
from node.registry.syntax import Argument
from node.registry.syntaxes import arguments_of
from node.resp.encode import Encoder, array, bulk, bulks, integer, simple


def info_pieces(commands: Collection[Command], encoder: Encoder) -> Iterator[bytes]:
    """The reply of COMMAND, one command or subcommand at a time."""
    yield b"*%d\r\n" % len(commands)
    for command in commands:
        yield from _info_pieces(command, encoder)


def command_info(command: Command, encoder: Encoder) -> bytes:
    """The ten elements of COMMAND INFO."""
    return b"".join(_info_pieces(command, encoder))


def _info_pieces(command: Command, encoder: Encoder) -> Iterator[bytes]:
    # redis-py's cluster client refuses a command without keys. Given a position, it chooses a node by that.
    # It routes the queries of search, which use only database 0, by their names.
    is_label_query = command.route == Route.FANOUT and command.uses_database
    first, last, step = (1, 1, 1) if is_label_query else legacy_range(command.spec.keys)
    spec = command.spec
    yield b"".join(
        [
            b"*10\r\n",
            bulk(command.title),
            integer(command.arity),
            encoder.set([simple(name) for name in flag_names(all_flags(command))]),
            integer(first),
            integer(last),
            integer(step),
            encoder.set([simple(category.encode()) for category in spec.acl_categories()]),
            encoder.set([bulk(tip.encode()) for tip in spec.tips]),
            encoder.set([_key_spec(key, encoder) for key in spec.keys]),
        ]
    )
    if command.subcommands:
        yield from info_pieces(list(command.subcommands.values()), encoder)
    else:
        yield encoder.set([])


def _key_spec(spec: KeySpec, encoder: Encoder) -> bytes:
    fields = [(bulk(b"notes"), bulk(spec.notes.encode()))] if spec.notes else []
    return encoder.map(
        [
            *fields,
            (bulk(b"flags"), key_flags(spec.flags, encoder)),
            (bulk(b"begin_search"), _step(*describe_begin(spec.begin), encoder)),
            (bulk(b"find_keys"), _step(*describe_find(spec.find), encoder)),
        ]
    )


def _step(kind: bytes, values: list[tuple[bytes, int | bytes]], encoder: Encoder) -> bytes:
    spec = [
        (bulk(name), bulk(value) if isinstance(value, bytes) else integer(value)) for name, value in values
    ]
    return encoder.map([(bulk(b"type"), bulk(kind)), (bulk(b"spec"), encoder.map(spec))])


def key_flags(flags: KeyFlag, encoder: Encoder) -> bytes:
    """A key's flags, as COMMAND INFO names them."""
    return encoder.set([simple(name) for name in flags.names()])


def docs_pieces(commands: Collection[Command], encoder: Encoder) -> Iterator[bytes]:
    """The reply of COMMAND DOCS, one command or subcommand at a time."""
    yield encoder.map_head(len(commands))
    for command in commands:
        fields = _docs_fields(command, encoder)
        head = encoder.map_head(len(fields) + bool(command.subcommands))
        yield b"".join([bulk(command.title), head, *chain.from_iterable(fields)])
        if command.subcommands:
            yield bulk(b"subcommands")
            yield from docs_pieces(list(command.subcommands.values()), encoder)


def _docs_fields(command: Command, encoder: Encoder) -> list[tuple[bytes, bytes]]:
    spec = command.spec
    texts = [
        ("summary", spec.summary),
        ("since", spec.since),
        ("group", spec.group),
        ("complexity", spec.complexity),
        ("module", module_of(spec)),
        ("deprecated_since", spec.deprecated_since),
        ("replaced_by", spec.replaced_by),
    ]
    fields = [(bulk(name.encode()), bulk(text.encode())) for name, text in texts if text]
    if spec.deprecated_since:
        fields.insert(-2, (bulk(b"doc_flags"), encoder.set([simple(b"deprecated")])))
    if spec.history:
        history = [bulks((since.encode(), change.encode())) for since, change in spec.history]
        fields.append((bulk(b"history"), encoder.set(history)))
    arguments = arguments_of(command.title.decode())
    if arguments:
        fields.append((bulk(b"arguments"), _arguments(arguments, encoder)))
    return fields


def _arguments(arguments: Iterable[Argument], encoder: Encoder) -> bytes:
    return array([_argument(argument, encoder) for argument in arguments])


def _argument(argument: Argument, encoder: Encoder) -> bytes:
    name = argument.name.encode()
    fields = [(bulk(b"name"), bulk(name)), (bulk(b"type"), bulk(argument.kind.encode()))]
    if argument.kind not in ("oneof", "block"):
        fields.append((bulk(b"display_text"), bulk(argument.shown.encode() or name)))
    if argument.key_spec >= 0:
        fields.append((bulk(b"key_spec_index"), integer(argument.key_spec)))
    if argument.token is not None:
        fields.append((bulk(b"token"), bulk(argument.token.encode())))
    flags = [
        (argument.optional, b"optional"),
        (argument.multiple, b"multiple"),
        (argument.repeats_token, b"multiple_token"),
    ]
    history = [simple(flag) for holds, flag in flags if holds]
    if history:
        fields.append((bulk(b"flags"), encoder.set(history)))
    if argument.parts:
        fields.append((bulk(b"arguments"), _arguments(argument.parts, encoder)))
    return encoder.map(fields)


def in_category(table: CommandTable, category: str) -> list[Command]:
    """The commands and subcommands of an ACL category, named without its @."""
    return [command for command in table.walk() if "@" + category in command.spec.acl_categories()]
