"""Parses a line of a server's log, in every `log-format` and `log-timestamp-format` of Shoal and Valkey.

4711:M 21 Nov 2026 10:54:15.250 # text
pid=4711 role=primary timestamp="2026-11-21T10:54:15.250+01:00" level=warning message="text"
{"pid":4711,"role":"primary","timestamp":"1795254855250","level":"warning","message":"text"}
"""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime

_LEGACY = re.compile(r"(?P<pid>\d+):[A-Z] (?P<timestamp>.+?) (?P<level>[.\-*#]) (?P<message>.*)")
_LOGFMT = re.compile(
    r'pid=(?P<pid>\d+) role=\S+ timestamp="(?P<timestamp>[^"]+)" '
    r'level=(?P<level>\w+) message="(?P<message>.*)"'
)


@dataclass(frozen=True, slots=True)
class LogLine:
    """One parsed line of a log. `at_s` is Unix time."""

    pid: int
    at_s: float
    is_warning: bool
    message: str


def parse_line(line: str) -> LogLine | None:
    """Parses a log line.

    None for anything else that a log may hold: a banner, a traceback, an incomplete line.
    """
    try:
        match = _LEGACY.match(line) or _LOGFMT.match(line)
        if match is None and not line.startswith("{"):
            return None
        fields: Mapping[str, str] = match.groupdict() if match else json.loads(line)
        at_s = _unix_s(str(fields["timestamp"]))
        return LogLine(int(fields["pid"]), at_s, fields["level"] in ("#", "warning"), str(fields["message"]))
    except ValueError, KeyError, TypeError:
        return None


def _unix_s(timestamp: str) -> float:
    """Converts a timestamp to Unix time. The legacy format is local time. Raises ValueError."""
    if timestamp.isdecimal():
        return int(timestamp) / 1000
    if " " in timestamp:
        return datetime.strptime(timestamp, "%d %b %Y %H:%M:%S.%f").timestamp()
    return datetime.fromisoformat(timestamp).timestamp()
