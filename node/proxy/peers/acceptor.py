"""Accepts trunks (`node.net.streams`) from the cluster's nodes, and logs in the links on them.

A link carries no password, because its client stays logged in when that changes. Two proofs replace it:

1. **Membership**, once for a trunk. `HELLO 2 SHOAL-LINKS` returns a challenge, which the other node must send
   back on the cluster bus. The connection then gets +OK and becomes a trunk.
2. **A credential**, for each link: an HMAC of the challenge and the user's name. Its key is the hash of one
   of the user's passwords, or `masterauth`. It is not needed if the connection has that access anyway.
"""

from __future__ import annotations

import hmac
import secrets
from contextlib import suppress
from struct import Struct
from typing import TYPE_CHECKING

from node.acl.service import Acl
from node.acl.user import DEFAULT, User
from node.client.client import Client
from node.client.lines import LINK_NAME
from node.config import table as directives
from node.context import NodeContext
from node.net.accepting import Admission
from node.net.streams import CloseCode, Stream, Trunk
from node.proxy.peers.login import Login
from node.resp.encode import OK, RESP3

if TYPE_CHECKING:
    from node.cluster.service import Cluster

LINKS = b"SHOAL-LINKS"
"""The option of HELLO, and the beginning of each challenge."""

_HEAD = Struct("!qI???I")  # client ID, database, RESP3, NO-TOUCH, NO-EVICT, the length of the user's name
_PROOF_BYTES = 32


def challenge_prefix(node_id: str) -> bytes:
    """Returns the prefix of a node's challenges.

    A challenge names its node, so that no node can pass on another's as its own.
    """
    return b"%b %b " % (LINKS, node_id.encode())


class Acceptor:
    """Accepts trunks and links from other nodes.

    Every node has one, also without a proxy port. `admission` must be set before the first request.
    """

    admission: Admission

    def __init__(self, context: NodeContext, *, acl: Acl, cluster: Cluster | None) -> None:
        self._config = context.config
        self._loop = context.loop
        self._clients = context.clients
        self._acl = acl
        self._cluster = cluster
        self._nonce = secrets.token_hex(16).encode()

    def challenge(self, client: Client) -> bytes | None:
        """The client's challenge; None if its connection cannot become a trunk."""
        if self._cluster is None or client.proxy is not None or client.fd < 0:
            return None
        prefix = challenge_prefix(self._cluster.core.state.me.node_id)
        digest = hmac.digest(self._nonce, b"%d" % client.id, "sha256")
        return b"%b%b %d" % (prefix, digest.hex().encode(), client.id)

    def confirm(self, challenge: bytes) -> None:
        """Turns a connection into a trunk, for a member that has sent its challenge on the bus."""
        digits = challenge[-20:].rpartition(b" ")[2]
        client = self._clients.by_id.get(int(digits)) if digits.isdigit() else None
        if client is None or client.closing:
            return
        if hmac.compare_digest(challenge, self.challenge(client) or b""):
            with suppress(OSError):  # the connection has been closed, and the other node tries again
                trunk = self.make_trunk(client, challenge)
                trunk.user, trunk.on_open = (
                    client.user if client.plain_password is None else DEFAULT,
                    self.accept,
                )
                trunk.push(OK)

    def make_trunk(self, client: Client, challenge: bytes) -> Trunk:
        """Replaces a client with a trunk on its socket. Raises OSError."""
        trunk = Trunk(client.id, client.databases, client.changes, client.served)
        trunk.challenge = challenge
        self._loop.hand_over(client, trunk)
        return trunk

    def introduction(self, trunk: Trunk | None, client: Client, login: Login) -> bytes:
        """What `accept` needs to open a link for a client. Without a trunk, the link leads to this node."""
        head = _HEAD.pack(
            client.id, login.database, login.protocol == 3, login.no_touch, login.no_evict, len(login.user)
        )
        user = self._acl.users.get(login.user)
        if trunk is None or user is None:
            return head + login.user
        keys = [] if _is_open(user) else self._keys_of(user)
        if (
            client.password_hash and client.password_hash not in keys
        ):  # the other node may not have the new one yet
            keys.append(client.password_hash)
        return b"".join([head, login.user, *[_proof(key, trunk, user) for key in keys]])

    def accept(self, trunk: Trunk | None, stream: Stream, introduction: bytes) -> None:
        """Gives a new stream its client, or closes it."""
        origin_id, database, is_resp3, no_touch, no_evict, size = _HEAD.unpack_from(
            introduction.ljust(_HEAD.size, b"\0")
        )
        end = _HEAD.size + size
        user = self._acl.users.get(introduction[_HEAD.size : end])
        if user is None or origin_id <= 0:
            _refuse(stream, CloseCode.UNKNOWN_USER)
        elif trunk is not None and not (_is_open(user) or self._is_proven(trunk, user, introduction[end:])):
            _refuse(stream, CloseCode.UNPROVEN_LOGIN)
        elif trunk is not None and database >= len(trunk.databases):
            _refuse(stream, CloseCode.UNKNOWN_DATABASE)
        else:
            client = self.admission.connect_link(stream, origin_id)
            self._acl.become(client, user, logged_in=True)
            client.name, client.db = LINK_NAME, client.databases[database]
            client.no_touch, client.no_evict = no_touch, no_evict
            if is_resp3:
                client.speak(RESP3)
            if trunk is None:
                client.address = client.local_address = b"127.0.0.1:0"
            else:
                client.address, client.local_address = trunk.address, trunk.local_address
                client.over_tls = trunk.over_tls

    def _keys_of(self, user: User) -> list[bytes]:
        masterauth = self._config[directives.MASTERAUTH]
        return [*user.passwords, masterauth] if masterauth else [*user.passwords]

    def _is_proven(self, trunk: Trunk, user: User, proofs: bytes) -> bool:
        for key in self._keys_of(user):
            expected = _proof(key, trunk, user)
            for at in range(0, len(proofs), _PROOF_BYTES):
                if hmac.compare_digest(expected, proofs[at : at + _PROOF_BYTES]):
                    return True
        own = self._acl.users.get(trunk.user)  # `default`, unless a certificate has identified another
        if own is None or own.is_restricted or not own.enabled:
            return False
        return own.no_password or own.name != DEFAULT


def _is_open(user: User) -> bool:
    return user.no_password and user.enabled


def _proof(key: bytes, trunk: Trunk, user: User) -> bytes:
    return hmac.digest(key, b"%b %b" % (trunk.challenge, user.name), "sha256")


def _refuse(stream: Stream, code: CloseCode) -> None:
    stream.close_code = code
    stream.close()
