"""Maintains the cluster's keys, which are entries like users (see `node.cluster.keyring`).

Whoever had an administrator's password may have fetched the key. So a node adds a new key when it has lost
such a password, or has ceased to be open. The *keeper*, which is the owner of slot 0, retires the older keys
once every member has the newest. So a node that was down still gets in.
"""

import secrets

from node.acl.service import Acl
from node.acl.user import User
from node.cluster.keyring import may_run
from node.cluster.service import Cluster
from node.shared_settings.entries import KEY, name_of
from node.shared_settings.local import LocalSettings
from node.shared_settings.peers import Peers

_OPEN = ""


def new_key() -> dict[str, str | None]:
    """Each key has a name of its own, so that no node loses the only one that another has."""
    return {name_of(KEY, secrets.token_hex(8).encode()): secrets.token_hex(32)}


class Keys:
    def __init__(self, local: LocalSettings, peers: Peers, cluster: Cluster, acl: Acl) -> None:
        self._local, self._peers, self._cluster = local, peers, cluster
        self._keyring = cluster.proofs.keyring
        self._keyring.requires_proofs = local.saved.requires_proofs
        self._given: list[bytes] = []
        self._follow()
        self._since: set[str] = set()  # the ways in that have been added since the last look
        local.on_change.append(self._follow)
        acl.on_set.append(self._note)

    def _note(self, user: User) -> None:
        if may_run(user, b"ACL|SETUSER"):
            self._since.update([_OPEN] if user.no_password else map(bytes.decode, user.passwords))

    def _follow(self) -> None:
        own = [(entry.value or "").encode() for entry in self._local.keys().values()]
        self._given = [] if own and self._cluster.core.state.others() else self._given
        self._keyring.keys = [*own, *self._given]

    def give(self, key: bytes) -> None:
        """Lets this node join with the key of its future cluster."""
        self._given = [key]
        self._follow()

    def forget(self) -> None:
        """For a node that leaves its cluster."""
        self._keyring.requires_proofs, self._given = False, []
        self._local.forget()

    def every_second(self) -> None:
        local, saved, keyring = self._local, self._local.saved, self._keyring
        is_keeper, is_open, keys = 0 in self._cluster.core.state.me.slots, keyring.is_open, local.keys()
        ways_in = {_OPEN} if is_open else {each.decode() for each in keyring.passwords}
        has_lost_one = not is_open and not ways_in >= {*saved.ways_in, *self._since}
        self._since = set()
        was_told, local.has_others_users = local.has_others_users, False  # then their author adds the key
        if (keys and has_lost_one and (is_keeper or not was_told)) or (is_keeper and not (keys or is_open)):
            local.merge(local.entries_for(new_key(), author=""))
        elif is_keeper and len(keys) > 1 and self._peers.all_agree():
            local.merge(local.entries_for(dict.fromkeys(list(keys)[1:]), author=""))
        if keyring.protection() == "pending" and self._peers.all_agree(are_closed=True):
            keyring.requires_proofs = True
        if (ways_in, keyring.requires_proofs) != (set(saved.ways_in), saved.requires_proofs):
            saved.ways_in, saved.requires_proofs = sorted(ways_in), keyring.requires_proofs
            local.save()
