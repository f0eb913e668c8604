"""Old figures never look live: the page when the dashboard or the cluster stops answering."""

import signal
from collections.abc import Callable
from typing import Any
from urllib.parse import urlsplit

import pytest
from redis import Redis

from waiting import wait_until


@pytest.fixture(scope="module")
def pair(shared_ctl: Any, free_run: Callable[[int], int]) -> Any:
    size = ("--nodes", "2", "--replicas", "0", "--node-option=cluster-node-timeout=120000")
    shared_ctl("create", "--base-port", str(free_run(3)), *size, "--timeout", "120")
    return shared_ctl


@pytest.fixture
def start(pair: Any, dashboard: Any) -> Callable[..., str]:
    options = ("--dir", str(pair.directory), "--interval", "0.2", "--allow-changes", "--show-values")
    return lambda *more: dashboard(*options, *more)


def await_live(browser: Any) -> None:
    browser.until("/^(ok|warning) /.test(document.title) && document.querySelector('#doubt').hidden")
    assert set(browser.column("State")) == {"ok"}
    browser.shows("#problems + time", " ago")


def assert_old(browser: Any, state: str, health: str) -> None:
    browser.until("document.title === arguments[0]", f"{state} · Shoal")
    assert browser.text("#state") == state
    assert set(browser.column("State")) == {health}
    wait_until(lambda: {*browser.column("Lag"), *browser.column("Memory")} == {""})
    assert "no problems" not in browser.text("#problems")
    assert "Last seen at" in browser.text("#doubt")


@pytest.mark.slow
@pytest.mark.parametrize("program", ["browser", "firefox"])
def test_a_connection_that_hangs_makes_the_page_stale(
    request: pytest.FixtureRequest, program: str, start: Any, dashboard: Any
) -> None:
    browser = request.getfixturevalue(program)
    browser.open(start())
    await_live(browser)
    browser.choose(verb="set-config", name="timeout", value=str(1000 + len(program)))
    dashboard.process.send_signal(signal.SIGSTOP)
    browser.click("Show the plan")
    assert_old(browser, "stale", "unknown")
    browser.shows("#plan", "does not answer")
    browser.click("Keys", "a")
    browser.shows("#key-missing", "does not answer")
    assert "does not answer" in browser.text("#doubt")

    dashboard.process.send_signal(signal.SIGCONT)
    browser.shows("#key-status", "This database is empty")
    assert browser.text("#key-missing") == ""
    browser.click("Cluster", "a")
    await_live(browser)
    assert browser.text("#plan") == ""
    browser.click("Show the plan")
    browser.click("Do this")
    browser.shows("#plan", "Done: set timeout")


@pytest.mark.slow
def test_an_error_goes_with_its_cause_although_a_node_stays_down(
    ctl: Any, create: Any, browser: Any, dashboard: Any
) -> None:
    ctl("stop", str(create(2, 1) + 1))
    browser.open(dashboard("--dir", str(ctl.directory), "--interval", "0.2", "--allow-changes"))
    browser.choose(verb="rebalance")
    dashboard.process.send_signal(signal.SIGSTOP)
    browser.click("Show the plan")
    browser.shows("#plan", "does not answer")
    dashboard.process.send_signal(signal.SIGCONT)
    browser.until("document.querySelector('#plan').innerText === ''")


@pytest.mark.slow
def test_the_nodes_of_a_stopped_cluster_are_unreachable(pair: Any, browser: Any, start: Any) -> None:
    pair("add-node", "--replica", "--yes")
    browser.open(url := start())
    browser.until("document.querySelectorAll('#nodes [data-id]').length === 3")
    pair("remove-node", str(pair.cluster.nodes[-1].port), "--yes")
    browser.until("document.querySelectorAll('#nodes [data-id]').length === 2")
    browser.choose(verb="set-config", name="timeout", value="77")
    browser.click("Show the plan")
    browser.shows("#plan", "Do this")
    pair("stop")
    try:
        browser.shows("#plan", "withdrawn")
        assert_old(browser, "no node answers", "unreachable")
        browser.open(url)
        assert_old(browser, "no node answers", "unreachable")
        browser.shows("#findings", "none of 2 nodes answers", f"ctl cluster start --dir {pair.directory}")
    finally:
        pair("start")
    wait_until(lambda: set(browser.column("State")) == {"ok"})
    await_live(browser)


@pytest.mark.slow
def test_a_move_is_unknown_after_ctrl_c_and_a_new_dashboard_is_pointed_out(
    pair: Any, browser: Any, start: Any, dashboard: Any
) -> None:
    source, target = pair.cluster.nodes
    with Redis(port=source.port) as client:
        client.set("b", 1)  # in slot 3300
    browser.open(url := start())
    browser.choose(slots="8000", to=f"127.0.0.1:{target.port}")
    browser.click("Show the plan")
    browser.shows("#plan", "Do this")
    with Redis(port=target.port) as client:
        client.client_pause(120_000, all=False)  # holds the move up
        browser.click("Do this")
        browser.shows("#changes", "in progress")
        dashboard.process.send_signal(signal.SIGINT)
        assert_old(browser, "stale", "unknown")
        browser.shows("#changes", "state unknown")
        assert "left" not in browser.text("#changes")
        browser.shows("#plan", "Outcome unknown")
        client.client_unpause()
    dashboard.process.wait(60)
    pair("rollback", "--yes")
    start("--port", str(urlsplit(url).port))
    browser.shows("#doubt", "Open the new address")


@pytest.mark.slow
@pytest.mark.parametrize("by", ["--dir", "--addr"])
def test_the_page_goes_on_after_it_has_set_a_password(
    ctl: Any, create: Any, browser: Any, dashboard: Any, by: str
) -> None:
    port = create(1, 0)
    cluster = (by, str(ctl.directory if by == "--dir" else port))
    browser.open(dashboard(*cluster, "--interval", "0.2", "--allow-changes", "--show-values"))
    for name, value in (("requirepass", "first"), ("timeout", "500"), ("requirepass", "")):
        browser.choose(verb="set-config", name=name, value=value)
        browser.click("Show the plan")
        browser.click("Do this")
        browser.shows("#plan", f"Done: set {name}")
        if name == "timeout":
            with Redis(port=port, password="first") as client:
                client.client_kill_filter(_type="normal")
                client.set("new", 1)
            browser.shows("#totals", "keys\n2")
            browser.click("Keys", "a")
            browser.shows("#key-status", "2 keys in all")
            browser.click("Cluster", "a")
        await_live(browser)


@pytest.mark.slow
def test_a_password_that_was_set_elsewhere_is_named_as_the_cause(
    ctl: Any, create: Any, browser: Any, dashboard: Any
) -> None:
    port = create(1, 0)
    browser.open(dashboard("--dir", str(ctl.directory), "--interval", "0.2"))
    with Redis(port=port) as client:
        client.config_set("requirepass", "other")
        client.client_kill_filter(_type="normal")
        browser.shows("#findings", "NOAUTH", "The password has changed")
        assert "cluster start" not in browser.text("#findings")
        client.config_set("requirepass", "")


@pytest.mark.slow
def test_totals_that_lack_a_primary_are_marked(ctl: Any, create: Any, browser: Any, dashboard: Any) -> None:
    port = create(2, 0)
    browser.open(dashboard("--dir", str(ctl.directory), "--interval", "0.2"))
    browser.shows("#totals", "keys\n1")
    ctl("stop", str(port))
    browser.shows("#totals", "keys\n≥ 1", "memory\n≥ ", "ops/s\n≥ ")
