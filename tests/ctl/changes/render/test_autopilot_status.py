"""ctl.changes.render.autopilot_status: what `status` says about the autopilot."""

from ctl.changes.plan.autopilot_status import AutopilotStatus, PauseRecord, Report
from ctl.changes.render.autopilot_status import autopilot_fields, print_autopilot
from ctl.core.render.console import stdout

ACTING = Report("ada", "settled", "").started("attach [b]c", "b is lost", 60)
BLOCKED = ACTING.finished("c is full").in_state("blocked", "no spare", "Add a node.")
PAUSE = PauseRecord(1, True, "bob", 0)
PAUSED = "autopilot paused by bob at 1970-01-01 00:00:00 UTC"


def printed(*reports: Report, pause: PauseRecord | None = None) -> list[str]:
    console = stdout()
    with console.capture() as captured:
        print_autopilot(console, AutopilotStatus(reports, pause))
    return captured.get().splitlines()


def test_nothing_is_added_without_an_autopilot() -> None:
    assert (printed(), autopilot_fields(AutopilotStatus())) == ([], {})


def test_each_action_has_its_reason() -> None:
    assert printed(BLOCKED) == [
        "autopilot blocked · no spare · ada",
        "  → Add a node.",
        "  1970-01-01 00:01:00 UTC  failed   attach [b]c",
        "    reason: b is lost",
        "    error: c is full",
    ]


def test_a_pause_is_shown_once_and_hides_no_change() -> None:
    assert printed(pause=PAUSE)[0] == f"{PAUSED} · not running"
    assert printed(Report("ada", "paused", str(PAUSE)), pause=PAUSE) == [
        PAUSED,
        "  → ctl cluster autopilot --resume",
    ]
    assert "autopilot acting · b is lost · ada" in printed(ACTING, pause=PAUSE)


def test_json() -> None:
    assert autopilot_fields(AutopilotStatus((ACTING,), PAUSE))["autopilot"] == {
        "pause": {"who": "bob", "at_s": 0},
        "running": [{"who": "ada", "state": "acting", "reason": "b is lost", "hint": None}],
        "actions": [
            {"at_s": 60, "title": "attach [b]c", "reason": "b is lost", "outcome": "running", "error": None}
        ],
    }
