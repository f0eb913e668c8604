"""Records on the bus and in nodes.conf."""

from random import Random

import pytest

from gossip import nodes_conf, wire
from gossip.errors import NodesConfError, WireError
from gossip.messages import Header, NodeStatus, RecordMessage, RecordStep, VoterMessage, VoterStep
from gossip.records import DataPosition, Register, ShardRecord
from gossip.state import ClusterState
from gossip.testing.cluster import Cluster
from gossip.voters import VoterSet

SHARD, ONE, OTHER = "5" * 40, "a" * 40, "b" * 40
RECORD = ShardRecord(
    SHARD, 2**62, 7, ONE, 2**64 - 1, 30, 2, DataPosition(7, 31), ((ONE, 1), (OTHER, 2**64 - 1))
)
REGISTERS = (Register(SHARD, 2**62 + 1, RECORD), Register(OTHER, 3))


@pytest.fixture(scope="module")
def header() -> Header:
    cluster = Cluster(0, 1)
    cluster.start(1)
    return cluster.core(1).header()


@pytest.mark.parametrize("record", [RECORD, RECORD.retired(), None], ids=["active", "retired", "none"])
def test_a_message_survives_the_wire(header: Header, record: ShardRecord | None) -> None:
    status = NodeStatus(
        2**64 - 1, DataPosition(7, 9), is_usable=False, is_willing=True, has_lost_primary=True
    )
    for step in RecordStep:
        message = RecordMessage(header, step, SHARD, True, 5, record, status, True, 6, 300)
        assert wire.decode(wire.encode(message))[1:] == message[1:]


def test_a_change_of_voters_carries_the_registers(header: Header) -> None:
    joint = VoterSet(ONE, 1, frozenset([ONE]), frozenset([OTHER]))
    message = VoterMessage(header, VoterStep.INSTALL, joint, registers=REGISTERS)
    assert wire.decode(wire.encode(message)).registers == REGISTERS


@pytest.mark.parametrize("fault", [{"shard": OTHER}, {"number": 2**63}, {"record": "nonsense"}])
def test_an_invalid_message_is_refused(header: Header, fault: dict[str, object]) -> None:
    message = RecordMessage(header, RecordStep.ACCEPT, SHARD, record=RECORD)._replace(**fault)
    with pytest.raises(WireError, match="a shard's record"):
        wire.decode(wire.encode(message))


def saved() -> bytes:
    state = ClusterState.fresh(Random(0))
    state.voter_set = VoterSet(ONE, 1, frozenset([state.me.node_id]))
    state.records[SHARD] = RECORD
    state.merge_registers(REGISTERS)
    return nodes_conf.dump(state)


def test_nodes_conf_keeps_records_and_registers() -> None:
    state = nodes_conf.load(saved(), 0, Random(0))
    assert (state.records, tuple(state.registers.values())) == ({SHARD: RECORD}, REGISTERS)


@pytest.mark.parametrize("name", [b"shoal-record ", b"shoal-register "])
def test_a_damaged_line_is_an_error(name: bytes) -> None:
    with pytest.raises(NodesConfError):
        nodes_conf.parse(saved().replace(name, name + b"x"))


def test_merged_registers_keep_the_highest_promise_and_the_latest_value() -> None:
    one, other = (
        Register(SHARD, 9, RECORD._replace(version=3)),
        Register(SHARD, 4, RECORD._replace(version=4)),
    )
    assert one.merged(other) == other.merged(one) == Register(SHARD, 9, other.accepted)
