"""LATENCY: spikes (node.observe.latency) and how long commands take (node.observe.commandstats)."""

from node.base.errors import CommandError
from node.client.blocks import Block
from node.client.client import Client
from node.client.long_replies import LongReplies
from node.observe.commandstats import CommandTimer
from node.observe.latency import LatencyMonitor
from node.registry.command import Command
from node.registry.help import help_reply
from node.registry.registry import CommandTable
from node.registry.spec import ADMIN, LOADING, NOSCRIPT, STALE, Route, Trait, command, container
from node.resp.encode import array, bulk
from node.resp.encode import integer as number

_FLAGS = ADMIN | NOSCRIPT | LOADING | STALE
_TIPS = ("nondeterministic_output", "request_policy:all_nodes", "response_policy:special")

container(b"LATENCY", group="server", since="2.8.13", summary="Commands that report on latency.")


@command(
    b"LATENCY|LATEST", arity=2, group="server", since="2.8.13", flags=_FLAGS, complexity="O(1)", tips=_TIPS,
    needs=LatencyMonitor, route=Route.SESSION, traits=Trait.QUIET,
)  # fmt: skip
def latest(latency: LatencyMonitor, _client: Client, _argv: list[bytes]) -> bytes:
    """Returns the latest spike of each event, and its worst."""
    return array(
        [
            array([bulk(name), number(last.at_s), number(last.took_ms), number(event.worst_ms)])
            for name, event in latency.events.items()
            for last in (event.spikes[-1],)
        ]
    )


@command(
    b"LATENCY|HISTORY", arity=3, group="server", since="2.8.13", flags=_FLAGS, complexity="O(1)", tips=_TIPS,
    needs=LatencyMonitor, route=Route.SESSION,
)  # fmt: skip
def history(latency: LatencyMonitor, _client: Client, argv: list[bytes]) -> bytes:
    """Returns the spikes of an event."""
    event = latency.events.get(argv[2])
    spikes = event.spikes if event is not None else ()
    return array([array([number(spike.at_s), number(spike.took_ms)]) for spike in spikes])


@command(
    b"LATENCY|RESET", arity=-2, group="server", since="2.8.13", flags=_FLAGS, complexity="O(1)",
    tips=("request_policy:all_nodes", "response_policy:agg_sum"), needs=LatencyMonitor, route=Route.SESSION,
)  # fmt: skip
def reset(latency: LatencyMonitor, _client: Client, argv: list[bytes]) -> bytes:
    """Forgets the spikes of events, or all."""
    return number(latency.reset(argv[2:]))


@command(
    b"LATENCY|GRAPH", arity=3, group="server", since="2.8.13", flags=_FLAGS, complexity="O(1)", tips=_TIPS,
    needs=LatencyMonitor, route=Route.SESSION,
)  # fmt: skip
def graph(latency: LatencyMonitor, client: Client, argv: list[bytes]) -> bytes:
    """Draws the spikes of an event."""
    if argv[2] not in latency.events:
        raise CommandError(b"ERR No samples available for event '%b'" % argv[2])
    return client.reply.verbatim(latency.graph(argv[2]).encode())


@command(
    b"LATENCY|DOCTOR", arity=2, group="server", since="2.8.13", flags=_FLAGS, complexity="O(1)", tips=_TIPS,
    needs=LatencyMonitor, route=Route.SESSION,
)  # fmt: skip
def doctor(latency: LatencyMonitor, client: Client, _argv: list[bytes]) -> bytes:
    """Returns a human-readable report on latency spikes."""
    return client.reply.verbatim(latency.doctor().encode())


@command(
    b"LATENCY|HISTOGRAM", arity=-2, group="server", since="7.0.0", flags=_FLAGS, tips=_TIPS,
    needs=(CommandTable, CommandTimer, LongReplies),
    complexity="O(N), N: commands", route=Route.SESSION, traits=Trait.QUIET,
)  # fmt: skip
def histogram(
    table: CommandTable, timing: CommandTimer, replies: LongReplies, client: Client, argv: list[bytes]
) -> bytes | Block:
    """Returns the cumulative latency distribution of commands."""
    reported = [each for each in _named(table, argv[2:]) if each.counts.calls and timing.tracking]
    head = client.reply.map_head(len(reported))
    return replies.each(client, head, reported, lambda each: bulk(each.title) + _distribution(client, each))


def _named(table: CommandTable, names: list[bytes]) -> list[Command]:
    """Returns the named commands.

    A container name selects the container and all its subcommands; unknown names are ignored.
    """
    if not names:
        return table.called()
    found: dict[Command, None] = {}
    for name in names:
        if (each := table.find(name)) is not None:
            found.update(dict.fromkeys([each, *(each.subcommands or {}).values()]))
    return list(found)


def _distribution(client: Client, each: Command) -> bytes:
    """Encoded in one step, since dashboards ask every second."""
    buckets, map_head = each.counts.histogram_us(), client.reply.map_head
    return b"%b$5\r\ncalls\r\n:%d\r\n$14\r\nhistogram_usec\r\n%b%b" % (
        map_head(2),
        each.counts.calls,
        map_head(len(buckets)),
        b"".join([b":%d\r\n:%d\r\n" % bucket for bucket in buckets]),
    )


@command(
    b"LATENCY|HELP", arity=2, group="server", since="2.8.13", flags=LOADING | STALE, complexity="O(1)",
    route=Route.ANYWHERE,
)  # fmt: skip
def help_(_client: Client, _argv: list[bytes]) -> bytes:
    """Returns helpful text about the subcommands."""
    return help_reply(
        "LATENCY",
        (
            "DOCTOR",
            "    Return a report on spikes, and what to do about them.",
            "GRAPH <event>",
            "    Draw the spikes of an event.",
            "HISTOGRAM [<command> ...]",
            "    Return the cumulative latency distribution of commands, in power-of-two buckets.",
            "HISTORY <event>",
            "    Return the Unix time and duration in milliseconds of each spike of an event.",
            "LATEST",
            "    Return the latest and the worst spike of each event.",
            "RESET [<event> ...]",
            "    Clear the spikes of events (default: all); return how many events were cleared.",
        ),
    )
