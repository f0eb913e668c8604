"""CLUSTER SLOT-STATS: counters by slot.

Keys are counted always, those of all databases, and memory is estimated from a few keys of a slot whenever it
is asked for. The rest (`node.observe.slot_counters`) costs every command something and is there while
cluster-slot-stats-enabled is yes.

Source: https://valkey.io/commands/cluster-slot-stats/; memory-bytes is of Redis 8.2, operations our own.
"""

from __future__ import annotations

from collections.abc import Sequence

from node.base.errors import CommandError
from node.clients.long_replies import LongReplies
from node.commands.cluster_access import ClusterAccess
from node.commands.cluster_admin import slot_argument
from node.compiled.slot_stats import key_counts, memory_bytes, rows
from node.compiled.slots import Slots
from node.observe.slot_counters import COUNTED, SlotCounters
from node.registry.args import SYNTAX, bounded
from node.registry.spec import LOADING, STALE, command
from node.session.call import Call
from node.session.session import Block

MAX_LIMIT = 16384
SLOTS_AT_ONCE = 512
SAMPLED_KEYS_MAX = 16
SAMPLED_KEYS_ALL = 16384
"""At most so many keys of all slots of a request are looked at, and at least one of each slot."""


@command(
    b"CLUSTER|SLOT-STATS", arity=-4, group="cluster", since="8.2.0", flags=LOADING | STALE,
    complexity="O(N), N: slots; O(N log N) with ORDERBY",
    tips=["nondeterministic_output", "request_policy:all_shards"],
    needs=(ClusterAccess, SlotCounters, LongReplies),
)  # fmt: skip
def slot_stats(
    access: ClusterAccess, counters: SlotCounters, replies: LongReplies, call: Call, argv: list[bytes]
) -> bytes | Block:
    """Returns an array of slot usage statistics for slots assigned to the current node."""
    mine = access.cluster.core.state.my_primary
    owned = list(mine.slots) if mine is not None else []
    form = argv[2].upper()
    if form == b"SLOTSRANGE" and len(argv) == 5:
        first, last = slot_argument(argv[3]), slot_argument(argv[4])
        if first > last:
            raise CommandError(b"ERR Start slot number %d is greater than end slot number %d" % (first, last))
        wanted = [slot for slot in owned if first <= slot <= last]
    elif form == b"ORDERBY":
        values = _metric(_filled(call), counters, argv[3].lower().decode("latin-1"), _samples(len(owned)))
        limit, descending = _order(argv)
        wanted = (
            sorted(owned, key=values.__getitem__, reverse=descending)[:limit] if values else owned[:limit]
        )
    else:
        raise CommandError(SYNTAX)
    samples, has_maps = _samples(len(wanted)), call.reply.version == 3

    def reply(slots: list[int]) -> bytes:
        return rows(_filled(call), slots, counters.totals or {}, samples, has_maps)

    if len(wanted) <= SLOTS_AT_ONCE:
        return reply(wanted)
    parts = (wanted[at : at + SLOTS_AT_ONCE] for at in range(0, len(wanted), SLOTS_AT_ONCE))
    pieces = (reply(part).partition(b"\r\n")[2] for part in parts)  # each without its head
    head = b"*%d\r\n" % len(wanted)
    return replies.answer(call.session, call.session, pieces, lambda made: b"".join([head, *made]))


def _filled(call: Call) -> list[Slots]:
    return [database.slots for database in call.databases if database.count]


def _metric(databases: list[Slots], counters: SlotCounters, name: str, samples: int) -> Sequence[int]:
    """What to order by, for each slot; nothing where no database has keys.

    Raises CommandError for what is not counted.
    """
    if name == "key-count":
        return key_counts(databases)
    if name == "memory-bytes":
        return memory_bytes(databases, samples)
    if name in COUNTED and counters.totals is not None:
        return counters.totals[name]
    raise CommandError(b"ERR Unrecognized sort metric for ORDERBY.")


def _order(argv: list[bytes]) -> tuple[int, bool]:
    """(limit, descending) of `ORDERBY metric [LIMIT n] [ASC|DESC]`. Raises CommandError."""
    limit, descending = MAX_LIMIT, True
    position = 4
    seen: set[bytes] = set()
    while position < len(argv):
        word = argv[position].upper()
        if word == b"LIMIT" and position + 1 < len(argv):
            wrong = b"ERR Limit has to lie in between 1 and 16384 (maximum number of slots)."
            limit = bounded(argv[position + 1], 1, MAX_LIMIT, wrong)
            position += 1
        elif word in (b"ASC", b"DESC"):
            descending = word == b"DESC"
        else:
            raise CommandError(SYNTAX)
        kind = b"LIMIT" if word == b"LIMIT" else b"DIRECTION"
        if kind in seen:
            raise CommandError(b"ERR Multiple filters of the same type are disallowed.")
        seen.add(kind)
        position += 1
    return limit, descending


def _samples(slots: int) -> int:
    """Of how many keys of each slot the size is looked at."""
    return max(1, min(SAMPLED_KEYS_MAX, SAMPLED_KEYS_ALL // max(1, slots)))
