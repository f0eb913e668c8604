"""This node's share of the figures that a proxy port reports (`node.proxy.commands.info`).

It leaves out what other nodes cause: their connections, and the commands that they forward or replicate. The
fields are in sections of INFO that appear only when they are named, and replace those of the same name.
"""

import secrets

from node.client.lines import count_applications
from node.client.table import ClientTable
from node.observe.client_buffers import ACTIVE_MS
from node.observe.identity import Identity
from node.observe.info import SHARE, Fields, Info, Of
from node.observe.stats import Rate, Stats
from node.registry.call_counts import CallCounts
from node.registry.registry import CommandTable

REDIRECTS = (b"MOVED", b"ASK")  # errors that a single server does not have


class ProxyFigures:
    """This node's share of the figures that a proxy port reports.

    `stats_id` changes whenever the counters start again from zero.
    """

    def __init__(self, identity: Identity, stats: Stats, table: CommandTable, clients: ClientTable) -> None:
        self._identity = identity
        self._stats = stats
        self._table = table
        self._clients = clients
        self._rate = Rate()
        self._was_asked = False
        self._renew_id()
        stats.on_reset.append(self._renew_id)

    def _renew_id(self) -> None:
        self.stats_id = secrets.token_hex(8)

    def add_sections(self, info: Info) -> None:
        info.add(SHARE + "server", {"run_id": Of(self._identity, "run_id"), "stats_id": Of(self, "stats_id")})
        info.add(SHARE + "clients", self._applications)
        info.add(SHARE + "stats", self._totals)
        info.add(SHARE + "commandstats", self._commands)

    def sample(self) -> None:
        """Keeps the rate of commands current. Called every second."""
        if self._was_asked:
            self._totals()

    def _applications(self) -> Fields:
        return count_applications(self._clients.by_id.values(), self._clients.clock.steady_ms - ACTIVE_MS)

    def _totals(self) -> Fields:
        calls = sum([_calls(each.counts) for each in self._table.called(or_forwarded=True)])
        errors, self._was_asked = self._stats.errors, True
        self._rate.sample(calls)
        return [
            ("total_commands_processed", calls),
            ("instantaneous_ops_per_sec", self._rate.whole),
            ("total_error_replies", self._stats.error_replies - sum(errors.get(e, 0) for e in REDIRECTS)),
        ]

    def _commands(self) -> Fields:
        called = self._table.called(or_forwarded=True)
        return [(f"cmdstat_{each.title.decode()}", _line(each.counts)) for each in called]


def _calls(counts: CallCounts) -> int:
    return counts.calls + counts.forwarded - counts.internal


def _line(counts: CallCounts) -> str:
    usec = (counts.total_ns - counts.internal_ns) // 1000
    return f"calls={_calls(counts)},usec={usec},rejected_calls={counts.rejected},failed_calls={counts.failed}"
