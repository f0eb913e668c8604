"""CLUSTER SLOT-STATS: counters by slot.

Keys are always counted, over all databases. Memory is estimated on request, from a few keys of each slot. The
other counters (`node.observe.slot_counters`) slow down every command, so they exist only while
cluster-slot-stats-enabled asks for them.

Source: https://valkey.io/commands/cluster-slot-stats/; memory-bytes is of Redis 8.2, operations our own.
"""

from collections.abc import Iterator

from gossip.slots import SLOT_COUNT, SlotSet
from node.base.errors import CommandError
from node.client.blocks import Block
from node.client.client import Client
from node.client.long_replies import LongReplies
from node.commands.cluster_access import ClusterAccess
from node.commands.cluster_admin import slot_argument
from node.engine.keyspace.slots import Slots
from node.observe.slot_counters import SlotCounters
from node.observe.slot_stats import SlotStatsReport
from node.registry.args import SYNTAX, bounded
from node.registry.spec import LOADING, STALE, Route, command

MAX_LIMIT = 16384
SLOTS_AT_ONCE = 64
SAMPLED_KEYS_MAX = 16
SAMPLED_KEYS_ALL = 16384
"""A request measures at most this many keys, and at least one of each slot."""


@command(
    b"CLUSTER|SLOT-STATS", arity=-4, group="cluster", since="8.2.0", flags=LOADING | STALE,
    complexity="O(N), N: slots; O(N log N) with ORDERBY",
    tips=["nondeterministic_output", "request_policy:all_shards"],
    needs=(ClusterAccess, SlotCounters, LongReplies), route=Route.CLUSTER_ONLY,
)  # fmt: skip
def slot_stats(
    access: ClusterAccess, counters: SlotCounters, replies: LongReplies, client: Client, argv: list[bytes]
) -> bytes | Block:
    """Returns an array of slot usage statistics for slots assigned to the current node."""
    mine = access.cluster.core.state.my_primary
    owned = SlotSet() if mine is None else mine.slots
    form = argv[2].upper()
    totals = counters.totals or {}
    metric, descending = None, False
    if form == b"SLOTSRANGE" and len(argv) == 5:
        first, last = slot_argument(argv[3]), slot_argument(argv[4])
        if first > last:
            raise CommandError(b"ERR Start slot number %d is greater than end slot number %d" % (first, last))
        slots, limit = owned & SlotSet.from_ranges([(first, last)]), MAX_LIMIT
    elif form == b"ORDERBY":
        metric = argv[3].lower().decode("latin-1")
        if metric not in ("key-count", "memory-bytes", *totals):
            raise CommandError(b"ERR Unrecognized sort metric for ORDERBY.")
        first, last, slots = 0, SLOT_COUNT - 1, owned
        limit, descending = _order(argv)
    else:
        raise CommandError(SYNTAX)
    count = len(slots)
    rows = min(count, limit)
    samples = _samples(count if metric == "memory-bytes" else rows)
    report = SlotStatsReport(totals, count, samples, client.reply.version == 3, metric, descending)

    def pieces() -> Iterator[bytes]:
        yield b"*%d\r\n" % rows
        bitmap = slots.bitmap()
        step = SLOTS_AT_ONCE if metric == "memory-bytes" else 16 * SLOTS_AT_ONCE  # others cost less
        for start in range(first, last + 1, step):
            report.add(_filled(client), bitmap, start, min(start + step, last + 1))
            yield b""
        for done in range(0, rows, SLOTS_AT_ONCE):
            yield report.rows(_filled(client), min(SLOTS_AT_ONCE, rows - done))

    return b"".join(pieces()) if count <= SLOTS_AT_ONCE else replies.answer(client, pieces())


def _filled(client: Client) -> list[Slots]:
    return [database.slots for database in client.databases if database.count]


def _order(argv: list[bytes]) -> tuple[int, bool]:
    """(limit, descending) of `ORDERBY metric [LIMIT n] [ASC|DESC]`. Raises CommandError."""
    limit, descending = MAX_LIMIT, True
    position = 4
    seen: set[bytes] = set()
    while position < len(argv):
        arg = argv[position].upper()
        if arg == b"LIMIT" and position + 1 < len(argv):
            wrong = b"ERR Limit has to lie in between 1 and 16384 (maximum number of slots)."
            limit = bounded(argv[position + 1], 1, MAX_LIMIT, wrong)
            position += 1
        elif arg in (b"ASC", b"DESC"):
            descending = arg == b"DESC"
        else:
            raise CommandError(SYNTAX)
        kind = b"LIMIT" if arg == b"LIMIT" else b"DIRECTION"
        if kind in seen:
            raise CommandError(b"ERR Multiple filters of the same type are disallowed.")
        seen.add(kind)
        position += 1
    return limit, descending


def _samples(slots: int) -> int:
    """How many keys of each slot are measured."""
    return max(1, min(SAMPLED_KEYS_MAX, SAMPLED_KEYS_ALL // max(1, slots)))
