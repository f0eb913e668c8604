"""The secrets by which a node proves that it is a member, and whom it admits without a proof.

Any secret that two nodes share will do:

    a key of the cluster   random, and shared like a setting. It outlasts every change of users.
    a password's hash      of an administrator, for a node that has no key yet. Scrypt stretches it, since
                           an observer can test guesses against a proof.
    NOTHING                while an administrator needs no password, from a host that protected-mode admits

Redis and Valkey can prove nothing. A node with a password admits them only if they are members already,
and only until every member has a password and can prove it. From then on it `requires_proofs` for good.
"""

from collections.abc import Collection, Iterator
from functools import cached_property, lru_cache
from hashlib import scrypt

from gossip.state import ClusterState
from node.acl.logins import password_hash
from node.acl.service import Acl
from node.acl.user import DEFAULT, User
from node.client.locality import is_local
from node.config.config import Config
from node.config.table import (
    CLUSTER_BUS_PORT_PROTECTED_MODE,
    MASTERAUTH,
    MASTERUSER,
    PROTECTED_MODE,
    TLS_CLUSTER,
)

NOTHING = b""
PASSWORDS_MAX = 16  # each costs 20 ms once


def may_run(user: User, command: bytes) -> bool:
    return user.enabled and any(each.commands.allows_named(command) for each in user.selectors)


def administrators(users: Collection[User]) -> list[User]:
    """The users who may change users, and so can do anything; if there are none, those who may add nodes."""
    found = [user for user in users if may_run(user, b"ACL|SETUSER")]
    return found or [user for user in users if may_run(user, b"CLUSTER|MEET")]


def has_open_administrator(users: Collection[User]) -> bool:
    return any(user.no_password for user in administrators(users))


@lru_cache(maxsize=2 * PASSWORDS_MAX)
def _stretched(hashed: bytes) -> bytes:
    return scrypt(hashed, salt=b"shoal member", n=1 << 13, r=8, p=1)


class Keyring:
    """`keys` are the cluster's, the newest first. `node.shared_settings.keys` maintains them."""

    def __init__(self, config: Config, acl: Acl, state: ClusterState) -> None:
        self._config, self._acl, self._state = config, acl, state
        self.keys: list[bytes] = []
        self.requires_proofs = False
        acl.on_change.append(self._forget_users)

    def _forget_users(self) -> None:
        self.__dict__.pop("_ways_in", None)

    @cached_property
    def _ways_in(self) -> tuple[bool, list[bytes]]:
        """Whether an administrator needs no password, and the hashes of the administrators' passwords."""
        users = administrators(self._acl.users.values())
        return any(user.no_password for user in users), [each for user in users for each in user.passwords]

    @property
    def passwords(self) -> list[bytes]:
        """Hashes. Once there is a key, masterauth counts only while it lets a replica in."""
        hashes, masterauth = self._ways_in[1], self._config[MASTERAUTH]
        if not masterauth:
            return hashes
        given, user = password_hash(masterauth), self._acl.users.get(self._config[MASTERUSER] or DEFAULT)
        counts = not self.keys or (user is not None and given in user.passwords and may_run(user, b"PSYNC"))
        return list(dict.fromkeys([given, *hashes])) if counts else hashes

    @property
    def is_open(self) -> bool:
        """Whether an administrator needs no password."""
        return self._ways_in[0]

    def without_key(self, peer_ip: str) -> Iterator[bytes]:
        """The secrets to try if no key works."""
        yield from map(_stretched, self.passwords[:PASSWORDS_MAX])
        if self.is_open and self._serves(peer_ip):
            yield NOTHING

    def _serves(self, ip: str) -> bool:
        address = (f"[{ip}]" if ":" in ip else ip).encode()
        return is_local(address) or self._acl.required or not self._config[PROTECTED_MODE]

    def protection(self) -> str:
        """Returns open, off, pending or protected. A node without members has nobody to wait for."""
        if self.is_open:
            return "open"
        if self._config[TLS_CLUSTER] and not (self.passwords or self.requires_proofs):
            return "off"  # certificates are all that the nodes have
        self.requires_proofs = self.requires_proofs or not self._state.others()
        if not self._config[CLUSTER_BUS_PORT_PROTECTED_MODE]:
            return "off"
        return "protected" if self.requires_proofs else "pending"

    def admits_unproven(self, peer_ip: str, node_id: str) -> bool:
        match self.protection():
            case "open":
                return self._serves(peer_ip) or not self._config[CLUSTER_BUS_PORT_PROTECTED_MODE]
            case "pending":
                return node_id in self._state.members
            case protection:
                return protection == "off"

    def remedy(self) -> str:
        """What an operator can do about a node that was not admitted."""
        if self.is_open:
            return "Without a password, protected-mode admits only nodes on this machine: set requirepass"
        return (
            "A new node needs the password of one of this cluster's administrators. "
            "To admit Redis or Valkey, set cluster-bus-port-protected-mode no"
        )
