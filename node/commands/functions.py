"""The commands of the group scripting that deal with functions: see node.scripting.

Source: https://redis.io/commands/?group=scripting
"""

from node.base.errors import CommandError
from node.client.blocks import Block
from node.client.client import Client
from node.client.long_replies import LongReplies
from node.commands.scripting import declare_kill
from node.dataset.changes import EventClass
from node.engine.core.glob import glob_matches, shortened
from node.registry.args import syntax_error
from node.registry.help import help_reply
from node.registry.spec import (
    ALLOW_BUSY,
    DENYOOM,
    LOADING,
    NOSCRIPT,
    STALE,
    WRITE,
    Route,
    Trait,
    command,
    container,
)
from node.resp.encode import OK, array, bulk, bulks, integer, simple
from node.scripting.libraries import Library
from node.scripting.script_flags import FLAGS
from node.scripting.service import Scripting

_CATEGORIES = ("scripting",)
_EVERYWHERE = ("request_policy:all_shards", "response_policy:all_succeeded")


def _changed(client: Client) -> None:
    """Records a change, so that the command is propagated to replicas and the AOF like a write to a key."""
    client.changed(EventClass.GENERIC, b"", b"")


container(b"FUNCTION", group="scripting", since="7.0.0", summary="Commands that manage function libraries.")


@command(
    b"FUNCTION|LOAD", arity=-3, group="scripting", since="7.0.0", flags=NOSCRIPT | WRITE | DENYOOM,
    categories=_CATEGORIES, complexity="O(N), N: bytes of the library", tips=_EVERYWHERE,
    needs=Scripting, route=Route.SESSION,
)  # fmt: skip
def function_load(scripting: Scripting, client: Client, argv: list[bytes]) -> bytes:
    """Adds a library, or replaces one; returns its name."""
    for option in argv[2:-1]:
        if option.upper() != b"REPLACE":
            raise CommandError(b"ERR Unknown option given: %b" % option)
    name = scripting.load_library(argv[-1], len(argv) > 3, client.from_primary)
    _changed(client)
    return bulk(name)


@command(
    b"FUNCTION|DELETE", arity=3, group="scripting", since="7.0.0", flags=NOSCRIPT | WRITE,
    categories=_CATEGORIES, complexity="O(1)", tips=_EVERYWHERE, needs=Scripting, route=Route.SESSION,
)  # fmt: skip
def function_delete(scripting: Scripting, client: Client, argv: list[bytes]) -> bytes:
    """Removes a library with all of its functions."""
    scripting.libraries.delete(argv[2])
    _changed(client)
    return OK


