"""ctl.changes.plan.autopilot_status: records, and decoding them from untrusted text."""

import json
import re
from dataclasses import asdict

import pytest

from ctl.changes.plan.autopilot_status import (
    ACTIONS_MAX,
    TEXT_MAX,
    Hold,
    PauseRecord,
    Report,
    encode,
    latest,
    next_record,
    parse_hold,
    parse_pause,
    parse_report,
)

REPORT = Report("zoë@host", "settled", "").started("attach 'a' (b)", "100% [lost] *", 5).finished("no")
PAUSE = PauseRecord(7, True, "ada", 86_400)


def test_records_survive_encoding() -> None:
    assert parse_report(encode(REPORT)) == REPORT
    assert parse_pause(encode(PAUSE)) == PAUSE
    assert parse_hold(encode(Hold("ada", "a drill"))) == Hold("ada", "a drill")
    assert re.fullmatch(r"[\w%:,@.~-]+", encode(REPORT), re.ASCII)


def test_only_the_latest_actions_are_kept() -> None:
    report = REPORT
    for number in range(30):
        report = report.started("attach", "lost", number).finished()
    assert [action.at_s for action in report.actions] == list(range(30 - ACTIONS_MAX, 30))
    assert {action.outcome for action in report.actions} == {"done"}


@pytest.mark.parametrize(
    "text", ["", "%ff", "null", "1", "[]", "{}", '"a"', pytest.param("[" * 100_000, id="deep")]
)
def test_other_text_is_ignored(text: str) -> None:
    assert (parse_report(text), parse_pause(text), parse_hold(text)) == (None, None, None)


@pytest.mark.parametrize("value", [None, [1], {"a": 1}, -1.5, 1e300, float("nan")])
def test_every_field_is_checked(value: object) -> None:
    report, action, pause = asdict(REPORT), asdict(REPORT.actions[0]), asdict(PAUSE)
    for name in report:
        assert parse_report(json.dumps(report | {name: value})) is None
    for name in action:
        assert parse_report(json.dumps(report | {"actions": [action | {name: value}]})) is None
    for name in pause:
        assert parse_pause(json.dumps(pause | {name: value})) is None


def test_text_is_escaped_and_shortened() -> None:
    hold = parse_hold(json.dumps({"who": "\x1b[2J\n\ud800", "purpose": "x" * 9999}))
    assert hold == Hold(r"\x1b[2J\n\ud800", "x" * (TEXT_MAX - 1) + "…")


def test_a_pause_says_who_and_when() -> None:
    assert str(PAUSE) == "paused by ada at 1970-01-02 00:00:00 UTC"


def test_the_later_order_wins_despite_a_slow_clock() -> None:
    paused = next_record(None, "ada", 1000, paused=True)
    resumed = next_record(paused, "bob", 10, paused=False)
    assert latest([paused, None, resumed]) == resumed


def test_a_pause_wins_a_tie() -> None:
    assert latest([PauseRecord(PAUSE.version, False, "zed", 1e9), PAUSE]) == PAUSE
