"""CLIENT: inspecting, killing, pausing and unblocking connections.

The subcommands for client-side caching are in tracking.py, and those that name a connection in identity.pyx.
"""

from collections.abc import Callable

from node.acl.service import Acl
from node.base.errors import CommandError
from node.base.integers import INT64_MAX
from node.client.blocks import Block
from node.client.client import Client, ReplyMode
from node.client.lines import LISTED_AT_ONCE, client_line, client_lines
from node.client.long_replies import LongReplies
from node.client.registry import Clients
from node.commands.client_filters import NOT_POSITIVE_ID, FilterContext, chosen
from node.config.config import Config
from node.config.limits import argument_limit
from node.config.table import IMPORT_MODE
from node.registry.args import SYNTAX, integer
from node.registry.help import help_reply
from node.registry.spec import ADMIN, ALLOW_BUSY, LOADING, NOSCRIPT, STALE, Route, Trait, command, container
from node.resp.encode import OK, ONE, ZERO, error
from node.resp.encode import integer as number

_FLAGS = NOSCRIPT | LOADING | STALE
_ADMIN = ADMIN | _FLAGS
_CONNECTION = ("connection",)
_EVERYWHERE = ("request_policy:all_nodes", "response_policy:all_succeeded")
_OVER_CLIENTS = "O(N), N: clients"
UNBLOCKED = b"UNBLOCKED client unblocked via CLIENT UNBLOCK"
PAUSED_BY_CLIENT = "client"

container(b"CLIENT", group="connection", since="2.4.0", summary="Commands that manage client connections.")


def _on_or_off(arg: bytes) -> bool:
    if arg.lower() not in (b"on", b"off"):
        raise CommandError(SYNTAX)
    return arg.lower() == b"on"


def _too_many_arguments(argv: list[bytes]) -> CommandError:
    return CommandError(
        b"ERR unknown subcommand or wrong number of arguments for '%b'. Try CLIENT HELP." % argv[1][:128]
    )


# Listing clients


@command(
    b"CLIENT|INFO", arity=2, group="connection", since="6.2.0", flags=_FLAGS, categories=_CONNECTION,
    complexity="O(1)", tips=("nondeterministic_output",), needs=Clients, route=Route.HERE, traits=Trait.QUIET,
)  # fmt: skip
def info(clients: Clients, client: Client, argv: list[bytes]) -> bytes:
    """Describes this connection."""
    return client.reply.verbatim(client_line(client, clients.clock.steady_ms, argv) + b"\n")


@command(
    b"CLIENT|LIST", arity=-2, group="connection", since="2.4.0", flags=_ADMIN, categories=_CONNECTION,
    complexity=_OVER_CLIENTS, tips=("nondeterministic_output",), needs=(Clients, Acl, LongReplies),
    route=Route.SESSION, traits=Trait.QUIET,
)  # fmt: skip
def list_(
    clients: Clients, acl: Acl, replies: LongReplies, client: Client, argv: list[bytes]
) -> bytes | Block:
    """Describes open connections."""
    now_ms = clients.clock.steady_ms
    if len(argv) == 2 and not client.origin_id:
        candidates, fits = list(clients.by_id.values()), None
    else:
        asked = FilterContext(client, acl, now_ms)
        candidates, fits = chosen(clients, asked, argv[2:], skip_me=False, not_an_id=b"ERR Invalid client ID")
    if len(candidates) > LISTED_AT_ONCE:
        return _list_in_slices(clients, replies, client, argv, candidates, fits)
    listed = candidates if fits is None else list(filter(fits, candidates))
    return client.reply.verbatim(client_lines(listed, now_ms, client, argv))


