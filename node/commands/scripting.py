"""The commands of the group scripting that run scripts: see node.scripting.

Source: https://redis.io/commands/?group=scripting
"""

from node.base.errors import CommandError
from node.client.client import Client
from node.registry.args import SYNTAX
from node.registry.help import help_reply
from node.registry.spec import ALLOW_BUSY, LOADING, NOSCRIPT, STALE, Route, command, container
from node.resp.encode import OK, bulk
from node.scripting.service import Scripting

_CATEGORIES = ("scripting",)
container(b"SCRIPT", group="scripting", since="2.6.0", summary="Commands that manage Lua scripts.")


@command(
    b"SCRIPT|LOAD", arity=3, group="scripting", since="2.6.0", flags=NOSCRIPT | STALE, categories=_CATEGORIES,
    complexity="O(N), N: bytes of the script",
    tips=("request_policy:all_nodes", "response_policy:all_succeeded"), needs=Scripting, route=Route.SESSION,
)  # fmt: skip
def script_load(scripting: Scripting, client: Client, argv: list[bytes]) -> bytes:
    """Keeps a script without running it; returns its SHA-1."""
    name = scripting.load_script(argv[2])
    if client.origin_id:  # a proxy loads it on every node
        scripting.scripts.by_name[name].is_shared = True
    return bulk(name)


@command(
    b"SCRIPT|FLUSH", arity=-2, group="scripting", since="2.6.0", flags=NOSCRIPT, categories=_CATEGORIES,
    complexity="O(N), N: scripts",
    tips=("request_policy:all_nodes", "response_policy:all_succeeded"), needs=Scripting, route=Route.SESSION,
)  # fmt: skip
def script_flush(scripting: Scripting, _client: Client, argv: list[bytes]) -> bytes:
    """Makes the node forget all scripts."""
    if len(argv) > 3 or (len(argv) == 3 and argv[2].upper() not in (b"SYNC", b"ASYNC")):
        raise CommandError(b"ERR SCRIPT FLUSH only support SYNC|ASYNC option")
    scripting.flush_scripts()
    return OK


def declare_kill(name: bytes, since: str, summary: str, *, wants_function: bool) -> None:
    """Declares SCRIPT KILL or FUNCTION KILL; each refuses to kill what the other is for."""

    def kill(scripting: Scripting, _client: Client, _argv: list[bytes]) -> bytes:
        scripting.runs.kill(wants_function)
        return OK

    kill.__doc__ = summary
    command(
        name, arity=2, group="scripting", since=since, flags=NOSCRIPT | ALLOW_BUSY, categories=_CATEGORIES,
        complexity="O(1)", needs=Scripting, route=Route.SESSION,
        tips=("request_policy:all_shards", "response_policy:one_succeeded"),
    )(kill)  # fmt: skip


declare_kill(
    b"SCRIPT|KILL", "2.6.0", "Stops the running script, unless it has written data.", wants_function=False
)


@command(
    b"SCRIPT|SHOW", arity=3, group="scripting", since="8.0.0", flags=NOSCRIPT | STALE, categories=_CATEGORIES,
    complexity="O(1).", needs=Scripting, route=Route.SESSION,
)  # fmt: skip
def script_show(scripting: Scripting, _client: Client, argv: list[bytes]) -> bytes:
    """Shows the text of a server-side Lua script in the script cache."""
    script = scripting.scripts.by_name.get(argv[2].lower())
    if script is None:
        raise CommandError(b"NOSCRIPT No matching script.")
    return bulk(script.text)


@command(
    b"SCRIPT|DEBUG", arity=3, group="scripting", since="3.2.0", flags=NOSCRIPT, categories=_CATEGORIES,
    complexity="O(1)", needs=Scripting, route=Route.ONE_NODE,
)  # fmt: skip
def script_debug(scripting: Scripting, client: Client, argv: list[bytes]) -> bytes:
    """Chooses whether this client's next script runs under the debugger."""
    mode = argv[2].upper()
    if mode not in (b"YES", b"SYNC", b"NO"):
        raise CommandError(b"ERR Use SCRIPT DEBUG YES/SYNC/NO")
    if mode == b"NO":
        scripting.debugger.forget(client)
    else:
        scripting.debugger.want(client, keeps=mode == b"SYNC")
    return OK


@command(
    b"SCRIPT|CONFINE", arity=3, group="scripting", since="1.0.0", categories=_CATEGORIES, complexity="O(1)",
    flags=NOSCRIPT | LOADING | STALE | ALLOW_BUSY, needs=Scripting, route=Route.ONE_NODE,
)  # fmt: skip
def script_confine(scripting: Scripting, client: Client, argv: list[bytes]) -> bytes:
    """Keeps this connection's scripts and functions to the slot of their keys, as a proxy port does."""
    if scripting.exchange is None:
        raise CommandError(b"ERR This instance has cluster support disabled")
    if argv[2].upper() not in (b"ON", b"OFF"):
        raise CommandError(SYNTAX)
    (scripting.confined.add if argv[2].upper() == b"ON" else scripting.confined.discard)(client)
    return OK


@command(
    b"SCRIPT|HELP", arity=2, group="scripting", since="5.0.0", flags=LOADING | STALE, categories=_CATEGORIES,
    complexity="O(1)", route=Route.ANYWHERE,
)  # fmt: skip
def script_help(_client: Client, _argv: list[bytes]) -> bytes:
    """Lists the subcommands."""
    return help_reply(
        "SCRIPT",
        (
            "CONFINE (ON|OFF)",
            "    Keep this connection's scripts to the slot of their keys, as a proxy port does.",
            "DEBUG (YES|SYNC|NO)",
            "    Set the debug mode for subsequent scripts executed.",
            "EXISTS <sha1> [<sha1> ...]",
            "    Check which scripts are in the script cache.",
            "FLUSH [ASYNC|SYNC]",
            "    Empty the script cache.",
            "KILL",
            "    Stop the running script, unless it has written data.",
            "LOAD <script>",
            "    Add a script to the cache without running it.",
            "SHOW <sha1>",
            "    Return the source of a cached script.",
        ),
    )
