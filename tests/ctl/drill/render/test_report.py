"""A drill's report on a terminal, as JSON, and as pages."""

import json
from pathlib import Path
from typing import Any

import pytest
from rich.console import Console

from ctl.drill.plan.drill import plan_drill
from ctl.drill.plan.history import HistoryFindings, LostWrite
from ctl.drill.plan.outage import Outage
from ctl.drill.plan.report import ClientErrors, DrillReport, LimitCheck
from ctl.drill.plan.throughput import Throughput
from ctl.drill.plan.timeline import TimelineEvent, milestones
from ctl.drill.render.report import document, page, print_report


@pytest.fixture
def report(clusters: Any) -> DrillReport:
    drill = plan_drill(clusters.build(*clusters.three_shards()), "kill", node_timeout_ms=2000)
    marks = (TimelineEvent(0, "", "fault", "kill <it>", "ctl"), TimelineEvent(812.4, "n", "pfail", "a | b"))
    return DrillReport(
        drill=drill.outline,
        began_at_s=1_800_000_000,
        servers=("shoal 0.1.0",),
        node_timeout_ms=2000,
        client_timeout_ms=500,
        writers=3,
        marks=marks,
        milestones=tuple(milestones(marks)),
        outages=(Outage("s", "clients", 1234.5, -3, 1231.5, False, 10, 9, 8),),
        findings=HistoryFindings(
            keys=3, writes=9, acked=8, lost=[LostWrite(f"k{at}", at, 5.0, "n") for at in range(30)]
        ),
        errors=(ClientErrors("CLUSTERDOWN", 3, 1, 2, "down"),),
        recovered_ms=None,
        interrupted=True,
        notes=("healing failed: no",),
        verdict=(LimitCheck("acknowledged writes lost", "0", "30", False),),
        paces=(
            Throughput("s", "clients", -200, 100, (9, 8, 0, 0, 9), (1.0, 1.5, 0.0, 0.0, 90.0), 1.0, 80.0),
        ),
        settings=(("keys for each shard", "<128>"),),
    )


def test_the_terminal_shows_verdict_losses_and_outages(report: DrillReport) -> None:
    console = Console(width=200, record=True, file=open("/dev/null", "w"))  # noqa: SIM115
    print_report(console, report)
    console.file.close()
    text = console.export_text()
    titles = [line for line in text.splitlines() if line.startswith(("Verdict", "Writes", "Timeline"))]
    assert titles == ["Timeline, in ms after the fault", "Writes", "Verdict: FAILED"]
    assert "Interrupted" in text
    assert "healing failed: no" in text
    assert "30 acknowledged writes lost" in text
    assert "The first 20 lost writes are listed" in text
    assert "1234, ongoing" in text
    assert "CLUSTERDOWN" in text


def test_the_document_has_everything_and_is_json(report: DrillReport) -> None:
    parsed = json.loads(json.dumps(document(report)))
    assert (parsed["drill"], parsed["verdict"], parsed["interrupted"]) == ("kill", "failed", True)
    assert len(parsed["lost"]) == parsed["counts"]["lost"] == 30
    assert parsed["milestones"][1] == {"name": "first PFAIL", "at_ms": 812.4, "node": "n"}
    assert parsed["outages"][0]["over"] is False
    assert parsed["victims"] == ["10.0.0.1:7000"]


def test_a_page_of_markdown_escapes_its_tables(report: DrillReport) -> None:
    text = page(report, Path("x.md"))
    assert text.startswith("# Drill kill: kill 10.0.0.1:7000")
    assert "\n## Verdict: FAILED\n" in text
    assert "| 812 | n | a \\| b |" in text


def test_an_html_page_is_complete_and_escaped(report: DrillReport) -> None:
    text = page(report, Path("x.HTML"))
    assert text.startswith("<!doctype html>")
    assert '<h2 class="FAILED">Verdict: FAILED</h2>' in text
    assert "kill &lt;it&gt;" in text
    assert "<it>" not in text
    assert "<td>k29</td>" in text, "all that was lost has its name"
    assert "s: up to 90 per second, none for 1.2 s" in text
    assert 'class="gap" x="394.0"' in text
    assert "&lt;128&gt;" in text
