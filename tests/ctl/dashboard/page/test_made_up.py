"""The page of clusters that are made up: hundreds of nodes, and names that try to be markup."""

import random
import threading
from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import aclosing
from dataclasses import replace
from typing import Any

import pytest
import trio

from ctl.changes.plan.autopilot_status import AutopilotStatus, PauseRecord, Report
from ctl.core.commands.common import ClusterTarget
from ctl.core.execute.connect.fleet import Credentials
from ctl.dashboard.commands.routes import DashboardRoutes
from ctl.dashboard.execute.access import AccessControl
from ctl.dashboard.execute.details import ClusterDetails
from ctl.dashboard.execute.observer import ClusterObserver
from ctl.doctor.plan.facts import Examination, NodeVitals, SlowCommand
from ctl.hot_keys.plan import CostlyKey
from ctl.inspection import Inspection, NodeFacts
from ctl.memory.plan import MemoryScan, ScannedKey
from ctl.snapshot import ClusterSnapshot
from ctl.watch.plan.events import Sample
from ctl.watch.plan.metrics import NodeMetrics
from gossip.slots import SLOT_COUNT
from node.base.http_server import port_of, serve
from waiting import wait_until

pytestmark = pytest.mark.costly

SHARDS = 100
NOWHERE = ClusterTarget((), Credentials(), None)
MARKUP = "<img src=x onerror=document.body.dataset.fooled=1>"