def _list_in_slices(
    clients: Clients,
    replies: LongReplies,
    caller: Client,
    argv: list[bytes],
    candidates: list[Client],
    fits: Callable[[Client], bool] | None,
) -> bytes | Block:
    now_ms, encoder = clients.clock.steady_ms, caller.reply
    # The caller's own line is built now, before it is blocked.
    own = client_line(caller, now_ms, argv) + b"\n" if fits is None or fits(caller) else b""

    def line(client: Client) -> bytes:
        if client is caller:
            return own
        if client.id not in clients.by_id or (fits is not None and not fits(client)):
            return b""
        return client_line(client, now_ms) + b"\n"

    def framed(chunks: list[bytes]) -> list[bytes]:
        return [encoder.verbatim_head(sum(map(len, chunks))), *chunks, b"\r\n"]

    return replies.answer(caller, map(line, candidates), framed)


# Attributes that a client sets


@command(
    b"CLIENT|REPLY", arity=3, group="connection", since="3.2.0", flags=_FLAGS, categories=_CONNECTION,
    complexity="O(1)", route=Route.HERE, traits=Trait.QUIET | Trait.RUNS_IN_WORKER,
)  # fmt: skip
def reply(client: Client, argv: list[bytes]) -> bytes:
    """Turns replies on or off, or skips the reply to the next command."""
    client, mode = client, argv[2].upper()
    if mode == b"ON":
        client.reply_mode = ReplyMode.ON
    elif mode == b"OFF":
        client.reply_mode = ReplyMode.OFF
    elif mode != b"SKIP":
        raise CommandError(SYNTAX)
    elif client.reply_mode is not ReplyMode.OFF:
        client.reply_mode = ReplyMode.SKIP_NEXT
    return OK


@command(
    b"CLIENT|NO-EVICT", arity=3, group="connection", since="7.0.0", flags=_ADMIN, categories=_CONNECTION,
    complexity="O(1)", route=Route.HERE, traits=Trait.QUIET | Trait.RUNS_IN_WORKER,
)  # fmt: skip
def no_evict(client: Client, argv: list[bytes]) -> bytes:
    """Protects the connection from being closed to free memory."""
    client.no_evict = _on_or_off(argv[2])
    return OK


@command(
    b"CLIENT|NO-LIMIT", arity=3, group="connection", since="1.0.0", flags=_ADMIN, categories=_CONNECTION,
    complexity="O(1)", needs=Config, route=Route.ONE_NODE,
)  # fmt: skip
def no_limit(config: Config, client: Client, argv: list[bytes]) -> bytes:
    """Lets this connection send requests of any size, such as the RESTORE of a large collection."""
    client.limit_requests(INT64_MAX if _on_or_off(argv[2]) else argument_limit(config))
    return OK


@command(
    b"CLIENT|NO-TOUCH", arity=3, group="connection", since="7.2.0", flags=_FLAGS, categories=_CONNECTION,
    complexity="O(1)", route=Route.HERE, traits=Trait.QUIET | Trait.RUNS_IN_WORKER,
)  # fmt: skip
def no_touch(client: Client, argv: list[bytes]) -> bytes:
    """Chooses whether this connection's commands count as uses of their keys."""
    client.no_touch = _on_or_off(argv[2])
    return OK


@command(
    b"CLIENT|IMPORT-SOURCE", arity=3, group="connection", since="8.1.0", flags=_FLAGS, categories=_CONNECTION,
    complexity="O(1)", needs=Config, route=Route.ONE_NODE,
)  # fmt: skip
def import_source(config: Config, client: Client, argv: list[bytes]) -> bytes:
    """Marks this connection as importing data, which lets it see expired keys."""
    if argv[2].lower() != b"off" and not config[IMPORT_MODE]:
        raise CommandError(b"ERR Server is not in import mode")
    client.imports = _on_or_off(argv[2])
    return OK


@command(
    b"CLIENT|CAPA", arity=-3, group="connection", since="8.0.0", flags=_FLAGS | ALLOW_BUSY,
    categories=_CONNECTION, complexity="O(1)", route=Route.HERE, traits=Trait.QUIET | Trait.RUNS_IN_WORKER,
)  # fmt: skip
def capa(client: Client, argv: list[bytes]) -> bytes:
    """Declares the client's capabilities.

    With `redirect`, a replica outside a cluster redirects the client to its primary. Unknown capabilities are
    ignored. Source: https://valkey.io/commands/client-capa/
    """
    if any(arg.lower() == b"redirect" for arg in argv[2:]):
        client.follows_redirects = True
    return OK


