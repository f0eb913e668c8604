"""The commands of the group scripting that deal with functions: see node.scripting.

Source: https://redis.io/commands/?group=scripting
"""

from __future__ import annotations

from node.base.errors import CommandError
from node.client.long_replies import LongReplies
from node.commands.scripting import declare_kill
from node.keyspace.changes import EventClass
from node.registry.args import syntax_error
from node.registry.help import help_reply
from node.registry.keyspec import counted_keys
from node.registry.spec import (
    ACCESS,
    ALLOW_BUSY,
    DENYOOM,
    LOADING,
    MAY_REPLICATE,
    NO_MANDATORY_KEYS,
    NOSCRIPT,
    READONLY,
    RO,
    RW,
    SKIP_MONITOR,
    STALE,
    UPDATE,
    WRITE,
    command,
    container,
)
from node.resp.encode import OK, array, bulk, bulks, integer, simple
from node.scripting.libraries import Library
from node.scripting.script_flags import FLAGS
from node.scripting.service import Scripting
from node.client.call import Call
from node.client.session import Block
from node.values.glob import compile_glob

_CATEGORIES = ("scripting",)
_RUNS = NOSCRIPT | STALE | SKIP_MONITOR | NO_MANDATORY_KEYS
_COST = "Depends on the function"
_WORST = "We cannot tell how the keys will be used so we assume the worst, "
_EVERYWHERE = ("request_policy:all_shards", "response_policy:all_succeeded")


def _changed(call: Call) -> None:
    """Records a change, so that the command is propagated to replicas and the AOF like a write to a key."""
    call.changed(EventClass.GENERIC, b"", b"")


@command(
    b"FCALL", arity=-3, group="scripting", since="7.0.0", flags=_RUNS | MAY_REPLICATE, complexity=_COST,
    keys=[counted_keys(2, RW | ACCESS | UPDATE, _WORST + "RW and UPDATE")], categories=_CATEGORIES,
    needs=Scripting,
)  # fmt: skip
def fcall(scripting: Scripting, call: Call, argv: list[bytes]) -> bytes:
    """Runs a function of a loaded library."""
    return scripting.fcall(call.session, argv, read_only=False)


@command(
    b"FCALL_RO", arity=-3, group="scripting", since="7.0.0", flags=_RUNS | READONLY, complexity=_COST,
    keys=[counted_keys(2, RO | ACCESS, _WORST + "RO and ACCESS")], categories=_CATEGORIES, needs=Scripting,
)  # fmt: skip
def fcall_ro(scripting: Scripting, call: Call, argv: list[bytes]) -> bytes:
    """Runs a function that is declared not to write."""
    return scripting.fcall(call.session, argv, read_only=True)


container(b"FUNCTION", group="scripting", since="7.0.0", summary="Commands that manage function libraries.")


@command(
    b"FUNCTION|LOAD", arity=-3, group="scripting", since="7.0.0", flags=NOSCRIPT | WRITE | DENYOOM,
    categories=_CATEGORIES, complexity="O(N), N: bytes of the library", tips=_EVERYWHERE,
    needs=Scripting,
)  # fmt: skip
def function_load(scripting: Scripting, call: Call, argv: list[bytes]) -> bytes:
    """Adds a library, or replaces one; returns its name."""
    for option in argv[2:-1]:
        if option.upper() != b"REPLACE":
            raise CommandError(b"ERR Unknown option given: %b" % option)
    name = scripting.load_library(argv[-1], len(argv) > 3, call.session.from_primary)
    _changed(call)
    return bulk(name)


@command(
    b"FUNCTION|DELETE", arity=3, group="scripting", since="7.0.0", flags=NOSCRIPT | WRITE,
    categories=_CATEGORIES, complexity="O(1)", tips=_EVERYWHERE, needs=Scripting,
)  # fmt: skip
def function_delete(scripting: Scripting, call: Call, argv: list[bytes]) -> bytes:
    """Removes a library with all of its functions."""
    scripting.libraries.delete(argv[2])
    _changed(call)
    return OK