@command(
    b"FUNCTION|FLUSH", arity=-2, group="scripting", since="7.0.0", flags=NOSCRIPT | WRITE, tips=_EVERYWHERE,
    categories=_CATEGORIES, complexity="O(N), N: functions", needs=Scripting, route=Route.SESSION,
)  # fmt: skip
def function_flush(scripting: Scripting, client: Client, argv: list[bytes]) -> bytes:
    """Removes every library."""
    if len(argv) > 3:
        raise CommandError(
            b"ERR unknown subcommand or wrong number of arguments for '%b'. Try FUNCTION HELP." % argv[1]
        )
    if len(argv) == 3 and argv[2].upper() not in (b"SYNC", b"ASYNC"):
        raise CommandError(b"ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
    scripting.flush_libraries()
    _changed(client)
    return OK


@command(
    b"FUNCTION|LIST", arity=-2, group="scripting", since="7.0.0", flags=NOSCRIPT, categories=_CATEGORIES,
    complexity="O(N), N: functions", tips=("nondeterministic_output_order",),
    needs=(Scripting, LongReplies), route=Route.SESSION, traits=Trait.QUIET,
)  # fmt: skip
def function_list(
    scripting: Scripting, replies: LongReplies, client: Client, argv: list[bytes]
) -> bytes | Block:
    """Returns the libraries with their functions, and on request their code."""
    with_code, pattern = False, None
    args = iter(argv[2:])
    for arg in args:
        option = arg.upper()
        if option == b"WITHCODE" and not with_code:
            with_code = True
        elif option == b"LIBRARYNAME" and pattern is None:
            pattern = next(args, None)
            if pattern is None:
                raise CommandError(b"ERR library name argument was not given")
        else:
            raise CommandError(b"ERR Unknown argument %b" % arg)
    libraries = () if scripting.loaded is None else scripting.libraries.by_name.values()  # starts no Lua
    pattern = pattern and shortened(pattern, nocase=True)
    listed = [
        library
        for library in libraries
        if pattern is None or glob_matches(pattern, library.name, nocase=True)
    ]
    return replies.array(client, listed, lambda library: _described(client, library, with_code))


def _described(client: Client, library: Library, with_code: bool) -> bytes:
    functions = [
        client.reply.map(
            [
                (bulk(b"name"), bulk(function.name)),
                (bulk(b"description"), client.reply.optional(function.description)),
                (
                    bulk(b"flags"),
                    client.reply.set([simple(name) for name, flag in FLAGS.items() if flag & function.flags]),
                ),
            ]
        )
        for function in library.functions.values()
    ]
    fields = [
        (bulk(b"library_name"), bulk(library.name)),
        (bulk(b"engine"), bulk(b"LUA")),
        (bulk(b"functions"), array(functions)),
    ]
    if with_code:
        fields.append((bulk(b"library_code"), bulk(library.text)))
    return client.reply.map(fields)


@command(
    b"FUNCTION|STATS", arity=2, group="scripting", since="7.0.0", flags=NOSCRIPT | ALLOW_BUSY,
    categories=_CATEGORIES, complexity="O(1)", needs=Scripting,
    tips=("nondeterministic_output", "request_policy:all_shards", "response_policy:special"),
    route=Route.SESSION,
)  # fmt: skip
def function_stats(scripting: Scripting, client: Client, _argv: list[bytes]) -> bytes:
    """Returns which function runs now, and how many there are."""
    reply = client.reply
    run = scripting.runs.running
    if run is not None and not run.is_function:
        raise CommandError(scripting.runs.busy_text())
    running = reply.null
    if run is not None:
        running = reply.map(
            [
                (bulk(b"name"), bulk(run.name)),
                (bulk(b"command"), bulks(run.argv)),
                (bulk(b"duration_ms"), integer(run.duration_ms)),
            ]
        )
    libraries, functions = scripting.function_counts()
    counts = reply.map(
        [
            (bulk(b"libraries_count"), integer(libraries)),
            (bulk(b"functions_count"), integer(functions)),
        ]
    )
    return reply.map(
        [(bulk(b"running_script"), running), (bulk(b"engines"), reply.map([(bulk(b"LUA"), counts)]))]
    )


declare_kill(
    b"FUNCTION|KILL", "7.0.0", "Stops the running function, unless it has written data.", wants_function=True
)


@command(
    b"FUNCTION|DUMP", arity=2, group="scripting", since="7.0.0", flags=NOSCRIPT, categories=_CATEGORIES,
    complexity="O(N), N: functions", needs=Scripting, route=Route.SESSION,
)  # fmt: skip
def function_dump(scripting: Scripting, _client: Client, _argv: list[bytes]) -> bytes:
    """Returns all libraries as a payload for FUNCTION RESTORE."""
    return bulk(scripting.dump())


@command(
    b"FUNCTION|RESTORE", arity=-3, group="scripting", since="7.0.0", flags=NOSCRIPT | WRITE | DENYOOM,
    categories=_CATEGORIES, complexity="O(N), N: functions",
    tips=_EVERYWHERE, needs=Scripting, route=Route.SESSION,
)  # fmt: skip
def function_restore(scripting: Scripting, client: Client, argv: list[bytes]) -> bytes:
    """Loads the libraries in a payload of FUNCTION DUMP."""
    if len(argv) > 4:
        raise syntax_error()
    policy = argv[3].upper() if len(argv) == 4 else b"APPEND"
    if policy not in (b"APPEND", b"REPLACE", b"FLUSH"):
        raise CommandError(
            b"ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE."
        )
    scripting.restore(argv[2], policy, client.from_primary)
    _changed(client)
    return OK


@command(
    b"FUNCTION|HELP", arity=2, group="scripting", since="7.0.0", flags=LOADING | STALE,
    categories=_CATEGORIES, complexity="O(1)", route=Route.ANYWHERE,
)  # fmt: skip
def function_help(_client: Client, _argv: list[bytes]) -> bytes:
    """Lists the subcommands."""
    return help_reply(
        "FUNCTION",
        (
            "LOAD [REPLACE] <FUNCTION CODE>",
            "    Load a library of functions.",
            "DELETE <LIBRARY NAME>",
            "    Delete a library.",
            "LIST [LIBRARYNAME PATTERN] [WITHCODE]",
            "    List each library's name, engine and functions, and optionally its code.",
            "STATS",
            "    Show the running function, and the number of libraries and functions.",
            "KILL",
            "    Stop the running function, unless it has written data.",
            "FLUSH [ASYNC|SYNC]",
            "    Delete all libraries.",
            "DUMP",
            "    Return all libraries as one payload.",
            "RESTORE <PAYLOAD> [FLUSH|APPEND|REPLACE]",
            "    Load the libraries in a payload. FLUSH deletes all existing libraries first, APPEND (the",
            "    default) keeps them, and REPLACE overwrites libraries with the same names.",
        ),
    )