# Acting on other clients


@command(
    b"CLIENT|KILL", arity=-3, group="connection", since="2.4.0", flags=_ADMIN, categories=_CONNECTION,
    complexity=_OVER_CLIENTS, needs=(Clients, Acl), route=Route.SESSION,
)  # fmt: skip
def kill(clients: Clients, acl: Acl, client: Client, argv: list[bytes]) -> bytes:
    """Closes connections."""
    caller = client
    if len(argv) == 3:
        killed = [client for client in clients if client.address == argv[2]]
        if not killed:
            raise CommandError(b"ERR No such client")
        _kill(killed, caller)
        return OK
    asked = FilterContext(caller, acl, clients.clock.steady_ms)
    candidates, fits = chosen(clients, asked, argv[2:], skip_me=True, not_an_id=NOT_POSITIVE_ID)
    killed = list(filter(fits, candidates))
    _kill(killed, caller)
    return number(len(killed))


def _kill(clients: list[Client], caller: Client) -> None:
    """Closes the connections; the caller's own is closed after its reply."""
    for client in clients:
        if client is caller or client.id == caller.origin_id:
            client.close_after_reply()
        else:
            client.close()


@command(
    b"CLIENT|PAUSE", arity=-3, group="connection", since="3.0.0", flags=_ADMIN, categories=_CONNECTION,
    complexity="O(1)", needs=Clients, route=Route.ONE_NODE,
)  # fmt: skip
def pause(clients: Clients, client: Client, argv: list[bytes]) -> bytes:
    """Pauses all commands, or only writes, for some milliseconds."""
    if len(argv) > 4:
        raise _too_many_arguments(argv)
    mode = argv[3].upper() if len(argv) == 4 else b"ALL"
    if mode not in (b"WRITE", b"ALL"):
        raise CommandError(b"ERR CLIENT PAUSE mode must be WRITE or ALL")
    timeout_ms = integer(argv[2], b"ERR timeout is not an integer or out of range")
    if timeout_ms < 0:
        raise CommandError(b"ERR timeout is negative")
    if timeout_ms > INT64_MAX - client.now_ms:
        raise CommandError(b"ERR timeout is out of range")
    clients.pause(PAUSED_BY_CLIENT, clients.clock.steady_after(timeout_ms), all_commands=mode == b"ALL")
    return OK


@command(
    b"CLIENT|UNPAUSE", arity=2, group="connection", since="6.2.0", flags=_ADMIN, categories=_CONNECTION,
    complexity="O(N), N: blocked clients", needs=Clients, route=Route.ONE_NODE,
)  # fmt: skip
def unpause(clients: Clients, _client: Client, _argv: list[bytes]) -> bytes:
    """Resumes the commands paused by CLIENT PAUSE."""
    clients.unpause(PAUSED_BY_CLIENT)
    return OK


