"""Accepts trunks (`node.net.streams`) from the cluster's nodes, and logs in the links on them.

A link carries no password, because its client stays logged in when that changes. Two proofs replace it:

1. **Membership**, once for a trunk. `HELLO 2 SHOAL-LINKS` returns a challenge, which the other node must send
   back on the cluster bus. The connection then gets `CONFIRMED` and becomes a trunk.
2. **A credential**, for each link: an HMAC of the challenge and the user's name. Its key is the hash of one
   of the user's passwords, or `masterauth`. It is not needed if the connection has that access anyway.
"""

from __future__ import annotations

import hmac
import secrets
from contextlib import suppress
from typing import TYPE_CHECKING

from node.acl.service import Acl
from node.acl.user import DEFAULT, User
from node.client.client import Client
from node.config import table as directives
from node.context import NodeContext
from node.dispatch.reservations import Reservations
from node.net.streams import Trunk
from node.proxy.peers.introductions import Introductions

if TYPE_CHECKING:
    from node.cluster.service import Cluster

LINKS = b"SHOAL-LINKS"
"""The option of HELLO, and the beginning of each challenge."""
CONFIRMED = b"+SIGNALS\r\n"

_PARTS = b" PARTS "  # Remove in 0.16: 0.14 sends `_PART` only if the challenge has this in place of a space
_PROOF_BYTES = 32


def challenge_prefix(node_id: str) -> bytes:
    """Returns the prefix of a node's challenges.

    A challenge names its node, so that no node can pass on another's as its own.
    """
    return b"%b %b " % (LINKS, node_id.encode())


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
        self._logins = acl
        self._cluster = cluster
        self._senders: dict[Trunk, str] = {}  # the node ID for each trunk that was accepted
        self._nonce = secrets.token_hex(16).encode()

    def challenge(self, client: Client) -> bytes | None:
        """The client's challenge; None if its connection cannot become a trunk."""
        if self._cluster is None or client.proxy is not None or client.fd < 0:
            return None
        prefix = challenge_prefix(self._cluster.core.state.me.node_id)
        digest = hmac.digest(self._nonce, b"%d" % client.id, "sha256")
        return b"%b%b%b%d" % (prefix, digest.hex().encode(), _PARTS, client.id)

    def confirm(self, node_id: str, challenge: bytes) -> None:
        """Turns a connection into a trunk, for a member that has sent its challenge on the bus.

        The member has given up its previous trunk, on which TCP may yet deliver old requests.
        """
        digits = challenge[-20:].rpartition(b" ")[2]
        client = self._clients.by_id.get(int(digits)) if digits.isdigit() else None
        if client is None or client.closing:
            return
        if hmac.compare_digest(challenge, self.challenge(client) or b""):
            for previous in [each for each, sender in self._senders.items() if sender == node_id]:
                previous.close("the node has opened another trunk")
            with suppress(OSError):  # the connection has been closed, and the other node tries again
                trunk = self.make_trunk(client, challenge)
                trunk.user, trunk.on_open = (
                    client.user if client.plain_password is None else DEFAULT,
                    self.accept,
                )
                trunk.push(CONFIRMED)
                self._senders[trunk] = node_id
                self._watch_machine(node_id)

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

    def proofs(self, trunk: Trunk, client: Client, user: User) -> bytes:
        """The proofs for a link of this client."""
        keys = self._keys_of(user)
        if client.password_hash and client.password_hash not in keys:  # the other node may lack the new one
            keys.append(client.password_hash)
        return b"".join([_proof(key, trunk, user) for key in keys])

    def _keys_of(self, user: User) -> list[bytes]:
        masterauth = self._config[directives.MASTERAUTH]
        return [*user.passwords, masterauth] if masterauth else [*user.passwords]

    def is_proven(self, trunk: Trunk, user: User, proofs: bytes) -> bool:
        for key in self._keys_of(user):
            expected = _proof(key, trunk, user)
            for at in range(0, len(proofs), _PROOF_BYTES):
                if hmac.compare_digest(expected, proofs[at : at + _PROOF_BYTES]):
                    return True
        own = self._logins.users.get(trunk.user)  # `default`, unless a certificate has identified another
        if own is None or own.is_restricted or not own.enabled:
            return False
        return own.no_password or own.name != DEFAULT


def _proof(key: bytes, trunk: Trunk, user: User) -> bytes:
    return hmac.digest(key, b"%b %b" % (trunk.challenge, user.name), "sha256")
