"""Durations as users write them, in options, in the autopilot's file and before `ago`."""

import re
from fractions import Fraction

DURATION_FORMS = "500ms, 90s, 5m, 6h or 7d"
UNIT_MS = {"w": 604_800_000, "d": 86_400_000, "h": 3_600_000, "m": 60_000, "s": 1000, "ms": 1}

_NUMBER = r"\d{1,15}(?:\.\d{1,30})?|\.\d{1,30}"
_AMOUNT = rf"({_NUMBER}) ?(?:(ms)|([smhdw]|(?:sec|second|min|minute|hour|day|week)s?))(?![a-z]) ?"


def duration_ms(text: str) -> Fraction | None:
    """Reads `90s`, `1.5h`, `1h30m` or `2 days` exactly. None for anything else, also for a bare number."""
    if not re.fullmatch(f"(?:{_AMOUNT})+", text):
        return None
    amounts = re.findall(_AMOUNT, text)
    return sum((Fraction(number) * UNIT_MS[ms or unit[0]] for number, ms, unit in amounts), Fraction())


def format_duration(ms: int) -> str:
    """In the largest unit that is exact: `90s`, `2m`."""
    return next(f"{ms // size}{unit}" for unit, size in UNIT_MS.items() if ms % size == 0) if ms else "0"
