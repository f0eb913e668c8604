"""Reads a date and a time of day, as logs, `date` and people write them.

A restore to the wrong hour looks like a success, so nothing is guessed. A time without a zone may be local,
or UTC, as in a container's log. A time without a date may be on any day of the archive. Either is accepted
only if all readings agree. `today`, `yesterday`, `am` and `pm` come from no log, so they imply local time.

dateutil makes sense of almost any text: it takes the last of two times, inverts `UTC+2`, and ignores wrong
weekdays and unknown zones. So it gets the date and the time of day separately, once their shapes are checked.
"""

import re
from collections.abc import Iterable
from datetime import UTC, date, datetime, time, timedelta, tzinfo

from dateutil import parser

from ctl.errors import UsageError
from ctl.text import one_line

_EPOCH = datetime.fromtimestamp(0, UTC)
_MILLISECOND = timedelta(milliseconds=1)
_SHOWN_CANDIDATES = 6
_NAMES = parser.parserinfo()
_DAYS_AGO = {"today": 0, "yesterday": 1}
_DATE_WORDS = "|".join(
    [*_DAYS_AGO, *(name for names in (*_NAMES.MONTHS, *_NAMES.WEEKDAYS) for name in names)]
)
_DAY = r"(?:0?[1-9]|[12]\d|3[01])"
_YEAR_FIRST = re.compile(r"[1-9]\d{3}(?:[-/]\d\d?[-/]\d\d?|\d{4})")
_CLOCK = re.compile(
    r"(?:^| at | |(?<=\d)(?P<iso>T))"
    r"(?P<clock>\d?\d:\d\d(?P<seconds>:\d\d(?:[.,]\d+)?)?|(?<=T)\d{6}(?:[.,]\d+)?|\d?\d(?= ?[ap]m))"
    r"(?P<am_pm> ?[ap]m)?"
    r"(?: ?(?:(?P<utc>Z|UTC|GMT)|(?P<offset>[+-]\d\d(?::?[0-5]\d)?))"
    rf"| (?!(?:{_DATE_WORDS})\b)(?P<zone>[a-z]{{3,5}}))?(?= |$)",
    re.IGNORECASE,
)


def utc_datetime(time_ms: int) -> datetime:
    return _EPOCH + time_ms * _MILLISECOND


def parse_calendar_time(text: str, archived_ms: range, local_zone: tzinfo | None) -> int:
    """Returns Unix milliseconds. `archived_ms` ends now.

    Raises UsageError if it can name the mistake, and otherwise ValueError or OverflowError.
    """
    if (found := _CLOCK.search(text)) is None:
        if not text or text.isdecimal():
            raise ValueError(text)
        day = _days(text, archived_ms, local_zone)[-1]
        raise _ambiguous(text, "it has no time of day", [f"{day}T00:00:00Z", f"{day}T23:59:59Z"])
    day_text = (text[: found.start()] + text[found.end() :]).strip(" ,").lower()
    clock = _clock(found, day_text)
    is_local = found["zone"] or found["am_pm"] or day_text in _DAYS_AGO
    zones = [clock.tzinfo] if clock.tzinfo else [local_zone] if is_local else [local_zone, UTC]
    by_zone = []
    for zone in zones:
        days = _days(day_text, archived_ms, zone)
        if day_text in _DAYS_AGO:  # around midnight, the user's yesterday is not that of another zone
            days += _days(day_text, archived_ms, local_zone)
        by_day = [_readings(day, clock, zone, found["zone"]) for day in days]
        readings = {
            ms: written
            for each in by_day
            for ms, written in each.items()
            if day_text in _DAYS_AGO or ms in archived_ms
        }
        by_zone.append(by_day[-1] if (day_text and len(days) == 1) or not readings else readings)
    return _only_reading(found, by_zone)


def _only_reading(found: re.Match[str], by_zone: list[dict[int, str]]) -> int:
    candidates = {time_ms: written for each in by_zone for time_ms, written in each.items()}
    if len(candidates) == 1:
        return next(iter(candidates))
    if not candidates:
        raise UsageError(
            f"'{found.string}' is not a valid time: {found['zone']} is not this machine's zone at that time",
            "Abbreviations are not unique. Write UTC, or an offset such as +02:00.",
        )
    reasons = ["it has no time zone"] if by_zone[0].keys() != by_zone[-1].keys() else []
    if spread_ms := max(max(each) - min(each) for each in by_zone):
        is_one_day = spread_ms * _MILLISECOND < timedelta(hours=12)
        reasons.append("the clocks changed at that hour" if is_one_day else "it has no date")
    latest = sorted(candidates)[-_SHOWN_CANDIDATES:]
    raise _ambiguous(found.string, " and ".join(reasons), (candidates[time_ms] for time_ms in latest))


