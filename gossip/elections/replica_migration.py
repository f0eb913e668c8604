"""A spare replica goes to a primary that has none left.

A primary is orphaned when it serves slots, had replicas once (`migrate_to`) and has no working one now. A
replica moves there when all of these hold:
- the cluster's state is ok, and `allow_replica_migration` is set;
- its shard is not durable: there it may be the only replica with a confirmed write;
- its own primary keeps at least `migration_barrier` working replicas without it;
- its primary has at least two working replicas, and no primary has more;
- it has the smallest id among the working replicas of all such primaries, so that (usually) only one moves;
- the target has been orphaned for DELAY_MS: after a failover, its replicas need time to announce themselves.

Source: the Redis cluster specification, "Replica migration".
"""

from gossip.context import Context, TimedTask
from gossip.effects import LogLevel
from gossip.elections.failover import RoleChanges
from gossip.member import Member

DELAY_MS = 5_000
CHECK_PERIOD_MS = 1_000


def working_replicas(primary: Member) -> int:
    return sum(not replica.failed for replica in primary.replicas)


class ReplicaMigration:
    def __init__(self, ctx: Context, roles: RoleChanges) -> None:
        self._ctx = ctx
        self._roles = roles

    def check(self) -> None:
        """Look for orphans once a second while we are one of several replicas, and move if it is up to us."""
        ctx = self._ctx
        ctx.timers.at(TimedTask.REPLICA_MIGRATION, ctx.now_ms + CHECK_PERIOD_MS)
        mine = ctx.me.primary
        if mine is None or len(mine.replicas) < 2 or not ctx.settings.allow_replica_migration:
            return
        if ctx.settings.minimum_copies or ctx.record is not None:
            return
        target = self._orphan()
        if target is None or not ctx.ok or not self._is_up_to_us(mine):
            return
        if ctx.now_ms - target.orphaned_ms > DELAY_MS:
            ctx.log(LogLevel.NOTICE, f"Migrating to orphaned master {target.node_id}")
            self._roles.follow(target)

    def _orphan(self) -> Member | None:
        """The first orphaned primary. Also updates every primary's `orphaned_ms`."""
        first: Member | None = None
        for primary in self._ctx.state.primaries():
            has_replica = primary.replicas and (not primary.replicas[0].failed or working_replicas(primary))
            if has_replica or primary.failed or not (primary.migrate_to and primary.slots):
                primary.orphaned_ms = 0
                continue
            primary.orphaned_ms = primary.orphaned_ms or self._ctx.now_ms
            first = first or primary
        return first

    def _is_up_to_us(self, mine: Member) -> bool:
        reachable = sum(not replica.unreachable for replica in mine.replicas)
        if reachable <= self._ctx.settings.migration_barrier:
            return False
        healthy = [primary for primary in self._ctx.state.primaries() if not primary.failed]
        most = max((working_replicas(primary) for primary in healthy), default=0)
        if most < 2 or working_replicas(mine) != most:
            return False
        rivals = (
            replica.node_id
            for primary in healthy
            if working_replicas(primary) == most
            for replica in primary.replicas
            if not replica.failed
        )
        return min(rivals) == self._ctx.me.node_id