@command(
    b"CLIENT|UNBLOCK", arity=-3, group="connection", since="5.0.0", flags=_ADMIN, categories=_CONNECTION,
    complexity="O(1)", needs=Clients, route=Route.SESSION,
)  # fmt: skip
def unblock(clients: Clients, caller: Client, argv: list[bytes]) -> bytes:
    """Unblocks a client in a blocking command, with a timeout or an error."""
    if len(argv) > 4:
        raise _too_many_arguments(argv)
    reason = argv[3].upper() if len(argv) == 4 else b"TIMEOUT"
    if reason not in (b"TIMEOUT", b"ERROR"):
        raise CommandError(b"ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
    wanted = integer(argv[2])
    client = clients.by_id.get(wanted)
    if caller.origin_id and wanted:  # for a proxy port: the client may wait here by way of its link
        client = next((each for each in clients if each.origin_id == wanted and each.blocked), client)
    if client is None or client.blocked is None or not client.blocked.may_time_out:
        is_elsewhere = caller.origin_id and client is not None and client.blocks_remotely
        return number(-1) if is_elsewhere else ZERO  # see node.proxy.commands.client
    if reason == b"ERROR":
        clients.unblock(client, error(UNBLOCKED))
    else:
        clients.time_out(client)
    return ONE


@command(
    b"CLIENT|HELP", arity=2, group="connection", since="5.0.0", flags=LOADING | STALE,
    categories=_CONNECTION, complexity="O(1)", route=Route.ANYWHERE,
)  # fmt: skip
def help_(_client: Client, _argv: list[bytes]) -> bytes:
    """Returns helpful text about the subcommands."""
    return help_reply("CLIENT", _HELP)


_HELP = (
    "CACHING (YES|NO)",
    "    Choose whether the keys read by the next command are tracked, in OPTIN or OPTOUT mode.",
    "CAPA <capability> [<capability> ...]",
    "    Declare client capabilities. REDIRECT: a replica outside a cluster may redirect it to the primary.",
    "GETNAME",
    "    Return the name of this connection.",
    "GETREDIR",
    "    Return the ID of the connection that receives this connection's invalidation messages.",
    "ID",
    "    Return this connection's ID.",
    "IMPORT-SOURCE (ON|OFF)",
    "    Mark this connection as importing data, so that it sees expired keys. Needs import-mode yes.",
    "INFO",
    "    Describe this connection.",
    "KILL <ip:port>",
    "    Close the connection that comes from <ip:port>.",
    "KILL <option> <value> [<option> <value> [...]]",
    "    Close all connections that match every option, except the caller. See LIST for the options.",
    "LIST [<option> <value> [<option> <value> [...]]]",
    "    Describe all connections, or only the connections that match every option:",
    "    * ADDR (<ip:port>|<unixsocket>:0): connected from this address.",
    "    * CAPA <letters>: with these capabilities; r is CAPA REDIRECT.",
    "    * DB <number>: with this database selected.",
    "    * FLAGS <letters>: with all of these flags.",
    "    * ID <client-id> [<client-id> ...]: with one of these IDs.",
    "    * IDLE <seconds>: idle for at least this long.",
    "    * IP <ip>: connected from this IP address, on any port.",
    "    * LADDR (<ip:port>|<unixsocket>:0): connected to this local address.",
    "    * LIB-NAME <name>, LIB-VER <version>: using this library or version.",
    "    * MAXAGE <seconds>: at least this old.",
    "    * NAME <name>: with this name.",
    "    * SKIPME (YES|NO): whether to leave out the caller.",
    "    * TYPE (NORMAL|PRIMARY|REPLICA|PUBSUB): of this type.",
    "    * USER <username>: authenticated as this user.",
    "    All options except IDLE, MAXAGE and SKIPME can be negated, for example NOT-NAME <name>.",
    "NO-EVICT (ON|OFF)",
    "    Protect this connection from being closed to free memory.",
    "NO-LIMIT (ON|OFF)",
    "    Exempt this connection's requests from proto-max-bulk-len and client-query-buffer-limit.",
    "NO-TOUCH (ON|OFF)",
    "    Do not count this connection's commands as uses of their keys.",
    "PAUSE <milliseconds> [WRITE|ALL]",
    "    Pause all commands, or only writes.",
    "REPLY (ON|OFF|SKIP)",
    "    Turn replies to this connection on or off, or skip the next reply.",
    "SETINFO (LIB-NAME|LIB-VER) <value>",
    "    Set the name or version of the client's library.",
    "SETNAME <name>",
    "    Name this connection.",
    "TRACKING (ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <prefix> [...]]",
    "         [OPTIN] [OPTOUT] [NOLOOP]",
    "    Turn invalidation messages on or off, for keys read by this connection or matching a prefix.",
    "TRACKINGINFO",
    "    Describe this connection's tracking settings.",
    "UNBLOCK <client-id> [TIMEOUT|ERROR]",
    "    Unblock a client that is waiting in a blocking command.",
    "UNPAUSE",
    "    Resume the commands paused by PAUSE.",
)
