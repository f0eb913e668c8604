"""The login of trunks between members that admit each other without a proof (`node.cluster.keyring`).

That is so if no administrator has a password, and certificates are all that the nodes have.
`HELLO 2 SHOAL-LINKS` returns a challenge, which the other node sends back on the bus. Then each link carries
an HMAC of that challenge and its user's name, keyed by one of the user's passwords or by `masterauth`.
"""

import hmac
import secrets
from collections.abc import Callable
from typing import TYPE_CHECKING

from node.acl.service import Acl
from node.acl.user import DEFAULT, User
from node.client.client import Client
from node.config.table import MASTERAUTH
from node.context import NodeContext
from node.net.streams import Trunk

if TYPE_CHECKING:
    from node.cluster.service import Cluster

LINKS = b"SHOAL-LINKS"
_PROOF_BYTES = 32


class UnprovenLogin:
    def __init__(
        self,
        context: NodeContext,
        acl: Acl,
        cluster: Cluster | None,
        accept: Callable[[str, Client, bytes], None],
    ) -> None:
        self._config, self._clients = context.config, context.clients
        self._acl, self._cluster, self._accept = acl, cluster, accept
        self._nonce = secrets.token_bytes(16)

    def challenge(self, client: Client) -> bytes | None:
        if self._cluster is None or client.proxy is not None or client.fd < 0:
            return None
        digest = hmac.digest(self._nonce, b"%d" % client.id, "sha256").hex().encode()
        return b"%b %b %b PARTS %d" % (LINKS, self._cluster.node_id, digest, client.id)

    def confirm(self, node_id: str, challenge: bytes) -> None:
        digits = challenge[-20:].rpartition(b" ")[2]
        client = self._clients.by_id.get(int(digits)) if digits.isdigit() else None
        if client is not None and hmac.compare_digest(challenge, self.challenge(client) or b""):
            self._accept(node_id, client, challenge)

    def proofs(self, trunk: Trunk, client: Client, user: User) -> bytes:
        keys = dict.fromkeys([*self._keys_of(user), client.password_hash])
        return b"".join([_proof(key, trunk, user) for key in keys if key])

    def _keys_of(self, user: User) -> list[bytes]:
        return [key for key in (*user.passwords, self._config[MASTERAUTH]) if key]

    def is_proven(self, trunk: Trunk, user: User, proofs: bytes) -> bool:
        given = [proofs[at : at + _PROOF_BYTES] for at in range(0, len(proofs), _PROOF_BYTES)]
        if any(
            hmac.compare_digest(_proof(k, trunk, user), each) for k in self._keys_of(user) for each in given
        ):
            return True
        own = self._acl.users.get(trunk.user)  # `default`, unless a certificate has identified another
        if own is None or own.is_restricted or not own.enabled:
            return False
        return own.no_password or own.name != DEFAULT


def _proof(key: bytes, trunk: Trunk, user: User) -> bytes:
    return hmac.digest(key, b"%b %b" % (trunk.challenge, user.name), "sha256")
