"""Formats byte counts in binary units, and parses those of directives."""

import re

KIB = 1024
MIB = 1024 * KIB
GIB = 1024 * MIB
UNITS = (("bytes", 1), ("KiB", KIB), ("MiB", MIB))
_FACTORS = {"b": 1, "k": 10**3, "kb": 2**10, "m": 10**6, "mb": 2**20, "g": 10**9, "gb": 2**30}


def size(byte_count: float) -> str:
    """Formats a byte count: `912 KiB`, `1.5 GiB`."""
    unit = next((name for name, limit in UNITS if byte_count < limit * KIB), "GiB")
    amount = byte_count / dict(UNITS).get(unit, GIB)
    return f"{amount:.0f} {unit}" if amount >= 100 or unit == "bytes" else f"{amount:.1f} {unit}"


def parse_size(text: str) -> int | None:
    """The bytes in a directive's `512`, `1k` or `100mb`; None for anything else."""
    found = re.fullmatch(r"(\d+)([kmg]?b?)", text.lower())
    return int(found[1]) * _FACTORS[found[2] or "b"] if found else None
