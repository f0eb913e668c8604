"""The table of states, and that CONFIG SET appendonly and a new data set go by it."""

from __future__ import annotations

from typing import Any

import pytest

from node.persistence.aof.states import NEXT, Event, State


@pytest.mark.parametrize("state", State)
def test_every_state_knows_what_can_happen_while_the_node_runs(state: State) -> None:
    """LOADED happens once, before."""
    assert set(NEXT[state]) >= set(Event) - {Event.LOADED}


def test_the_aof_stays_off_until_switched_on() -> None:
    assert {event for event, then in NEXT[State.OFF].items() if then is not State.OFF} == {
        Event.LOADED,
        Event.SWITCHED_ON,
    }


def test_the_service_goes_by_the_table(client: Any) -> None:
    aof, node = client.node.aof, client.node
    node.forks.claim("rdb")  # so that no first base is begun
    assert aof.state is State.ON
    aof.start_anew()
    assert aof.state is State.STARTING
    assert aof.writer not in node.propagation.sinks, "what is on disk is another data set's"
    assert client.call("CONFIG", "SET", "appendonly", "no") == b"OK"
    assert aof.state is State.OFF
    aof.start_anew()
    assert aof.state is State.OFF
    assert client.call("CONFIG", "SET", "appendonly", "yes") == b"OK"
    assert aof.state is State.STARTING
    assert aof.synced_offset() == 0
    assert aof.scheduled
    node.forks.release()
