"""The end of a node: waiting for replicas, giving up, being forced."""

from types import SimpleNamespace

import pytest
import trio
import trio.testing

from contexts import make_context
from node.base.state import ServerState
from node.config.table import SHUTDOWN_TIMEOUT
from node.housekeeping.shutdown import ShutdownManager, ShutdownOptions
from node.persistence.loading import LoadProgress
from node.persistence.saving import SaveError


class FakeServices:
    """What a shutdown asks of the node: `lagging` replicas, and whether `saving` succeeds. `handed_over` has
    who lagged when a replica was told to take over.
    """

    def __init__(self) -> None:
        self.context = make_context()
        self.config, self.clients = self.context.config, self.context.clients
        self.lagging: list[str] = []
        self.failure = ""
        self.is_first_base_coming = self.is_starting = False
        self.holds_all = self.syncs_always = False
        self.votes = self.owns_slots = self.is_replica = False
        self.handed_over: list[list[str]] = []

    def is_data_dropped(self) -> bool:
        return False

    def save_last(self, _wanted: bool | None) -> None:
        if self.failure:
            raise SaveError(self.failure)


@pytest.fixture
def services():
    return FakeServices()


@pytest.fixture
def lifecycle(services):
    replication = SimpleNamespace(
        lagging=lambda: list(services.lagging),
        hand_over=lambda: services.handed_over.append(services.lagging.copy()),
    )
    cluster = SimpleNamespace(core=SimpleNamespace(state=SimpleNamespace(me=services)), order=lambda _: None)
    loading = LoadProgress(ServerState())
    return ShutdownManager(
        services.context,
        loading=loading,
        saving=services,
        aof=services,
        replication=replication,
        cluster=cluster,
        as_sentinel=False,
    )


async def test_it_ends_at_once_when_nothing_lags(lifecycle, autojump_clock):
    lifecycle.request_shutdown("because")
    await lifecycle.wait()
    assert trio.current_time() == pytest.approx(0, abs=0.01)


async def test_it_waits_for_replicas_with_writes_held_back(services, lifecycle, autojump_clock):
    services.lagging = ["127.0.0.1:7"]
    async with trio.open_nursery() as nursery:
        lifecycle.request_shutdown("because")
        nursery.start_soon(lifecycle.wait)
        await trio.sleep(3)
        pause = services.clients.paused()
        assert pause is not None
        assert not pause.all_commands
        services.lagging = []
    assert 3 <= trio.current_time() < 3.1


async def test_it_waits_no_longer_than_shutdown_timeout(services, lifecycle, autojump_clock):
    services.config.store(SHUTDOWN_TIMEOUT, 7)
    services.lagging = ["127.0.0.1:7"]
    lifecycle.request_shutdown("because")
    await lifecycle.wait()
    assert trio.current_time() == pytest.approx(7, abs=0.1)


async def test_it_waits_until_the_first_file_is_written(services, lifecycle, autojump_clock):
    """However long that takes, also when it is not to wait for replicas, and not when it is forced."""
    services.is_first_base_coming = True
    async with trio.open_nursery() as nursery:
        lifecycle.request_shutdown("because", options=ShutdownOptions(now=True))
        nursery.start_soon(lifecycle.wait)
        await trio.sleep(100)
        assert lifecycle.abort()
        assert not lifecycle.is_ending
        lifecycle.request_shutdown("because")
        await trio.sleep(100)
        services.is_first_base_coming = False
    assert 200 <= trio.current_time() < 200.1


async def test_it_waits_for_a_first_file_that_begins_while_replicas_lag(services, lifecycle, autojump_clock):
    """A primary that is cut off may be replaced during that wait, and then gets a full sync."""
    services.lagging = ["127.0.0.1:7"]
    async with trio.open_nursery() as nursery:
        lifecycle.request_shutdown("because")
        nursery.start_soon(lifecycle.wait)
        await trio.sleep(3)
        services.lagging, services.is_first_base_coming, services.is_starting = [], True, True
        await trio.sleep(1)
        assert lifecycle.is_ending
        services.is_first_base_coming = services.is_starting = False
    assert 4 <= trio.current_time() < 4.1


