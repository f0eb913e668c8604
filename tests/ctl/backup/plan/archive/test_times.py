import re
import time
from dataclasses import replace
from zoneinfo import ZoneInfo

import pytest

from ctl.backup.plan.archive.index import ArchiveIndex, Period, StartingPoint
from ctl.backup.plan.archive.times import (
    format_time,
    gaps_in,
    parse_range,
    parse_time,
    periods_in,
    starting_point_for,
    understood,
)
from ctl.errors import CtlError, UsageError

HOUR = 3_600_000
NOON = 1_782_907_200_000  # 2026-07-01T12:00:00Z
NOW = NOON + 3 * HOUR
INDEX = ArchiveIndex(
    starting_points=(StartingPoint("first", 1, NOON - 20 * HOUR), StartingPoint("second", 5, NOON)),
    periods=(Period(NOON - 20 * HOUR, NOON - HOUR, ""), Period(NOON, NOON + HOUR, "ctl was stopped")),
)


def parse(text, zone="Europe/Berlin", now_ms=NOW):
    return parse_time(text, now_ms, INDEX, ZoneInfo(zone))


def candidates(error):
    return re.findall(r"\d{4}-\S+", error.value.hint)


@pytest.mark.parametrize(
    "text",
    [
        "2026-07-01T12:00:00Z", "2026-07-01 14:00+02:00", "2026-07-01 7:00:00 -0500", "2026-07-01 12:00 utc",
        "2026-07-01T120000Z", "20260701T120000Z", "2026-07-01T12:00:00,000999999Z", "12:00Z", "3h ago",
        "2h60m ago", "2.5 hours 30 min ago", "1782907200", "@1782907200.0009", "1782907200000",
        "10800000ms ago", "Wed Jul  1 12:00:00 UTC 2026", "Wed Jul  1 02:00:00 PM CEST 2026",
        "Wed 01 Jul 2026 14:00:00 CEST", "Wed, 01 Jul 2026 14:00:00 +0200", "Wed Jul 1 09:00:00 -03 2026",
        "2:00pm", "2 PM", "Today at 14:00", "14:00 today", "July 1, 2026, 2pm", "2pm Jul 1", "1 Jul 12:00Z",
        "2026-07-01T02:00-10:00", "2026-07-01 02:00:00-10:00", "02:00-1000", "2026-07-01 07:00-05:00",
        "2026-07-01 03:00-09:00", "2026-07-01 04:00 -08", "2026-07-01 12:00-00:00",
        "07:00:00-05:00", "Wed, 01 Jul 2026 07:00 -0500", "Wed 01 Jul 2026 09:00:00 AM -03",
    ],
)  # fmt: skip
def test_forms(text):
    assert parse(text) == NOON


@pytest.mark.parametrize("zone", ["UTC-8", "UTC+3", "GMT-2"])
def test_utc_is_not_a_local_zone_of_that_name(zone, monkeypatch):
    texts = ["2026-07-01T12:00:00.000Z", "2026-07-01 12:00+00:00", "12:00 GMT", "Wed Jul 1 12:00:00 UTC 2026"]
    try:
        with monkeypatch.context() as patch:
            patch.setenv("TZ", zone)
            time.tzset()
            assert {parse_time(text, NOW, INDEX) for text in texts} == {NOON}
    finally:
        time.tzset()


def test_latest_is_the_end_of_the_archive():
    assert (parse("latest"), parse("now")) == (NOON + HOUR, NOW)
    with pytest.raises(CtlError, match="no restorable time yet"):
        parse_time("latest", NOW, ArchiveIndex())


def test_every_millisecond_round_trips():
    assert all(parse(format_time(time_ms)) == time_ms for time_ms in range(NOON, NOON + 1000))
    assert parse("1782907200.25") == NOON + 250


