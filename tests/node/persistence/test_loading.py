"""While data are loaded clients wait, and INFO reports how far it is."""

from typing import Any

import pytest
import trio

from info_fields import info_fields
from node.base.state import ServerState, StateFlag
from node.config.config import Config
from node.config.table import KEY_LOAD_DELAY
from node.persistence import loading as module
from node.persistence.loading import LoadDelay, LoadProgress, TimeSlicer


def test_the_loading_flag_is_set_from_the_first_expectation_to_the_end() -> None:
    server_state = ServerState()
    loading = LoadProgress(server_state)
    assert not loading.active
    loading.expect()
    assert StateFlag.LOADING in server_state
    loading.begin(1000)
    assert loading.active
    loading.end()
    assert loading.active, "the node has not started"
    loading.ready()
    assert StateFlag.LOADING not in server_state
    loading.begin(1000)
    assert loading.active
    loading.end()
    assert StateFlag.LOADING not in server_state


def test_info_reports_how_far_it_is(monkeypatch: pytest.MonkeyPatch) -> None:
    now_s = 1_000.0
    monkeypatch.setattr(module.time, "time", lambda: now_s)
    monkeypatch.setattr(module.time, "monotonic", lambda: now_s)
    loading = LoadProgress(ServerState())
    assert info_fields(loading.info(), loading.status) == {"loading": 0, "async_loading": 0}
    loading.begin(4000)
    now_s = 1_010.0
    loading.progress(1000, 777)
    assert info_fields(loading.info(), loading.status) == {
        "loading": 1,
        "async_loading": 0,
        "loading_start_time": 1000,
        "loading_total_bytes": 4000,
        "loading_rdb_used_mem": 777,
        "loading_loaded_bytes": 1000,
        "loading_loaded_perc": "25.00",
        "loading_eta_seconds": 30,
    }
    loading.end()
    assert "loading_total_bytes" not in info_fields(loading.info(), loading.status)


def test_progress_callbacks_are_called_during_a_load() -> None:
    loading = LoadProgress(ServerState())
    reported: list[Any] = []
    loading.on_progress.append(lambda: reported.append(1))
    loading.begin(10)
    loading.progress(5)
    assert reported == [1]


async def test_others_have_their_turn_when_a_slice_is_over(monkeypatch: pytest.MonkeyPatch) -> None:
    now_s = 0.0
    monkeypatch.setattr(module.time, "monotonic", lambda: now_s)
    turns = 0

    async def other() -> None:
        nonlocal turns
        while True:
            turns += 1
            await trio.lowlevel.checkpoint()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(other)
        await trio.lowlevel.checkpoint()
        pace = TimeSlicer()
        before = turns
        await pace.breathe()
        assert turns == before
        now_s += module.SLICE_S
        await pace.breathe()
        await trio.lowlevel.checkpoint()
        assert turns > before
        nursery.cancel_scope.cancel()


def test_data_loaded_beside_those_that_are_served_keep_nobody_waiting() -> None:
    server_state = ServerState()
    loading = LoadProgress(server_state)
    loading.begin(500, beside=True)
    assert StateFlag.LOADING not in server_state
    reported = info_fields(loading.info(), loading.status)
    assert (reported["loading"], reported["async_loading"], reported["loading_total_bytes"]) == (0, 1, 500)
    loading.end()
    assert info_fields(loading.info(), loading.status) == {"loading": 0, "async_loading": 0}


@pytest.mark.parametrize(("delay_us", "total_s"), [(0, 0), (10, 1), (-2, 0.05)])
async def test_the_delays_of_keys_add_up(autojump_clock: Any, delay_us: int, total_s: float) -> None:
    config = Config()
    config.store(KEY_LOAD_DELAY, delay_us)
    delay = LoadDelay(config)
    for _ in range(1000):
        await delay.wait(100)
    assert trio.current_time() == pytest.approx(total_s, abs=0.006)