def _may_be_range(found: re.Match[str], day_text: str) -> bool:
    """A minus sign starts an offset only in ISO 8601, and as `date` and logs write it."""
    offset = found["offset"] or ""
    if not offset.startswith("-"):
        return False
    is_stamp = found["seconds"] or re.fullmatch(r"-\d{4}", offset)
    if is_stamp and f" {offset}" in found[0] and re.search(r"\d{4}", day_text):
        return False
    is_iso = found.start() and re.fullmatch(r"\d{4}-?\d\d-?\d\d", day_text) if day_text else is_stamp
    return bool(found["am_pm"]) or not is_iso


def _clock(found: re.Match[str], day_text: str) -> time:
    offset = "+00" if found["utc"] else found["offset"] or ""
    if _may_be_range(found, day_text):
        raise UsageError(
            f"'{one_line(found.string)}' is ambiguous: it looks like a range of times",
            "Give one time. With a zone offset, write it as 2026-07-01T09:30-05:00.",
        )
    clock = parser.parse(f"2000-01-01T{found['clock'].replace(',', '.')}{found['am_pm'] or ''}").time()
    # dateutil would take +00 for the local zone if that is named UTC, as with TZ=UTC-8.
    clock = time.fromisoformat(f"{clock}{offset}")
    if not timedelta(hours=-12) <= (clock.utcoffset() or timedelta()) <= timedelta(hours=14):
        raise ValueError(offset)
    return clock


def _days(text: str, archived_ms: range, zone: tzinfo | None) -> list[date]:
    """The days that `text` may mean, in order. What it leaves out comes from the archive."""
    first, today = (
        utc_datetime(ms).astimezone(zone).date() for ms in (archived_ms.start, archived_ms.stop - 1)
    )
    archived = [today - timedelta(days) for days in range(max(0, (today - first).days), -1, -1)]
    if not text:
        return archived
    if text in _DAYS_AGO:
        return [today - timedelta(_DAYS_AGO[text])]
    words = text.replace(",", " ").split()
    weekday = _NAMES.weekday(words[0]) if words else None
    text = " ".join(words if weekday is None else words[1:])
    _require_clear_date(text)
    years = {day.year for day in archived}
    days = sorted({parser.parse(text, default=datetime(year, 1, 1)).date() for year in years})
    if fitting := [day for day in days if weekday in (None, day.weekday())]:
        return fitting
    raise UsageError(f"{days[-1]} is a {days[-1]:%A}", "Correct the weekday or the date.")


def _require_clear_date(text: str) -> None:
    """The year comes first, or the month has its name. A year has four digits."""
    if _YEAR_FIRST.fullmatch(text):
        return
    if re.fullmatch(r"\d\d?[-/.]\d\d?[-/.]\d+", text):
        raise UsageError(
            f"'{text}' is not a valid time: the order of day and month differs between countries",
            "Write the date as 2026-07-01 or '1 Jul 2026'.",
        )
    shape = " ".join("MONTH" if _NAMES.month(word) else word.lower() for word in re.split("[- /]", text))
    if not re.fullmatch(rf"({_DAY} MONTH|MONTH {_DAY})( [12]\d\d\d)?", shape):
        raise ValueError(text)


def _readings(day: date, clock: time, zone: tzinfo | None, zone_name: str | None) -> dict[int, str]:
    """Each reading, with an unambiguous way to write it. There are two at an hour when the clocks change."""
    readings = {}
    for fold in (0, 1):
        moment = datetime.combine(day, clock.replace(fold=fold), zone).astimezone(UTC).astimezone(zone)
        if not zone_name or (str(moment.tzname()).upper(), moment.time()) == (zone_name.upper(), clock):
            readings[(moment - _EPOCH) // _MILLISECOND] = moment.isoformat().replace("+00:00", "Z")
    return readings


def _ambiguous(text: str, reason: str, candidates: Iterable[str]) -> UsageError:
    return UsageError(f"'{text}' is ambiguous: {reason}", f"Write {' or '.join(candidates)} instead.")
