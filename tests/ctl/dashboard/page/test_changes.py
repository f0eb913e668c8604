"""Changing a cluster from the page: planned, run, and undone."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from redis import Redis

from ctl.changes.commands.apply import read_plan
from ctl.changes.execute.journal.journal import Journal, journals_of

pytestmark = pytest.mark.costly

ENTER, TAB, ESCAPE = "\ue007", "\ue004", "\ue00c"


@pytest.fixture(scope="module")
def small(shared_ctl: Any, free_run: Callable[[int], int]) -> Any:
    """Three primaries, with as many slots each as the test before has left them."""
    size = ("--nodes", "3", "--replicas", "0")
    shared_ctl("create", "--base-port", str(free_run(3)), *size, "--timeout", "120")
    return shared_ctl


@pytest.fixture(scope="module")
def url(small: Any, shared_dashboard: Callable[..., str]) -> str:
    return shared_dashboard("--dir", str(small.directory), "--interval", "0.2", "--allow-changes")


@pytest.fixture
def page(browser: Any, url: str) -> Any:
    """`runs` lists the requests that would change the cluster."""
    browser.open(url)
    browser.until("document.querySelectorAll('#nodes .primary').length === 3")
    browser.run("""const send = fetch; window.runs = [];
        window.fetch = (path, rest) => (path === "changes/run" && runs.push(rest.body), send(path, rest))""")
    return browser


def address_of(ctl: Any, at: int) -> str:
    return str(ctl.cluster.address(ctl.cluster.nodes[at]))


def directive(ctl: Any, name: str) -> set[str]:
    values = set()
    for node in ctl.cluster.nodes:
        with Redis(port=node.port, decode_responses=True) as client:
            values.add(client.config_get(name)[name])
    return values


def interrupted_move(ctl: Any, plan: Path) -> None:
    """Leaves the journal of a ctl that was killed before it moved anything."""
    ctl(
        "reshard",
        "--from",
        address_of(ctl, 0),
        "--to",
        address_of(ctl, 1),
        "--slots",
        "7",
        "--out",
        str(plan),
    )
    journal = Journal.create(journals_of(ctl.cluster)[0], read_plan(plan))
    journal.begin(0)
    journal.close()


def slots_of(ctl: Any) -> list[int]:
    return [node["slot_count"] for node in sorted(ctl.json("nodes"), key=lambda node: node["address"])]


@pytest.mark.slow
def test_slots_are_moved_after_a_plan_preview(small: Any, page: Any) -> None:
    before, first, last = slots_of(small), address_of(small, 0), address_of(small, -1)
    page.choose(slots="100", to=last, **{"from": first})
    page.click("Show the plan")
    page.shows("#plan", f"from {first} to {last}", f"ctl cluster reshard --dir {small.directory} --from=")
    assert slots_of(small) == before
    page.click("Do this")
    page.shows("#plan", "Done: move 100 slots")
    assert slots_of(small) == [before[0] - 100, before[1], before[2] + 100]
    page.shows("#events", "100 slots moved from")


@pytest.mark.slow
def test_holding_enter_runs_nothing_and_escape_dismisses_the_plan(small: Any, page: Any) -> None:
    page.look(width=360, height=640)
    page.choose(verb="remove-node", node=address_of(small, 0))
    page.focus("#wish button")
    while "Do this" not in page.text("#plan"):
        page.press(ENTER)
        assert page.text("#plan .bad") == ""
    page.press(ENTER, ENTER, " ")
    page.run("document.querySelector('#plan .main').dispatchEvent(new MouseEvent('click', {detail: 2}))")
    assert page.run("return [runs, document.activeElement.innerText]") == [[], "Show the plan"]
    assert 0 <= page.run("return document.querySelector('#plan strong').getBoundingClientRect().top") < 600
    assert page.run("return document.documentElement.scrollWidth") == 360
    page.focus("#plan .main")
    page.press(ESCAPE)
    assert page.text("#plan") == ""
    assert page.run("return [runs, document.activeElement.innerText]") == [[], "Show the plan"]


@pytest.mark.slow
def test_the_plan_is_that_of_the_form_as_it_is_now(small: Any, page: Any) -> None:
    page.choose(verb="set-config", name="maxmemory")
    page.focus("[name=value]")
    page.press("2", ENTER)
    page.shows("#plan", "set maxmemory 2 on", "Do this")
    page.press("g")
    assert page.text("#plan") == ""
    page.press(ENTER, "b", ENTER)  # the plan for 2g is on its way
    page.shows("#plan", "Do this")
    assert "set maxmemory 2gb on" in page.text("#plan")
    assert (page.run("return runs"), directive(small, "maxmemory")) == ([], {"0"})
    page.click("Do this")
    page.shows("#plan", "Done")
    assert directive(small, "maxmemory") == {str(2 << 30)}
    page.until("/maxmemory.* by default/.test(document.querySelector('#audit').textContent)")


@pytest.mark.slow
def test_a_directive_can_be_set_to_empty(small: Any, page: Any) -> None:
    small("set-config", "notify-keyspace-events", "Kg", "--yes")
    page.choose(verb="set-config", name="notify-keyspace-events")
    page.click("Show the plan")
    page.click("Do this")
    page.shows("#plan", "Done")
    assert directive(small, "notify-keyspace-events") == {""}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("button", "plan", "outcome", "moved"),
    [("Undo it", "undo", "Undone", 0), ("Finish it", "finish", "Done", 7)],
)
def test_an_interrupted_change_goes_on_only_after_a_question(
    small: Any, page: Any, tmp_path: Path, button: str, plan: str, outcome: str, moved: int
) -> None:
    before = slots_of(small)
    interrupted_move(small, tmp_path / "plan.json")
    page.shows("#changes", "interrupted: move 7 slots")
    page.click(button)
    page.shows("#plan", f"{plan}: move 7 slots")
    source, target = (address_of(small, each) for each in ((0, 1) if moved else (1, 0)))
    page.shows("#plan li", "move 7 slots", f"from {source} to {target}")
    assert (page.run("return runs"), slots_of(small)) == ([], before)
    page.click("Do this")
    page.shows("#plan", f"{outcome}: move 7 slots")
    page.until("document.querySelector('#changes').innerText === ''")
    assert slots_of(small) == [before[0] - moved, before[1] + moved, before[2]]


@pytest.mark.slow
def test_an_error_suggests_commands_that_work_and_goes_with_its_cause(
    small: Any, page: Any, tmp_path: Path
) -> None:
    interrupted_move(small, tmp_path / "plan.json")
    page.shows("#changes", "interrupted")
    page.choose(slots="1", to=address_of(small, 0))
    page.click("Show the plan")
    page.until("document.querySelector('#plan .bad')")
    assert "`" not in page.text("#plan")
    expected = [f"ctl cluster {verb} --dir {small.directory}" for verb in ("resume", "rollback")]
    for part in ("#plan", "#findings"):
        commands = page.run(
            "return [...document.querySelectorAll(arguments[0])].map((e) => e.textContent)", f"{part} .copy"
        )
        assert {*expected} <= {*commands}
    small("rollback", "--yes")
    page.until("document.querySelector('#plan').innerText === ''")


@pytest.mark.slow
def test_the_form_survives_nodes_that_come_and_go(small: Any, page: Any) -> None:
    state = (
        "return [document.activeElement.name, ...['slots', 'to'].map((name) => wish.elements[name].value)]"
    )
    page.focus("[name=slots]")
    page.press("1")
    small("add-node", "--yes")
    page.choose(to=(added := address_of(small, -1)))
    page.press("2", ENTER)
    page.shows("#plan", "Do this")
    assert page.run(state) == ["slots", "12", added]
    small("remove-node", added, "--yes")
    page.until("wish.elements.to.length === 4")
    page.press("3")
    assert page.run(state) == ["slots", "123", ""]
    assert page.text("#plan") == ""


@pytest.mark.guarantee
def test_the_page_is_read_only_by_default(small: Any, browser: Any, dashboard: Callable[..., str]) -> None:
    browser.open(dashboard("--dir", str(small.directory), "--interval", "0.2"))
    browser.until("document.querySelectorAll('#nodes .primary').length === 3")
    assert browser.run("return document.querySelector('#change').hidden")
    result = browser.run(
        """const headers = {"Content-Type": "application/json"};
        return fetch("changes/resume", {method: "POST", headers, body: "{}"})
          .then((reply) => reply.json().then((document) => [reply.status, document.error]));"""
    )
    assert result == [403, "this page is read-only"]


def test_a_change_on_the_command_line_can_write_an_html_report(small: Any, tmp_path: Path) -> None:
    before = slots_of(small)
    first, _, last = (str(node.port) for node in small.cluster.nodes)
    args = ("reshard", "--yes", "--from", first, "--to", last, "--slots", "50")
    assert "no such directory" in small(*args, "--html", "/nonexistent/x.html", status=1)
    assert slots_of(small) == before
    small(*args, "--html", str(tmp_path / "moved.html"))
    assert f"{before[0] - 50:,} slots" in (tmp_path / "moved.html").read_text()
