"""SLOWLOG and COMMANDLOG, which includes the slow log: see node.observe.commandlog."""

from node.base.errors import CommandError
from node.base.integers import INT64_MAX
from node.client.blocks import Block
from node.client.client import Client
from node.client.long_replies import LongReplies
from node.observe.commandlog import CallLog, CommandLog, LoggedCall
from node.registry.args import within
from node.registry.help import help_reply
from node.registry.spec import ADMIN, LOADING, STALE, Route, Trait, command, container
from node.resp.encode import OK, bulk, bulks
from node.resp.encode import integer as number

_FLAGS = ADMIN | LOADING | STALE
_ALL_NODES = "request_policy:all_nodes"
_DEFAULT_COUNT = 10
_COUNT_RANGE = b"ERR count should be greater than or equal to -1"

_NO_SUCH_LOG = b"ERR type should be one of the following: slow, large-request, large-reply"

container(b"SLOWLOG", group="server", since="2.2.12", summary="Commands for the slow log.")
container(
    b"COMMANDLOG",
    group="server",
    since="8.1.0",
    summary="A container for the logs of slow and large commands.",
)


@command(
    b"SLOWLOG|GET", arity=-2, group="server", since="2.2.12", flags=_FLAGS, needs=(CommandLog, LongReplies),
    complexity="O(N), N: entries returned", tips=(_ALL_NODES, "nondeterministic_output"), route=Route.SESSION,
    traits=Trait.QUIET,
)  # fmt: skip
def get(logs: CommandLog, replies: LongReplies, client: Client, argv: list[bytes]) -> bytes | Block:
    """Returns the newest entries of the slow log."""
    if len(argv) > 3:
        raise CommandError(
            b"ERR unknown subcommand or wrong number of arguments for '%b'. Try SLOWLOG HELP." % argv[1][:128]
        )
    count = within(argv[2], -1, INT64_MAX, _COUNT_RANGE) if len(argv) == 3 else _DEFAULT_COUNT
    return replies.array(client, _latest(logs.slow, client, count), _entry)


def _latest(log: CallLog, client: Client, count: int) -> list[LoggedCall]:
    return log.share(count) if client.origin_id else log.latest(count)


def _length(log: CallLog, client: Client) -> bytes:
    return number(len(log.share(-1) if client.origin_id else log))


def _entry(entry: LoggedCall) -> bytes:
    numbers = b"*6\r\n:%d\r\n:%d\r\n:%d\r\n" % (entry.id, entry.at_us // 1_000_000, entry.cost)
    return numbers + bulks(entry.argv) + bulk(entry.address) + bulk(entry.name)


@command(
    b"SLOWLOG|LEN", arity=2, group="server", since="2.2.12", flags=_FLAGS, needs=CommandLog,
    complexity="O(1)", tips=(_ALL_NODES, "response_policy:agg_sum", "nondeterministic_output"),
    route=Route.SESSION, traits=Trait.QUIET,
)  # fmt: skip
def len_(logs: CommandLog, client: Client, _argv: list[bytes]) -> bytes:
    """Returns how many slow requests the log holds."""
    return _length(logs.slow, client)


@command(
    b"SLOWLOG|RESET", arity=2, group="server", since="2.2.12", flags=_FLAGS, needs=CommandLog,
    complexity="O(N), N: entries",
    tips=(_ALL_NODES, "response_policy:all_succeeded"), route=Route.SESSION,
)  # fmt: skip
def reset(logs: CommandLog, _client: Client, _argv: list[bytes]) -> bytes:
    """Clears the slow log."""
    logs.slow.reset()
    return OK


@command(
    b"SLOWLOG|HELP", arity=2, group="server", since="6.2.0", flags=LOADING | STALE, complexity="O(1)",
    route=Route.ANYWHERE,
)  # fmt: skip
def help_(_client: Client, _argv: list[bytes]) -> bytes:
    """Returns helpful text about the subcommands."""
    return help_reply(
        "SLOWLOG",
        (
            "GET [<count>]",
            "    Return the newest <count> entries (default: 10; -1 for all). Each has an ID, the Unix time,",
            "    the duration in microseconds, the request, and the client's address and name.",
            "LEN",
            "    Return how many entries there are.",
            "RESET",
            "    Remove all entries.",
        ),
    )


# COMMANDLOG


def _log(logs: CommandLog, name: bytes) -> CallLog:
    log = logs.by_name.get(name.lower())
    if log is None:
        raise CommandError(_NO_SUCH_LOG)
    return log


@command(
    b"COMMANDLOG|GET", arity=4, group="server", since="8.1.0", flags=_FLAGS, needs=(CommandLog, LongReplies),
    complexity="O(N), N: entries returned", tips=(_ALL_NODES, "nondeterministic_output"), route=Route.SESSION,
)  # fmt: skip
def get_of(logs: CommandLog, replies: LongReplies, client: Client, argv: list[bytes]) -> bytes | Block:
    """Returns the newest entries of one of the logs."""
    count = within(argv[2], -1, INT64_MAX, _COUNT_RANGE)
    return replies.array(client, _latest(_log(logs, argv[3]), client, count), _entry)


@command(
    b"COMMANDLOG|LEN", arity=3, group="server", since="8.1.0", flags=_FLAGS, needs=CommandLog,
    complexity="O(1)", tips=(_ALL_NODES, "response_policy:agg_sum", "nondeterministic_output"),
    route=Route.SESSION,
)  # fmt: skip
def len_of(logs: CommandLog, client: Client, argv: list[bytes]) -> bytes:
    """Returns the number of entries in one of the logs."""
    return _length(_log(logs, argv[2]), client)


@command(
    b"COMMANDLOG|RESET", arity=3, group="server", since="8.1.0", flags=_FLAGS, needs=CommandLog,
    complexity="O(N), N: entries",
    tips=(_ALL_NODES, "response_policy:all_succeeded"), route=Route.SESSION,
)  # fmt: skip
def reset_of(logs: CommandLog, _client: Client, argv: list[bytes]) -> bytes:
    """Clears one of the logs."""
    _log(logs, argv[2]).reset()
    return OK


@command(
    b"COMMANDLOG|HELP", arity=2, group="server", since="8.1.0", flags=LOADING | STALE, complexity="O(1)",
    route=Route.ANYWHERE,
)  # fmt: skip
def help_of(_client: Client, _argv: list[bytes]) -> bytes:
    """Returns helpful text about the subcommands."""
    return help_reply(
        "COMMANDLOG",
        (
            "GET <count> <type>",
            "    Return the newest <count> entries of a log (-1 for all). Each has an ID, the Unix time,",
            "    the cost, the request, and the client's address and name. <type> is one of:",
            "    * slow: slow commands; the cost is in microseconds.",
            "    * large-request: commands with a large request; the cost is in bytes.",
            "    * large-reply: commands with a large reply; the cost is in bytes.",
            "LEN <type>",
            "    Return how many entries there are.",
            "RESET <type>",
            "    Remove all entries.",
        ),
    )
