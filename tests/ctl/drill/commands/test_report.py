"""`ctl drill report` on history files: complete, truncated, damaged, or something else."""

import json
import os
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgpack
import pytest
from click.testing import CliRunner

from ctl.cli import cli
from ctl.drill.execute.history_file import SIGNATURE, HistoryFile, read_history
from ctl.drill.plan.audit import audit
from ctl.drill.plan.drill import DrillSummary
from ctl.drill.plan.history import Read, Write, WriteOutcome
from ctl.drill.plan.records import (
    ClientError,
    CompletedWrite,
    DrillSetup,
    FinalValue,
    NodeDestroyed,
    Record,
    RedundancyRestored,
    StageReached,
    VerdictNote,
    Writer,
)
from ctl.drill.plan.report import DrillLimits
from ctl.drill.plan.timeline import TimelineEvent
from ctl.errors import CtlError

FORMAT_1 = Path(__file__).parents[3] / "fixtures" / "drills" / "format-1.history"
OLD, NEW = "10.0.0.1:7000", "10.0.0.2:7000"
SETUP = DrillSetup(
    drill=DrillSummary("kill", f"kill {OLD}", (OLD,), ((OLD, NEW),), "node time-out", 0, (OLD,)),
    began_at_s=1_800_000_000.0,
    servers=("shoal 0.2.0",),
    node_timeout_ms=2000,
    client_timeout_ms=500,
    writers=(Writer("clients", OLD, expected=True),),
    limits=DrillLimits(lost=1),
    settings=(("duration", "1 s"),),
)


def written(number: int, done_ms: float, replaced: int | None, node: str) -> CompletedWrite:
    outcome = WriteOutcome.OK if node else WriteOutcome.UNKNOWN
    return CompletedWrite("clients", OLD, Write("k", number, done_ms - 5, done_ms, outcome, replaced, node))


# The second write is lost in the failover, and the fifth is read before its reply arrives.
RECORDS: list[Record] = [
    written(1, 900, None, OLD),
    written(2, 990, 1, OLD),
    StageReached("fault", 1000),
    ClientError(1010, "connection lost", f"{OLD}: closed"),
    written(3, 1010, None, ""),
    TimelineEvent(1200, NEW, "promoted", "Failover election won"),
    written(4, 1290, 1, NEW),
    Read("k", 1396, 1398, 5, NEW),
    written(5, 1400, 4, NEW),
    VerdictNote("a note"),
    StageReached("healed", 2000),
    StageReached("recovered", 2100),
    StageReached("stopped", 2200),
    FinalValue("k", 5),
    StageReached("end", 2300),
]


def record(path: Path, records: list[Record], setup: DrillSetup = SETUP) -> Path:
    with closing(HistoryFile(path, setup)) as file:
        for each in records:
            file.append(each)
    return path


def report(*args: Any, status: int) -> str:
    result = CliRunner().invoke(cli, ["drill", "report", *map(str, args)])
    assert not isinstance(result.exception, Exception), result.exc_info
    assert result.exit_code == status, result.output
    return result.output


def test_the_format_has_not_changed(tmp_path: Path) -> None:
    assert record(tmp_path / "history", RECORDS).read_bytes() == FORMAT_1.read_bytes()
    assert read_history(FORMAT_1).setup == SETUP


def test_a_complete_history_is_audited() -> None:
    found = json.loads(report(FORMAT_1, "--json", status=0))
    assert (found["verdict"], found["complete"], found["notes"]) == ("passed", True, ["a note"])
    assert found["lost"] == [{"key": "k", "number": 2, "acked_ms": -10, "node": OLD}]
    assert found["outages"][0]["longest_ms"] == 300
    assert {each["name"]: each["at_ms"] for each in found["milestones"]} == {
        "fault": 0, "promotion": 200, "first accepted write": 290, "healed": 1000, "all is well again": 1100,
    }  # fmt: skip


def test_other_limits_give_another_verdict(tmp_path: Path) -> None:
    pages = ("--html", tmp_path / "charts", "--report", tmp_path / "drill.md")
    assert "Verdict: FAILED" in report(FORMAT_1, "--max-lost", "0", *pages, status=1)
    assert "| acknowledged writes lost | 0 | 1 | FAILED |" in (tmp_path / "drill.md").read_text()
    assert "<figcaption>" in (tmp_path / "charts").read_text()
    report(FORMAT_1, "--max-unavailable-ms", "299", status=1)
    report(FORMAT_1, "--max-unavailable-ms", "300", "--max-errors", "1", status=0)