async def test_a_forced_one_does_not_wait_for_the_first_file(services, lifecycle, autojump_clock):
    services.is_first_base_coming = True
    lifecycle.request_shutdown("because", options=ShutdownOptions(force=True))
    await lifecycle.wait()
    assert trio.current_time() == pytest.approx(0, abs=0.01)


@pytest.mark.parametrize("how", ["now", "no timeout"])
async def test_it_does_not_wait_when_it_is_not_to(services, lifecycle, autojump_clock, how):
    services.lagging = ["127.0.0.1:7"]
    if how == "no timeout":
        services.config.store(SHUTDOWN_TIMEOUT, 0)
    lifecycle.request_shutdown("because", options=ShutdownOptions(now=how == "now"))
    await lifecycle.wait()
    assert trio.current_time() == pytest.approx(0, abs=0.01)


async def test_abort_while_it_waits(services, lifecycle, autojump_clock):
    services.lagging = ["127.0.0.1:7"]
    failed = []
    lifecycle.on_failure.append(lambda: failed.append(1))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lifecycle.wait)
        lifecycle.request_shutdown("because")
        await trio.sleep(1)
        assert lifecycle.abort()
        assert failed == [1]
        assert services.clients.paused() is None
        await trio.sleep(100)
        assert not lifecycle.is_ending
        nursery.cancel_scope.cancel()


async def test_a_failing_save_keeps_the_node_alive_unless_forced(services, lifecycle, autojump_clock):
    services.failure = "the disk is full"
    lifecycle.request_shutdown("because")
    with trio.move_on_after(10) as scope:
        await lifecycle.wait()
    assert scope.cancelled_caught
    assert not lifecycle.is_ending
    lifecycle.request_shutdown("because", options=ShutdownOptions(force=True))
    await lifecycle.wait()


async def test_the_first_request_counts(services, lifecycle, autojump_clock):
    services.lagging = ["127.0.0.1:7"]
    lifecycle.request_shutdown("first", options=ShutdownOptions(now=True))
    lifecycle.request_shutdown("second")
    await lifecycle.wait()
    assert trio.current_time() == pytest.approx(0, abs=0.01)


async def test_a_safe_one_leaves_a_voting_primary_alone_unless_forced(services, lifecycle, autojump_clock):
    refused: list[bool] = []
    services.votes = True
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lifecycle.wait)
        lifecycle.request_shutdown("because", options=ShutdownOptions(safe=True))
        lifecycle.on_failure.append(lambda: refused.append(True))
        await trio.testing.wait_all_tasks_blocked()
        assert refused == [True]
        assert not lifecycle.is_ending
        nursery.cancel_scope.cancel()
    lifecycle.request_shutdown("because", options=ShutdownOptions(safe=True, force=True))
    await lifecycle.wait()


async def test_a_safe_shutdown_ends_a_node_that_does_not_vote(lifecycle, autojump_clock):
    lifecycle.request_shutdown("because", options=ShutdownOptions(safe=True))
    await lifecycle.wait()


@pytest.mark.parametrize("votes", [True, False])
async def test_a_voting_primary_hands_over_when_it_has_saved(services, lifecycle, autojump_clock, votes):
    services.votes, services.lagging, services.failure = votes, ["127.0.0.1:7"], "the disk is full"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lifecycle.wait)
        lifecycle.request_shutdown("because", options=ShutdownOptions(failover=True))
        await trio.testing.wait_all_tasks_blocked()
        services.lagging = []
        await trio.sleep(1)
        assert not services.handed_over
        services.failure = ""
        lifecycle.request_shutdown("because", options=ShutdownOptions(failover=True))
    assert services.handed_over == [[]] * votes
