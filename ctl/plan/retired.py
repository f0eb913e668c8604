"""Tells from nodes.conf files which nodes must not start again, because they might serve old slots."""

from __future__ import annotations

from collections.abc import Collection

from ctl.snapshot import majority_of
from gossip.nodes_conf import NodesConf


def is_forgotten(conf: NodesConf, members: Collection[str]) -> bool:
    """Whether the node had slots, a primary or a vote, and is not among `members` (ids) any more."""
    own = conf.myself
    return own.node not in members and bool(own.slots or own.replica_of or own.node in conf.voter_set.named)


def is_overridden(conf: NodesConf, everyone: Collection[NodesConf]) -> bool:
    """Whether the node is one of a majority of voters that was replaced without a vote.

    A regular change ends only after a majority of the old voters has saved it.
    """
    old = conf.voter_set
    unaware = old.current & {each.myself.node for each in everyone if each.voter_set == old}
    return (
        old.next is None
        and conf.myself.node in unaware
        and len(unaware) >= majority_of(old.current)
        and any(each.voter_set.version > old.version for each in everyone)
    )