@command(
    b"FUNCTION|FLUSH", arity=-2, group="scripting", since="7.0.0", flags=NOSCRIPT | WRITE, tips=_EVERYWHERE,
    categories=_CATEGORIES, complexity="O(N), N: functions", needs=Scripting,
)  # fmt: skip
def function_flush(scripting: Scripting, call: Call, argv: list[bytes]) -> bytes:
    """Removes every library."""
    if len(argv) > 3:
        raise CommandError(
            b"ERR unknown subcommand or wrong number of arguments for '%b'. Try FUNCTION HELP." % argv[1]
        )
    if len(argv) == 3 and argv[2].upper() not in (b"SYNC", b"ASYNC"):
        raise CommandError(b"ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
    scripting.flush_libraries()
    _changed(call)
    return OK


@command(
    b"FUNCTION|LIST", arity=-2, group="scripting", since="7.0.0", flags=NOSCRIPT, categories=_CATEGORIES,
    complexity="O(N), N: functions", tips=("nondeterministic_output_order",),
    needs=(Scripting, LongReplies),
)  # fmt: skip
def function_list(scripting: Scripting, replies: LongReplies, call: Call, argv: list[bytes]) -> bytes | Block:
    """Returns the libraries with their functions, and on request their code."""
    with_code, pattern = False, None
    words = iter(argv[2:])
    for word in words:
        option = word.upper()
        if option == b"WITHCODE" and not with_code:
            with_code = True
        elif option == b"LIBRARYNAME" and pattern is None:
            pattern = next(words, None)
            if pattern is None:
                raise CommandError(b"ERR library name argument was not given")
        else:
            raise CommandError(b"ERR Unknown argument %b" % word)
    matches = None if pattern is None else compile_glob(pattern, nocase=True)
    libraries = () if scripting.loaded is None else scripting.libraries.by_name.values()  # starts no Lua
    listed = [library for library in libraries if matches is None or matches(library.name)]
    return replies.array(call.session, listed, lambda library: _described(call, library, with_code))


def _described(call: Call, library: Library, with_code: bool) -> bytes:
    functions = [
        call.reply.map(
            [
                (bulk(b"name"), bulk(function.name)),
                (bulk(b"description"), call.reply.optional(function.description)),
                (
                    bulk(b"flags"),
                    call.reply.set([simple(name) for name, flag in FLAGS.items() if flag & function.flags]),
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
    return call.reply.map(fields)


@command(
    b"FUNCTION|STATS", arity=2, group="scripting", since="7.0.0", flags=NOSCRIPT | ALLOW_BUSY,
    categories=_CATEGORIES, complexity="O(1)", needs=Scripting,
    tips=("nondeterministic_output", "request_policy:all_shards", "response_policy:special"),
)  # fmt: skip
def function_stats(scripting: Scripting, call: Call, _argv: list[bytes]) -> bytes:
    """Returns which function runs now, and how many there are."""
    reply = call.reply
    run = scripting.runs.current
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
    complexity="O(N), N: functions", needs=Scripting,
)  # fmt: skip
def function_dump(scripting: Scripting, _call: Call, _argv: list[bytes]) -> bytes:
    """Returns all libraries as a payload for FUNCTION RESTORE."""
    return bulk(scripting.dump())


@command(
    b"FUNCTION|RESTORE", arity=-3, group="scripting", since="7.0.0", flags=NOSCRIPT | WRITE | DENYOOM,
    categories=_CATEGORIES, complexity="O(N), N: functions",
    tips=_EVERYWHERE, needs=Scripting,
)  # fmt: skip
def function_restore(scripting: Scripting, call: Call, argv: list[bytes]) -> bytes:
    """Loads the libraries in a payload of FUNCTION DUMP."""
    if len(argv) > 4:
        raise syntax_error()
    policy = argv[3].upper() if len(argv) == 4 else b"APPEND"
    if policy not in (b"APPEND", b"REPLACE", b"FLUSH"):
        raise CommandError(
            b"ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE."
        )
    scripting.restore(argv[2], policy, call.session.from_primary)
    _changed(call)
    return OK


@command(
    b"FUNCTION|HELP", arity=2, group="scripting", since="7.0.0", flags=LOADING | STALE,
    categories=_CATEGORIES, complexity="O(1)",
)  # fmt: skip
def function_help(_call: Call, _argv: list[bytes]) -> bytes:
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
