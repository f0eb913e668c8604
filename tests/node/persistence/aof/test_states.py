"""The table of states, and that CONFIG SET appendonly and a new data set go by it."""

from typing import Any

import pytest

from held_snapshots import occupy
from node.persistence.aof.states import NEXT, AofEvent, AofState


@pytest.mark.parametrize("state", AofState)
def test_every_state_knows_what_can_happen_while_the_node_runs(state: AofState) -> None:
    """LOADED happens once, before."""
    assert set(NEXT[state]) >= set(AofEvent) - {AofEvent.LOADED}


def test_the_aof_stays_off_until_switched_on() -> None:
    assert {event for event, then in NEXT[AofState.OFF].items() if then is not AofState.OFF} == {
        AofEvent.LOADED,
        AofEvent.SWITCHED_ON,
    }


def test_the_service_goes_by_the_table(client: Any) -> None:
    aof, node = client.node.aof, client.node
    occupy(node.snapshots, "rdb")  # so that no first base is begun
    assert aof.state is AofState.ON
    aof.start_anew()
    assert aof.state is AofState.STARTING
    assert aof.writer not in node.propagation.sinks, "what is on disk is another data set's"
    assert client.call("CONFIG", "SET", "appendonly", "no") == b"OK"
    assert aof.state is AofState.OFF
    aof.start_anew()
    assert aof.state is AofState.OFF
    assert client.call("CONFIG", "SET", "appendonly", "yes") == b"OK"
    assert aof.state is AofState.STARTING
    assert not aof.holds_all
    assert aof.scheduled
    node.snapshots.current.close()
