"""Changing a cluster from the page: planned, run, and undone."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from ctl.changes.commands.apply import read_plan
from ctl.changes.execute.journal.journal import Journal, journals_of


@pytest.fixture(scope="module")
def small(shared_ctl: Any, free_run: Callable[[int], int]) -> Any:
    """Three primaries, with as many slots each as the test before has left them."""
    size = ("--nodes", "3", "--replicas", "0")
    shared_ctl("create", "--base-port", str(free_run(3)), *size, "--timeout", "120")
    return shared_ctl


def slots_of(ctl: Any) -> list[int]:
    return [node["slot_count"] for node in sorted(ctl.json("nodes"), key=lambda node: node["address"])]


def test_slots_are_moved_after_a_plan_preview(
    small: Any, browser: Any, dashboard: Callable[..., str]
) -> None:
    before = slots_of(small)
    browser.open(dashboard("--dir", str(small.directory), "--interval", "0.2", "--allow-changes"))
    first, last = (str(small.cluster.address(small.cluster.nodes[at])) for at in (0, -1))
    browser.until("document.querySelectorAll('[name=to] option').length === 3")
    for name, value in (("from", first), ("to", last), ("slots", "100")):
        browser.run("document.querySelector(`[name=${arguments[0]}]`).value = arguments[1]", name, value)
    browser.click("Show the plan")
    browser.until(
        "document.querySelector('#plan').innerText.includes(arguments[0])", f"from {first} to {last}"
    )
    assert slots_of(small) == before
    browser.click("Do this")
    browser.until("document.querySelector('#plan').innerText.includes('Done: move 100 slots')")
    assert slots_of(small) == [before[0] - 100, before[1], before[2] + 100]
    browser.until("document.querySelector('#events').innerText.includes('100 slots moved from')")


def test_a_stopped_change_is_rolled_back(
    small: Any, browser: Any, dashboard: Callable[..., str], tmp_path: Path
) -> None:
    """The journal is that of a ctl which was killed before it moved anything."""
    before = slots_of(small)
    ports = [node.port for node in small.cluster.nodes]
    plan = tmp_path / "plan.json"
    small("reshard", "--from", str(ports[0]), "--to", str(ports[1]), "--slots", "7", "--out", str(plan))
    journal = Journal.create(journals_of(small.cluster)[0], read_plan(plan))
    journal.begin(0)
    journal.close()
    browser.open(dashboard("--dir", str(small.directory), "--interval", "0.2", "--allow-changes"))
    browser.until("document.querySelector('#changes').innerText.includes('interrupted: move 7 slots')")
    browser.click("Undo it")
    browser.until("document.querySelector('#plan').innerText.includes('Undone: move 7 slots')")
    browser.until("document.querySelector('#changes').innerText === ''")
    assert slots_of(small) == before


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