class MadeUp:
    """A cluster that is busy, in which slots wander between the first two shards."""

    def __init__(self, clusters: Any, shards: int, cut_off: int = 0) -> None:
        """The last `cut_off` replicas have no link to their primaries."""
        self._slots = clusters.slots
        self._number = 0
        self._random = random.Random(1)
        self._calls = [0] * (2 * shards)
        self._edges = [SLOT_COUNT * at // shards for at in range(shards + 1)]
        specs = []
        for at in range(shards):
            name, host = f"{at:04}", f"10.0.{at // 250}.{at % 250}"
            specs.append(clusters.node(name, host, self._range(at, 0), epoch=at + 1))
            link = {"master_link_status": "up" if at < shards - cut_off else "down"}
            specs.append(clusters.node(f"{name}r", host, primary=name, epoch=at + 1, info=link))
        # Every node's own view has all others: a page is about the best known lines, so its own is enough.
        self._views = [replace(view, lines=(view.myself,)) for view in clusters.build(*specs).views]

    def _range(self, at: int, moved: int) -> str:
        """The slots of a shard when so many have gone from the second to the first."""
        first, last = self._edges[at], self._edges[at + 1] - 1
        return f"{first + moved * (at == 1)}-{last + moved * (at == 0)}"

    async def sample(self) -> Sample:
        self._number += 1
        views, times = [], {}
        for at, view in enumerate(self._views):
            line = view.myself
            if at in (0, 2):
                line = replace(line, slots=self._slots(self._range(at // 2, self._number % 50)))
            views.append(replace(view, lines=(line,), info={**view.info, **self._info(at)}))
            calls = self._calls[at]
            times[line.node_id] = {16: calls - calls // 50, 64 + 64 * (at % 3): calls // 50}
        now_s = trio.current_time()
        return Sample(1.8e9 + now_s, now_s, ClusterSnapshot(tuple(views)), times=times)

    def _info(self, at: int) -> dict[str, str]:
        self._calls[at] += self._random.randrange(100 * at, 200 * at + 1000)
        calls = self._calls[at]
        fields = {
            "run_id": 1, "total_commands_processed": calls, "used_memory": 10_000_000 + calls * 10,
            "keyspace_hits": calls, "keyspace_misses": calls // 9, "evicted_keys": calls // 20,
            "cluster_voters_version": 1, "cluster_voters": self._views[1].myself.node_id,
        }  # fmt: skip
        return {name: str(value) for name, value in fields.items()}

    def past(self, until_s: float) -> Iterator[tuple[float, dict[str, NodeMetrics]]]:
        """Five minutes of figures, the latest first."""
        usual = {view.myself.node_id: self._random.randrange(100, 1000) for view in self._views}
        for age_s in range(1, 300):
            figures = {
                node_id: NodeMetrics(*(value + self._random.randrange(value // 5) for _ in range(7)))
                for node_id, value in usual.items()
            }
            yield until_s - age_s, figures

    async def autopilot(self, _snapshot: ClusterSnapshot) -> AutopilotStatus:
        report = Report(MARKUP, "settled", "").started(MARKUP, MARKUP, 1.8e9).finished(MARKUP)
        return AutopilotStatus(
            (report.in_state("blocked", MARKUP, MARKUP),), PauseRecord(1, True, MARKUP, 1.8e9)
        )

    async def closer(self, snapshot: ClusterSnapshot) -> ClusterDetails:
        keys = (ScannedKey(f"{MARKUP}:1".encode(), 5000, 200), ScannedKey(b"plain", 300, 3))
        scan = MemoryScan()
        scan.add(scan.begin(snapshot.members[0]), keys)
        first = snapshot.members[0].node_id
        facts = {first: NodeFacts(config={"availability-zone": MARKUP}, slot_keys={7: 12})}
        tracked = (CostlyKey(first, MARKUP.encode(), 12.5, 900.0), CostlyKey(first, b"sent a lot", None, 9e6))
        vitals = {first: NodeVitals(slow=(SlowCommand(MARKUP, 20_000, 5),))}
        return ClusterDetails(Examination(Inspection(snapshot, facts), vitals, scan), (), tracked)


@pytest.fixture
def made_up(clusters: Any) -> Iterator[Callable[..., str]]:
    """Serves the page of a made-up cluster of so many shards, and gives its address."""
    ends: list[Callable[[], None]] = []

    def start(shards: int, cut_off: int = 0) -> str:
        addresses: list[str] = []
        served = threading.Event()

        async def run() -> None:
            cluster = MadeUp(clusters, shards, cut_off)
            observer, access = (
                ClusterObserver(cluster.sample, cluster.closer, cluster.autopilot, None, 1.0),
                AccessControl(None, False),
            )
            await observer.first()
            observer.figures.extendleft(cluster.past(observer.look.now.at_s))
            listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
            addresses.append(f"http://127.0.0.1:{port_of(listeners)}/{access.token}/")
            async with trio.open_nursery() as nursery:
                token = trio.lowlevel.current_trio_token()
                ends.append(lambda: token.run_sync_soon(nursery.cancel_scope.cancel))
                routes = DashboardRoutes(access, observer, lambda: NOWHERE, None, 1.0)
                nursery.start_soon(serve, listeners, routes.answer)
                nursery.start_soon(observer.run)
                served.set()

        thread = threading.Thread(target=trio.run, args=(run,))
        thread.start()
        threads.append(thread)
        assert served.wait(60)
        return addresses[0]

    threads: list[threading.Thread] = []
    yield start
    for end in ends:
        end()
    for thread in threads:
        thread.join()


@pytest.mark.guarantee
def test_names_are_escaped(browser: Any, made_up: Callable[[int], str]) -> None:
    browser.open(made_up(3))
    browser.until("document.querySelector('#hot').innerText.includes(arguments[0])", MARKUP)
    browser.until("document.querySelector('#hot').innerText.includes('12.5 % of a core')")
    memory = browser.run("return document.querySelector('#memory').textContent")
    assert all(text in memory for text in (f"{MARKUP}:1", f"{MARKUP}:*", "Partial: "))
    assert f"{MARKUP} took 20 ms" in browser.run("return document.querySelector('#slow').textContent")
    assert "sent a lot" not in browser.text("#hot")  # nobody knows what share of a core that took
    browser.until("document.querySelector('#nodes').textContent.includes(arguments[0])", MARKUP)
    browser.until("document.querySelector('#autopilot').innerText.split(arguments[0]).length === 8", MARKUP)
    assert browser.run("return document.querySelector('#nodes').textContent").count("replica, voter") == 1
    assert browser.run("return document.querySelectorAll('img').length") == 0
    assert browser.run("return document.body.dataset.fooled ?? null") is None


@pytest.fixture
def held_streams(monkeypatch: pytest.MonkeyPatch) -> list[threading.Event]:
    """An event for each stream that the page has opened. A stream is silent until its event is set."""
    events, gates = DashboardRoutes._events, []

    async def held(routes: DashboardRoutes) -> AsyncGenerator[bytes]:
        gates.append(gate := threading.Event())
        try:
            await trio.to_thread.run_sync(gate.wait, abandon_on_cancel=True)
        finally:
            gate.set()
        async with aclosing(events(routes)) as stream:
            async for each in stream:
                yield each

    monkeypatch.setattr(DashboardRoutes, "_events", held)
    return gates


def skip_ten_seconds(browser: Any) -> None:
    """On the page's clock. It expects a poll within five."""
    browser.run("const now = Date.now; Date.now = () => now() + 10_000")


def wait_until_live(browser: Any) -> None:
    browser.until("document.querySelectorAll('#nodes .primary').length === 3")
    browser.until("document.querySelector('#doubt').hidden")


@pytest.mark.slow
def test_a_history_that_takes_long_to_arrive_is_awaited(
    browser: Any, made_up: Callable[[int], str], held_streams: list[threading.Event]
) -> None:
    browser.open(made_up(3))
    wait_until(lambda: held_streams)
    skip_ten_seconds(browser)
    browser.shows("#doubt", "The dashboard does not answer")
    held_streams[0].set()
    wait_until_live(browser)
    assert len(held_streams) == 1


@pytest.mark.slow
def test_a_connection_that_stays_silent_is_replaced(
    browser: Any, made_up: Callable[[int], str], held_streams: list[threading.Event]
) -> None:
    def has_reconnected() -> bool:
        skip_ten_seconds(browser)
        return len(held_streams) > 1

    browser.open(made_up(3))
    wait_until(has_reconnected)
    held_streams[1].set()
    wait_until_live(browser)


@pytest.mark.slow
def test_the_page_stays_responsive_with_200_nodes(browser: Any, made_up: Callable[[int], str]) -> None:
    """By the time that the page's thread computes: a twentieth of a second for each look, more where others
    use the machine.
    """
    browser.look(width=1440, height=900)
    browser.open(made_up(SHARDS))
    browser.until("document.querySelectorAll('#nodes .primary').length === arguments[0]", SHARDS)
    browser.devtools("Performance.enable", timeDomain="threadTicks")

    def worked_s() -> float:
        metrics = browser.devtools("Performance.getMetrics")["metrics"]
        return next(float(each["value"]) for each in metrics if each["name"] == "TaskDuration")

    events = "document.querySelectorAll('#events li').length"
    seen, before_s = browser.run(f"return {events}"), worked_s()
    browser.until(f"{events} >= arguments[0]", seen + 5, every_s=1.0)  # each question is work, too
    looks = browser.run(f"return {events}") - seen
    assert (worked_s() - before_s) / looks < 0.15, "seconds for each look, of which there is one a second"


@pytest.mark.slow
def test_one_of_200_nodes_is_found(browser: Any, made_up: Callable[[int], str]) -> None:
    """By scrolling, and by its name; then Tab leads to it."""
    browser.open(made_up(SHARDS))
    browser.until("document.querySelectorAll('#nodes .primary').length === arguments[0]", SHARDS)
    last = "document.querySelector('#nodes').lastElementChild"
    browser.until(f"({last}.scrollIntoView(), {last}.innerText.includes('µs'))")  # rows above may grow
    browser.run("document.querySelector('#filter').focus()")
    browser.press(*"10.0.0.77:", "\ue004")
    found = browser.until("document.activeElement.innerText")  # empty until the row is drawn
    assert found.startswith("10.0.0.77:"), found
    assert len(browser.run("return [...document.querySelectorAll('#nodes [data-id]:not([hidden])')]")) == 2


@pytest.mark.slow
def test_what_is_wrong_with_200_nodes_comes_first(browser: Any, made_up: Callable[..., str]) -> None:
    browser.open(made_up(SHARDS, cut_off=10))
    browser.until("document.querySelectorAll('#nodes .primary').length === arguments[0]", SHARDS)
    # Read at once, and while the page is live: on a busy machine, polls of so many nodes can be late.
    first, findings = browser.until(
        "document.querySelector('#doubt').hidden && "
        "[document.querySelector('#nodes .primary').textContent, "
        "document.querySelector('#findings').innerText]"
    )
    assert first.startswith("10.0.0.90:")
    assert "7 more of this kind (warning: link-down)" in findings
    assert findings.count("has no link to its primary") == 3
