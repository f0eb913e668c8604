"""Which stopped nodes must not start again, judging by their files."""

import pytest

from ctl.core.execute.connect.fleet import Credentials
from ctl.local.execute.cluster import prepare
from ctl.local.execute.retired import retired_ports
from ctl.local.execute.start import obstacles
from gossip.messages import NodeFlag
from gossip.nodes_conf import NodeRecord, NodesConf, render
from gossip.slots import SlotSet
from gossip.voters import NEVER_NAMED, PRIMARIES, VoterSet
from gossip.voting.voter_change import FORCE_STEPS

IDS = [letter * 40 for letter in "abc"]
OLD = VoterSet("f" * 40, 1, frozenset(IDS))
JOINT, NEW = OLD._replace(next=PRIMARIES), VoterSet(OLD.origin, 2)


def stopped_cluster(directory, voter_sets):
    """A primary, its replica, and a primary without slots, at the ports 1, 2 and 3."""
    cluster = prepare(directory, "127.0.0.1", [1, 2, 3], ["server"], [], Credentials())
    for at, node in enumerate(cluster.nodes):
        records = (
            NodeRecord(IDS[0], NodeFlag.PRIMARY, slots=SlotSet.all()),
            NodeRecord(IDS[1], NodeFlag.REPLICA, replica_of=IDS[0]),
            NodeRecord(IDS[2], NodeFlag.PRIMARY),
        )
        records[at].flags |= NodeFlag.MYSELF
        conf = NodesConf(records, 1, 0, voter_set=voter_sets[at])
        (cluster.node_directory(node) / "nodes.conf").write_bytes(render(conf))
    return cluster


@pytest.mark.parametrize(
    ("voter_sets", "ports"),
    [
        ((OLD, NEW, OLD), {1, 3}),
        ((OLD, OLD, OLD), set()),
        ((OLD, NEW, NEW), set()),
        ((OLD, OLD, JOINT), set()),
        ((JOINT, JOINT, NEW), set()),
        ((JOINT, JOINT, NEW._replace(version=OLD.version + FORCE_STEPS)), {1, 2}),
    ],
)
def test_only_an_overridden_majority_is_retired(tmp_path, voter_sets, ports):
    cluster = stopped_cluster(tmp_path, voter_sets)
    assert retired_ports(cluster, IDS) == obstacles(cluster).keys() == ports


@pytest.mark.parametrize(("voter_set", "ports"), [(NEVER_NAMED, {1, 2}), (OLD, {1, 2, 3})])
def test_forgotten_nodes_are_retired_if_they_had_a_role(tmp_path, voter_set, ports):
    assert retired_ports(stopped_cluster(tmp_path, [voter_set] * 3), ["d" * 40]) == ports