def test_each_destroyed_node_has_its_time_to_full_redundancy(tmp_path: Path) -> None:
    setup = replace(SETUP, drill=replace(SETUP.drill, kind="replace-nodes", victims=(OLD, NEW)))
    steps = [
        NodeDestroyed(OLD, "primary", 1005),
        RedundancyRestored(("10.0.0.3:7000",), 1350),
        NodeDestroyed(NEW, "primary", 1450),
    ]
    path = record(tmp_path / "history", [*RECORDS, *steps], setup)
    assert path.read_bytes().startswith(SIGNATURE + b"\x02")
    found = json.loads(report(path, "--json", "--html", tmp_path / "charts", status=1))
    times = [(each["at_ms"], each["redundancy_ms"], each["unavailable_ms"]) for each in found["replacements"]]
    assert times == [(5, 345, 285), (450, None, 750)]
    assert [each["found"] for each in found["judgements"] if not each["passed"]] == ["1 of 2"]
    assert "345 ms" in (tmp_path / "charts").read_text()
    text = " ".join(report(path, status=1).split())
    assert f"{OLD} primary 345 285 10.0.0.3:7000 {NEW} primary not reached 750" in text


def test_an_interrupted_drill_keeps_its_exit_status(tmp_path: Path) -> None:
    path = record(tmp_path / "history", [StageReached("interrupted", 1500), *RECORDS])
    assert "Interrupted: the fault was healed early." in report(path, status=130)


@pytest.mark.parametrize("count", range(3, len(RECORDS)))
def test_a_truncated_history_fails_without_false_findings(tmp_path: Path, count: int) -> None:
    path = record(tmp_path / "history", RECORDS[:count])
    found = json.loads(report(path, "--json", "--html", tmp_path / "charts", status=1))
    assert not found["complete"]
    assert "before the drill did" in found["notes"][-1]
    assert ("not been healed" in found["notes"][-1]) == (count < 11)
    assert [each["number"] for each in found["lost"]] == ([2] if count >= 7 else [])
    assert found["phantoms"] == found["vanished"] == found["stale"] == []


def test_a_truncated_file_is_read_up_to_its_last_complete_record(tmp_path: Path) -> None:
    path = tmp_path / "history"
    ends = [record(path, RECORDS[:count]).stat().st_size for count in range(len(RECORDS) + 1)]
    intact = path.read_bytes()
    for size in range(ends[0], len(intact)):
        path.write_bytes(intact[:size])
        found = read_history(path)
        lists = (
            found.writes,
            found.reads,
            found.errors,
            found.marks,
            found.final,
            found.notes,
            found.reached_ms,
        )
        assert sum(map(len, lists)) == sum(end <= size for end in ends) - 1


def test_a_damaged_file_never_passes(tmp_path: Path) -> None:
    path, intact = tmp_path / "history", FORMAT_1.read_bytes()
    for at in range(len(intact)):
        path.write_bytes(intact[:at] + bytes([intact[at] ^ 0x41]) + intact[at + 1 :])
        try:
            passed = audit(read_history(path), DrillLimits()).passed
        except CtlError:
            passed = False
        assert not passed, at


@pytest.mark.parametrize(
    ("content", "error"),
    [
        (b"", "is not the history of a drill"),
        (b'{"drill": "kill"}', "is not the history of a drill"),
        (msgpack.packb({"drill": "kill"}), "is not the history of a drill"),
        (SIGNATURE + b"\x03", "has format 3, and this ctl reads formats up to 2"),
        (SIGNATURE + b"\x01\x88", "ends within its header"),
        (SIGNATURE + b"\x01\x00\x00", "is damaged in record 1"),
        (None, "No such file"),
    ],
)
def test_a_file_of_another_format_is_rejected(tmp_path: Path, content: bytes | None, error: str) -> None:
    if content is not None:
        (tmp_path / "file").write_bytes(content)
    assert error in " ".join(report(tmp_path / "file", status=1).split())


def test_a_history_without_a_fault_has_no_report(tmp_path: Path) -> None:
    assert "before the fault was injected" in report(record(tmp_path / "history", RECORDS[:2]), status=1)


def test_the_report_does_not_overwrite_the_history(tmp_path: Path) -> None:
    path = record(tmp_path / "history", RECORDS)
    assert "would overwrite the history" in report(path, "--report", path, status=2)
    assert path.read_bytes() == FORMAT_1.read_bytes()


def test_a_full_disk_stops_the_file_but_not_the_drill(tmp_path: Path) -> None:
    with closing(HistoryFile(tmp_path / "history", SETUP)) as file, Path("/dev/full").open("wb") as full:
        os.dup2(full.fileno(), file._file.fileno())
        file.append(RECORDS[0])
    assert file.failure is not None
    assert file.failure.text.endswith("history: No space left on device")
