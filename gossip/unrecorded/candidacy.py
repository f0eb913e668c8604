"""Keeps a shard from confirming writes while an election may have a winner that nobody has heard.

A candidate may win, and be cut off or lose power before its claim leaves. If the old primary then confirmed
writes with the other replicas, the winner's greater epoch would discard them on its return.

So a candidate flags its headers while it relies on others to confirm nothing: on its siblings in an election
(STANDING), on its primary in a manual failover (TAKING_OVER). They save that before they answer, and confirm
nothing until the candidate drops the flag or is forgotten, they follow it, or they take part in a later
failover. Only the candidate's own link counts, because it keeps the order.

A node that becomes a replica later is unknown to the candidate. So voters save their *open votes* in the same
way. Until the result is known they do not count towards the enrolment of that shard's other replicas
(`gossip.unrecorded.enrolment`), unless the shard's primary has a later epoch.
"""

from __future__ import annotations

from gossip.context import Context
from gossip.effects import LogLevel
from gossip.member import Member, same_shard
from gossip.messages import Header, MessageFlag

CANDIDATE_FLAGS = MessageFlag.STANDING | MessageFlag.TAKING_OVER


def can_be_bypassed(ctx: Context) -> bool:
    """Whether our primary can confirm writes without us."""
    return not ctx.is_recorded and 0 < ctx.settings.confirming_replicas <= len(ctx.state.siblings())


def add_candidate(ctx: Context, sender: Member, header: Header) -> None:
    """Records the sender of a flagged header, if it belongs to our shard."""
    is_ours = header.replica_of == (ctx.me.primary or ctx.me).node_id or same_shard(sender, ctx.me)
    if is_ours and not ctx.is_recorded and sender.node_id not in ctx.state.candidates:
        ctx.state.candidates |= {sender.node_id}
        ctx.save(fsync=True)
        text = f"Writes are not confirmed until {sender.label} reports the result of its election."
        ctx.log(LogLevel.NOTICE, text)


def drop_candidate(ctx: Context, sender: Member, header: Header) -> None:
    """Ends the wait for the sender of a heartbeat without flags. Its claims must have been applied."""
    if header.message_flags & CANDIDATE_FLAGS:
        return
    if ctx.state.open_votes.pop(sender.node_id, 0):
        ctx.save_news(sender)
    if sender.node_id in ctx.state.candidates:
        ctx.state.candidates -= {sender.node_id}
        ctx.save()
        ctx.recheck()


def has_open_vote(ctx: Context, replica: Header) -> bool:
    """Whether a vote of ours may have elected another successor of this replica's primary."""
    members = ctx.state.members
    primary = members.get(replica.replica_of)
    return primary is not None and any(
        epoch > replica.config_epoch and same_shard(members[node], primary)
        for node, epoch in ctx.state.open_votes.items()
        if node not in (replica.sender, replica.replica_of)
    )


def awaits_candidate(ctx: Context) -> bool:
    """Whether a node other than our primary may have won an election that relied on us."""
    if not (ctx.state.candidates and ctx.settings.confirming_replicas):
        return False
    return any(ctx.state.members[each] is not ctx.me.primary for each in ctx.state.candidates)
