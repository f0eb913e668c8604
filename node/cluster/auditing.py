"""Describes failovers and slot moves for the audit log. One node records each of them."""

from gossip.slots import SlotSet
from gossip.state import ClusterState
from node.config.table import CLUSTER_MANUAL_FAILOVER_TIMEOUT
from node.context import NodeContext

AUTOMATIC = "the cluster"


class ClusterAudit:
    def __init__(self, context: NodeContext, state: ClusterState) -> None:
        self._audit, self._config, self._clock, self._state = (
            context.audit,
            context.config,
            context.clock,
            state,
        )
        self._primary_id = ""
        self._requester, self._request_ends_ms = AUTOMATIC, 0

    def follows(self, primary_id: str) -> None:
        self._primary_id, self._request_ends_ms = primary_id, 0

    def failover_requested(self, author: str) -> None:
        timeout_ms = self._config[CLUSTER_MANUAL_FAILOVER_TIMEOUT]
        self._requester, self._request_ends_ms = author, self._clock.update_steady() + timeout_ms

    def failover_refused(self) -> None:
        self._request_ends_ms = 0

    def promoted(self) -> None:
        """A replica that is reset becomes a primary too, but without slots."""
        if (me := self._state.me).slots:
            author = self._requester if self._clock.update_steady() <= self._request_ends_ms else AUTOMATIC
            text = f"promoted {self._name_of(me.node_id)} in place of {self._name_of(self._primary_id)}"
            self._audit.record("failover", author, text)

    def moved(self, slots: SlotSet, source_id: str, target_id: str, author: str) -> None:
        text = f"moved slots {{}} from {self._name_of(source_id)} to {self._name_of(target_id)}"
        self._audit.record("slots", author, text, slots)

    def _name_of(self, node_id: str) -> str:
        member = self._state.members.get(node_id)
        return f"{member.ip}:{member.port}" if member is not None and member.ip else node_id
