"""What `gossip.elections.election` asks about a candidate's confirmed writes, in a shard without a record."""

from __future__ import annotations

from dataclasses import dataclass, field

from gossip.bus.sender import Sender
from gossip.completeness import is_complete
from gossip.context import Context
from gossip.member import LinkId, Member
from gossip.messages import Fail, MessageFlag
from gossip.unrecorded.candidacy import can_be_bypassed
from gossip.unrecorded.winner_position import is_behind_winner

ASK_AGAIN_MS = 100


@dataclass(slots=True)
class SiblingPoll:
    """Collects the positions of the other replicas of `primary`.

    `informed` holds the links on which we sent a sibling the FAIL before asking for its position, and when.
    While `is_standing`, other nodes await the election's result (`gossip.unrecorded.candidacy`).
    """

    primary: Member
    is_standing: bool = field(default=False, kw_only=True)
    informed: dict[LinkId, int] = field(default_factory=dict, kw_only=True)


def may_lack_writes(ctx: Context, outgoing: Sender, poll: SiblingPoll) -> bool:
    """Whether we may be missing a confirmed write: see `gossip.completeness`.

    If so, asks again the siblings that have no PING pending, after a pause. An answer that is not ahead
    of us stands for longer, because answers arrive one at a time and we may need several.
    """
    if not can_be_bypassed(ctx):
        return False
    wanted, siblings = ctx.settings.confirming_replicas, ctx.state.siblings()
    links = [(each, each.link) for each in siblings if each.link is not None and each.link.is_open]
    may_win = is_complete(ctx.position(), [each.position for each, _ in links], len(siblings) + 1, wanted)
    if may_win and not poll.is_standing:
        ctx.candidacy |= MessageFlag.STANDING
        poll.informed.clear()  # only answers to flagged PINGs are binding
    poll.is_standing = may_win
    at_rest = [(sibling, link) for sibling, link in links if not link.unanswered]
    positions = [sibling.position for sibling, link in at_rest if link.id in poll.informed]
    if is_complete(ctx.position(), positions, len(siblings) + 1, wanted):
        return False
    for sibling, link in at_rest:
        stands_ms = ctx.settings.heartbeat_ms if ctx.position().covers(sibling.position) else ASK_AGAIN_MS
        if link.id in poll.informed and ctx.now_ms - poll.informed[link.id] < stands_ms:
            continue
        outgoing.send(link, Fail(outgoing.header(), poll.primary.node_id))
        outgoing.ping(link)
        poll.informed[link.id] = ctx.now_ms
    return True


def has_all_confirmed(ctx: Context) -> bool:
    """Whether it is certain that no write was confirmed without us while we were not running."""
    wanted = ctx.settings.confirming_replicas
    return len(ctx.state.siblings()) < wanted and ctx.host.is_whole(ctx.state.whole)


def may_contest(ctx: Context) -> bool:
    """Whether we could prove that we have every confirmed write, to replace a primary that has not failed."""
    if is_behind_winner(ctx):
        return False
    has_data = ctx.host.data_age_ms(ctx.now_ms) is not None or has_all_confirmed(ctx)
    return (
        has_data
        and sum(_cannot_vouch(ctx, each) for each in ctx.state.siblings()) < ctx.settings.confirming_replicas
    )


def _cannot_vouch(ctx: Context, sibling: Member) -> bool:
    """Whether it has failed, has replaced its data with that of our primary's new process, or keeps data
    that cannot be compared with ours: then each of us would wait for the other.
    """
    primary, mine = ctx.me.primary, ctx.host.history()
    if sibling.failed or primary is None or primary.run is None or not primary.unproven:
        return sibling.failed
    position = ctx.position()
    if sibling.doubts and not (position.covers(sibling.position) or sibling.position.covers(position)):
        return True
    return sibling.position.history == primary.position.history not in (0, mine)
