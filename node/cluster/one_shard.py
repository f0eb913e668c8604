"""`cluster-one-shard`: a cluster of one shard runs all that a single server does, in the keys' real slots.

While the directive is on, and one primary owns all slots with none of them open, any slot stands for all
(`Policy.is_one_shard`). A request that spans slots, or uses keys that it does not declare, is then routed as
if it had one slot, and takes the paths of a single server. To keep that true, no slot leaves the shard.

Each place that would otherwise refuse a request counts it in `Policy.one_shard_requests`.
"""

from gossip.slots import SLOT_COUNT
from gossip.state import ClusterState
from node.base.errors import CommandError
from node.config.directive import ConfigError
from node.config.table import CLUSTER_ONE_SHARD
from node.context import NodeContext

_KEEPS_SLOTS = (
    b"ERR No slot leaves this shard while cluster-one-shard is on. Set it to no on every node first"
)


class OneShard:
    """Keeps `Policy.is_one_shard` in step with the directive and the slot map."""

    def __init__(self, context: NodeContext, state: ClusterState) -> None:
        self._config, self._policy, self._state = context.config, context.policy, state
        context.config.on_change(CLUSTER_ONE_SHARD, self._switch)
        context.stats.on_reset.append(self._reset_count)
        self.follow()

    def follow(self) -> None:
        """Call when the routes have changed."""
        self._policy.is_one_shard = self._config[CLUSTER_ONE_SHARD] and self._obstacle() is None

    def _obstacle(self) -> str | None:
        """Why one slot cannot stand for all. In a cluster that is yet to be formed it can: none is served."""
        owners = self._state.slot_owners()
        if len(owners) > 1:
            return f"{len(owners)} primaries own slots; move all slots to one of them first"
        if owners and len(owners[0].slots) < SLOT_COUNT:
            return "some slots have no owner; assign them first"
        if self._state.migrating or self._state.importing:
            return "a slot is being moved; finish or cancel that first"
        return None

    def _switch(self, is_on: bool) -> None:
        if is_on and (obstacle := self._obstacle()):
            raise ConfigError(obstacle)
        self.follow()

    def _reset_count(self) -> None:
        self._policy.one_shard_requests = 0

    def check_may_move(self) -> None:
        """Raises CommandError if slots must stay in their shard. A failed primary's may be reassigned."""
        if self._policy.is_one_shard and any(not owner.failed for owner in self._state.slot_owners()):
            raise CommandError(_KEEPS_SLOTS)
