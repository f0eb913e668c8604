"""ctl.dashboard.execute.log_events: logs are read from where they were left."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

from ctl.dashboard.execute.log_events import LogEventReader

WON = "1:S 18 Dec 2026 17:38:09.{:03} * Failover election won: I'm the new master.\n"


def test_each_complete_line_is_read_once(tmp_path: Path) -> None:
    log = tmp_path / "node.log"
    cluster: Any = SimpleNamespace(
        nodes=[SimpleNamespace(port=7000)], address=lambda _: "a:7000", log_path=lambda _: log
    )
    marks = LogEventReader(cluster)
    assert marks.read({}) == [], "a log that is not there yet is empty"
    log.write_text(WON.format(1) + WON.format(2)[:40])
    assert [mark.at_ms % 1000 for mark in marks.read({})] == [1]
    with log.open("a") as file:
        file.write(WON.format(2)[40:])
    found = marks.read({})
    assert [(mark.node, mark.at_ms % 1000) for mark in found] == [("a:7000", 1), ("a:7000", 2)]
    log.write_text(WON.format(9))
    assert [mark.at_ms % 1000 for mark in marks.read({})] == [1, 2, 9], "a log that was begun anew"
