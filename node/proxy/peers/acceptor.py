"""Accepts trunks (`node.net.streams`) from the cluster's nodes, and logs in the links on them.

A node proves that it is a member (`node.cluster.proofs`), and sends `_TRUNK`. The connection gets `CONFIRMED`
and becomes a trunk. A link on it only names its user, since its client has logged in at the other node.
"""

from contextlib import suppress
from typing import TYPE_CHECKING

from node.acl.service import Acl
from node.acl.user import DEFAULT
from node.client.client import Client
from node.config import table as directives
from node.context import NodeContext
from node.dispatch.reservations import Reservations
from node.net.streams import Trunk
from node.proxy.peers.introductions import Introductions
from node.proxy.peers.unproven_login import UnprovenLogin

if TYPE_CHECKING:
    from node.cluster.service import Cluster

TRUNK = b"_TRUNK"
CONFIRMED = b"+SIGNALS\r\n"


class Acceptor(Introductions):
    """Accepts trunks and links from other nodes.

    Every node has one, also without a proxy port. `admission` must be set before the first request.
    """

    def __init__(
        self, context: NodeContext, *, acl: Acl, reservations: Reservations, cluster: Cluster | None
    ) -> None:
        super().__init__(acl, reservations.release)
        self._config = context.config
        self._loop = context.loop
        self._timers = context.timers
        self._clients = context.clients
        self._cluster = cluster
        self._senders: dict[Trunk, str] = {}  # the node ID for each trunk that was accepted
        self._proven: list[tuple[str, Client]] = []
        self.unproven = UnprovenLogin(context, acl, cluster, self.confirm)
        self.proofs, self.is_proven = self.unproven.proofs, self.unproven.is_proven

    def confirm(self, node_id: str, client: Client, challenge: bytes = b"") -> None:
        """Turns a member's connection into a trunk. Call between turns.

        The member has given up its previous trunk, on which TCP may yet deliver old requests.
        """
        if client.closing or client.proxy is not None or client.fd < 0:
            return
        for previous in [each for each, sender in self._senders.items() if sender == node_id]:
            previous.close("the node has opened another trunk")
        with suppress(OSError):  # the connection has been closed, and the other node tries again
            trunk = self.make_trunk(client, challenge)
            trunk.user, trunk.on_open = client.user if client.plain_password is None else DEFAULT, self.accept
            trunk.push(CONFIRMED)
            self._senders[trunk] = node_id
            self._watch_machine(node_id)

    def confirm_soon(self, node_id: str, client: Client) -> None:
        """At the end of this turn. A timer would wait for a busy script, which the trunk may be to kill."""
        if not self._proven:
            self._loop.before_sleep.append(self._confirm_proven)
        self._proven.append((node_id, client))

    def _confirm_proven(self) -> None:
        self._loop.before_sleep.remove(self._confirm_proven)
        while self._proven:
            self.confirm(*self._proven.pop(0))

    def _watch_machine(self, node_id: str) -> None:
        assert self._cluster is not None
        if (member := self._cluster.core.state.members.get(node_id)) is not None:
            self._cluster.order(lambda core, now_ms: core.watch_machine(member, now_ms))

    def note_change(self) -> None:
        """Call when the routes change, as they do when a machine goes dark."""
        if self._senders:
            self._timers.after(0, self.close_failed)

    def close_failed(self) -> None:
        """Closes the trunks of dark machines and of hung nodes, whose links would keep their reservations."""
        assert self._cluster is not None
        members = self._cluster.core.state.members
        since_ms = self._clients.clock.steady_ms - self._config[directives.CLUSTER_NODE_TIMEOUT]
        for trunk, node_id in list(self._senders.items()):
            member = members.get(node_id)
            if trunk.closing:
                del self._senders[trunk]
            elif member is not None and (
                member.is_silent or (member.failed and trunk.last_seen_ms < since_ms)
            ):
                trunk.close("the node has failed")

    def make_trunk(self, client: Client, challenge: bytes) -> Trunk:
        """Replaces a client with a trunk on its socket. Raises OSError."""
        trunk = Trunk(client.id, client.databases, client.changes, client.served)
        trunk.challenge = challenge
        self._loop.hand_over(client, trunk)
        return trunk
