"""Epochs: which of two configurations is newer, when there is no common clock.

The current epoch is the cluster's logical clock: every message carries it, and a node adopts any greater one
it sees. A config epoch versions a primary's claim to its slots, and the claim with the greater one wins. An
election creates a new config epoch by majority: the candidate increments the current epoch, asks for votes in
it, and on winning uses it as its config epoch. Only one election per epoch can be won, so these are unique.

Two things create a config epoch without a vote: a finished slot import, and an operator's command (BUMPEPOCH,
FAILOVER TAKEOVER). So two primaries may end up with the same one. The primary with the smaller id then takes
a new one. After finitely many steps all differ, since the greatest id in a collision never changes its epoch.

Source: the Redis cluster specification, "Cluster current epoch", "Configuration epoch", "Conflict
resolution".
"""

from gossip.context import Context
from gossip.effects import LogLevel
from gossip.errors import ClusterError
from gossip.member import Member
from gossip.messages import Header


class Epochs:
    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx

    def observe(self, sender: Member, header: Header) -> None:
        """Catch up with the epochs in a member's header."""
        ctx = self._ctx
        if header.current_epoch > ctx.state.current_epoch:
            ctx.state.current_epoch = header.current_epoch
        if header.config_epoch > sender.config_epoch and not header.replica_of:  # replicas send the primary's
            sender.config_epoch = header.config_epoch
            ctx.save_news(sender, fsync=True)

    def next(self) -> int:
        """Start a new current epoch; it is on disk before anything is sent."""
        self._ctx.state.current_epoch += 1
        self._ctx.save(fsync=True)
        return self._ctx.state.current_epoch

    def next_for_election(self) -> int:
        """Like `next`, for an epoch that is no config epoch yet."""
        self._ctx.state.current_epoch += 1
        self._ctx.save_epochs()
        return self._ctx.state.current_epoch

    def bump(self) -> bool:
        """Take a new config epoch without a vote, unless ours is the greatest or frozen; True if taken."""
        ctx = self._ctx
        if ctx.epoch_held or ctx.awaits_election or 0 != ctx.me.config_epoch == ctx.state.greatest_epoch():
            return False
        ctx.me.config_epoch = self.next()
        ctx.log(LogLevel.NOTICE, f"New configEpoch set to {ctx.me.config_epoch}")
        ctx.recheck()
        return True

    def resolve_collision(self, sender: Member) -> None:
        """Resolve a collision of the sender's config epoch with ours.

        Of two primaries, the one with the smaller id takes a new one.
        """
        ctx = self._ctx
        me = ctx.me
        if not (me.is_primary and sender.is_primary):
            return
        if sender.node_id <= me.node_id or ctx.epoch_held or ctx.awaits_election:
            return
        me.config_epoch = self.next()
        text = f"configEpoch collision with node {sender.label}. configEpoch set to {me.config_epoch}"
        ctx.log(LogLevel.VERBOSE, f"WARNING: {text}")

    def set_first(self, epoch: int) -> None:
        """CLUSTER SET-CONFIG-EPOCH, for a fresh node that knows no others. Raises ClusterError otherwise."""
        ctx = self._ctx
        if epoch < 0:
            raise ClusterError(f"Invalid config epoch specified: {epoch}")
        if len(ctx.state.members) > 1:
            raise ClusterError(
                "The user can assign a config epoch only when the node does not know any other node."
            )
        if ctx.me.config_epoch != 0:
            raise ClusterError("Node config epoch is already non-zero")
        ctx.me.config_epoch = epoch
        ctx.state.current_epoch = max(ctx.state.current_epoch, epoch)
        ctx.log(LogLevel.NOTICE, f"configEpoch set to {epoch} via CLUSTER SET-CONFIG-EPOCH")
        ctx.save()
        ctx.recheck()
