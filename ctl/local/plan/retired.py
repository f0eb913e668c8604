"""Tells from nodes.conf files which nodes must not start again, because they might serve old slots."""

from collections.abc import Collection

from ctl.snapshot import majority_of
from gossip.nodes_conf import NodesConf


def is_forgotten(conf: NodesConf, members: Collection[str]) -> bool:
    """Whether the node had slots, a primary or a vote, and is not among `members` (ids) any more."""
    own = conf.myself
    return own.node not in members and bool(own.slots or own.replica_of or own.node in conf.voter_set.named)


def is_overridden(conf: NodesConf, everyone: Collection[NodesConf]) -> bool:
    """Whether the node is one of a majority of voters that was replaced without a vote.

    A regular change ends only after a majority of the old voters has saved it. If they were lost during a
    change, that one may have ended without them, but no later one.
    """
    old = conf.voter_set
    unaware = old.named & {each.myself.node for each in everyone if each.voter_set == old}
    return (
        conf.myself.node in unaware
        and all(len(unaware & ids) >= majority_of(ids) for ids in old.sets if ids)
        and any(each.voter_set.version > old.version + (old.next is not None) for each in everyone)
    )
