"""Which members a heartbeat gossips about.

Three are random, so that every member is mentioned now and then. All members we suspect are added, so that
reports about them spread with every heartbeat. Of the others we leave out those in handshake, without an
address, or with neither a link nor slots. A receiver that is marked failed gets an entry about itself if
our vote may have replaced it (`gossip.fencing.confirmation`).

The other entries are there for their PONG times, which save PINGs. The latest times save them for longest, so
a small cluster gossips the latest third. In a large one, each of those times would still miss a few nodes. So
it gossips the latest sixth, and a PING adds questions: the members that will soon be due for a PING of their
own. The PONG has those of which its sender knows a later time, and leaves out what the PING has shown to be
known. To Redis and Valkey these are ordinary entries. They cover at most half of the members,
and on a congested bus, where all seem due, nobody asks.

A *brief* heartbeat has no entries for their times. It is for the occasions on which a node sends to many: the
first PING on a link, a broadcast, keeping in touch with a majority, and the answer to a brief PING. In a
large cluster a replica's first entry there is its primary, without which a newcomer could not place it.
"""

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from itertools import chain
from operator import attrgetter

from gossip.context import Context
from gossip.member import Member
from gossip.messages import GossipEntry

RANDOM_ENTRIES = 3
GOSSIP_FRACTION = 3
"""Redis gossips about a tenth. An entry costs a hundredth of a message, and more entries save messages."""
LATEST_FRACTION = 6
SOON_FRACTION = 3
"""A member is due soon when only the heartbeat interval divided by this is left."""
QUESTIONS_MS_MIN = 5_000
"""With a shorter heartbeat interval, the answers would be too old to save a PING."""

_pong_time = attrgetter("pong_received_ms")


def select(
    ctx: Context, receiver: Member | None, *, brief: bool, asked: Sequence[GossipEntry] = ()
) -> list[Member]:
    """The members for one heartbeat; `asked` is the gossip of the PING that it answers."""
    chosen: dict[Member, None] = {}
    if not (brief and ctx.is_gathering):
        drawn = ctx.state.random_members(ctx.rng, RANDOM_ENTRIES * 3)
        if brief and ctx.is_large and ctx.me.primary is not None:
            drawn = chain([ctx.me.primary], drawn)
        _choose(chosen, drawn, min(RANDOM_ENTRIES, len(ctx.state.members) - 2), receiver)
    if not brief:
        _choose(chosen, *_for_their_times(ctx, asked), receiver)
    entries = list(chosen)
    if ctx.suspected:
        entries += ctx.suspected.values()
    if receiver is not None and ctx.withholds_confirmation(receiver):
        entries.append(receiver)
    return entries


def _for_their_times(ctx: Context, asked: Sequence[GossipEntry]) -> tuple[Iterable[Member], int]:
    """Members, the most useful first, and the number of entries to stop at."""
    count = len(ctx.state.members)
    if count // GOSSIP_FRACTION <= RANDOM_ENTRIES:
        return (), 0
    # Gossiped times are whole seconds, so many are equal: no member may always win that tie.
    members, first = list(ctx.state.members.values()), ctx.rng.randrange(count)
    by_time = sorted(members[first:] + members[:first], key=_pong_time)
    heartbeat_ms = ctx.settings.heartbeat_ms
    if not ctx.is_large or heartbeat_ms < QUESTIONS_MS_MIN or ctx.pace.is_congested(ctx.now_ms):
        return reversed(by_time), count // GOSSIP_FRACTION
    latest = by_time[-count // LATEST_FRACTION :]
    if asked:
        known_s = {ctx.state.members.get(entry.node): entry.pong_received_s for entry in asked}
        both = chain(latest, filter(None, known_s))
        return [each for each in both if each.pong_received_ms // 1000 > known_s.get(each, 0)], count // 2
    soon = bisect_left(by_time, ctx.now_ms - heartbeat_ms + heartbeat_ms // SOON_FRACTION, key=_pong_time)
    return latest + [each for each in by_time[:soon] if not each.ping_sent_ms], count // 2


def _choose(
    chosen: dict[Member, None], members: Iterable[Member], wanted: int, receiver: Member | None
) -> None:
    """Add members that are worth an entry until `wanted` are chosen."""
    for member in members:
        if len(chosen) >= wanted:
            return
        if member.myself or member is receiver or member.pfail or member.handshake or member.no_address:
            continue
        if member.link is not None or member.slots:
            chosen[member] = None
