"""A replica that lost an election does not stand before it has the data that the winner was elected with.

The winner may have been the only replica with some confirmed writes. Once it is the primary, the others count
one sibling less (`gossip.completeness`), and a laggard would pass for complete. So they save the
winner's position until they have reached it. A promotion changes the history, but the offsets continue.
"""

from __future__ import annotations

from gossip.context import Context
from gossip.member import Member, same_shard
from gossip.messages import Position
from gossip.settings import StreamState

UNKNOWN = Position(offset=2**63 - 1)


def note_winner(ctx: Context, winner: Member) -> None:
    """Call this before following a node, and save the state afterwards."""
    state, wanted = ctx.state, ctx.settings.confirming_replicas
    if ctx.is_recorded or not (wanted and ctx.me.is_replica and same_shard(winner, ctx.me)):
        state.winner_position = None
    elif winner is not ctx.me.primary and sum(same_shard(each, winner) for each in state.others()) > wanted:
        epoch, position = winner.last_request
        state.winner_position = position if position.history and epoch >= winner.config_epoch else UNKNOWN


def check_caught_up(ctx: Context) -> None:
    """Drop the saved position once we have reached it, or one that the winner has reported since."""
    needed, primary = ctx.state.winner_position, ctx.me.primary
    if needed is None or primary is None:
        return
    history, offset, is_fed = ctx.host.history(), ctx.host.offset(), ctx.host.stream() is StreamState.UP
    if (
        ctx.is_recorded
        or ((is_fed or history == needed.history) and offset >= needed.offset)
        or (is_fed and primary.position.history in (0, history) and offset >= primary.offset)
    ):
        ctx.state.winner_position = None
        ctx.save(fsync=True)


def is_behind_winner(ctx: Context) -> bool:
    return ctx.state.winner_position is not None and ctx.settings.confirming_replicas > 0