@pytest.mark.parametrize(
    "text",
    [
        "", "10m", "5us ago", "1 month ago", "1M ago", "1430", "20260701", "2026-02-30T10:00Z", "25:00Z",
        "12:00 CST", "12:00+25", "07/01/2026 12:00Z", "0001-01-01T00:00+05", "9999-12-31T23:59-05",
        "14:30 UTC+2", "14:30 UTC +02", "14:30 15:30", "14:30 - 15:30", "2.30pm", "13:30pm", "Mon 14:30",
        "1 Jul 26 12:00Z", "Jul 2026 12:00Z", "Jul 32 12:00Z", "2026-13-01 12:00Z", "03/04/2026", ",",
        "1 Jul 2026 12:00 CET", "2026-03-29 02:30 CEST", "2026-07-01T14:30-15:00", "yesterday 1 Jul 2pm",
    ],
)  # fmt: skip
def test_invalid_times(text):
    with pytest.raises(UsageError, match="not a valid time"):
        parse(text)


@pytest.mark.parametrize("day", ["", "yesterday ", "1 Jul ", "1 Jul 2026 "])
@pytest.mark.parametrize(
    "text", ["09:30-10:00", "9:30-10", "14:30-15:00", "23:30-00:30", "22:00-06:00", "2:30pm-04:00"]
)
def test_a_range_is_not_an_offset(day, text):
    with pytest.raises(UsageError, match="looks like a range"):
        parse(day + text)


@pytest.mark.parametrize(
    "text",
    [
        "yesterday 09:30:00-10:00", "yesterday 9:30-1000", "1 Jul 2026 9am-10", "1 Jul 2026 09:30:00-10:00",
        "2026-07-01 2:30pm-03:00", "09:30-10:00 2026-07-01", "1 Jul 2026 9:30 -10",
    ],
)  # fmt: skip
def test_seconds_or_a_year_do_not_make_a_range_an_offset(text):
    with pytest.raises(UsageError, match="looks like a range"):
        parse(text)


@pytest.mark.parametrize(
    "stamp", ["01 Jul 2026 12:00:00.250", "2026-07-01T14:00:00.250+02:00", "1782907200250"]
)
def test_every_log_timestamp_format(stamp):
    assert parse(stamp, "UTC") == NOON + 250


def test_yesterday_is_the_local_one():
    after_midnight_ms = NOON + 11 * HOUR
    assert parse("yesterday 14:00", now_ms=after_midnight_ms) == NOON
    assert parse("yesterday 12:00 UTC") == NOON - 24 * HOUR
    with pytest.raises(UsageError, match="ambiguous"):
        parse("yesterday 12:00 UTC", now_ms=after_midnight_ms)


def test_the_name_of_the_zone_decides_a_repeated_hour():
    assert parse("Sun Oct 25 02:30:00 CET 2026") - parse("Sun Oct 25 02:30:00 CEST 2026") == HOUR


def test_a_missing_year_comes_from_the_archive():
    assert parse("Jul 1 12:00Z", now_ms=NOW + 200 * 24 * HOUR) == NOON


def test_a_wrong_weekday_is_refused():
    with pytest.raises(UsageError, match="2026-07-01 is a Wednesday"):
        parse("Mon Jul 1 12:00:00 UTC 2026")


def test_the_understood_time_is_shown_unless_it_was_typed():
    line = understood("--at", "2pm", NOW, INDEX, ZoneInfo("Europe/Berlin"))
    assert line == "--at '2pm' is 2026-07-01T12:00:00.000Z (Wed 14:00:00 CEST, 3 h ago)"
    assert understood("--at", format_time(NOON), NOW, INDEX) == ""


def test_a_machine_on_utc_needs_no_zone():
    assert parse("2026-07-01 12:00", "UTC") == parse("12:00", "UTC") == NOON
    assert parse("23:00", "UTC") == NOON - 13 * HOUR


@pytest.mark.parametrize(
    ("text", "reason", "expected"),
    [
        ("2026-07-01 12:00", "no time zone", ["2026-07-01T12:00:00+02:00", "2026-07-01T12:00:00Z"]),
        ("01 Jul 2026 12:00:00.000", "no time zone", ["2026-07-01T12:00:00+02:00", "2026-07-01T12:00:00Z"]),
        ("25 Oct 2026 2:30am", "clocks changed", ["2026-10-25T02:30:00+02:00", "2026-10-25T02:30:00+01:00"]),
        ("12:00Z", "no date", ["2026-07-01T12:00:00Z", "2026-07-02T12:00:00Z"]),
        ("2026-07-01", "no time of day", ["2026-07-01T00:00:00Z", "2026-07-01T23:59:59Z"]),
        (
            "2026-10-25 02:30",
            "clocks changed",
            ["2026-10-25T02:30:00+02:00", "2026-10-25T02:30:00+01:00", "2026-10-25T02:30:00Z"],
        ),
        (
            "2026-03-29 02:30",
            "clocks changed",
            ["2026-03-29T01:30:00+01:00", "2026-03-29T03:30:00+02:00", "2026-03-29T02:30:00Z"],
        ),
    ],
)
def test_an_ambiguous_time_shows_its_candidates(text, reason, expected):
    with pytest.raises(UsageError, match=f"ambiguous.*{reason}") as error:
        parse(text, now_ms=NOW + 24 * HOUR)
    assert candidates(error) == expected
    assert len(set(map(parse, expected))) == len(expected)


@pytest.mark.parametrize(("hours", "backup"), [(-20, "first"), (-1, "first"), (0, "second"), (1, "second")])
def test_both_ends_of_a_period_are_restorable(hours, backup):
    assert starting_point_for(INDEX, NOON + hours * HOUR, NOW).backup == backup


@pytest.mark.parametrize(
    ("time_ms", "text", "nearest"),
    [
        (NOON - 20 * HOUR - 1, "before the start", [NOON - 20 * HOUR]),
        (NOON - 1, "in a gap.*ctl was stopped", [NOON - HOUR, NOON]),
        (NOON + HOUR + 1, "after the end", [NOON + HOUR]),
        (NOW + 1, "in the future", [NOON + HOUR]),
    ],
)
def test_an_unrestorable_time_names_the_nearest(time_ms, text, nearest):
    with pytest.raises(CtlError, match=text) as error:
        starting_point_for(INDEX, time_ms, NOW)
    assert list(map(parse, candidates(error))) == nearest


def test_a_range_is_cut_to_the_archive():
    times = parse_range("210m ago", "now", NOW, INDEX)
    assert times == (NOON - HOUR // 2, NOON + HOUR)
    assert periods_in(INDEX, times) == [INDEX.periods[1]]
    assert gaps_in(INDEX, times) == [(NOON - HOUR, NOON, "ctl was stopped")]
    assert gaps_in(INDEX, parse_range("3h ago", None, NOW, INDEX)) == []


@pytest.mark.parametrize(
    ("since", "until", "text"),
    [("1h ago", None, "after the end"), (None, "2d ago", "before the start"), ("3h ago", "4h ago", "later")],
)
def test_an_empty_range_is_an_error(since, until, text):
    with pytest.raises(CtlError, match=text):
        parse_range(since, until, NOW, INDEX)


def test_a_damaged_end_is_not_taken_for_the_latest_time():
    index = replace(INDEX, damage="wrong checksum")
    assert starting_point_for(index, NOON, NOW).backup == "second"
    assert parse_range(None, "3h ago", NOW, index).until_ms == NOON
    with pytest.raises(CtlError, match="wrong checksum"):
        parse_time("latest", NOW, index)
    with pytest.raises(CtlError, match="wrong checksum"):
        starting_point_for(index, NOW, NOW)
    with pytest.raises(CtlError, match="wrong checksum"):
        parse_range(None, None, NOW, index)
