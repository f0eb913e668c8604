"""Formats byte counts in binary units."""

from __future__ import annotations

KIB = 1024
MIB = 1024 * KIB
GIB = 1024 * MIB
UNITS = (("bytes", 1), ("KiB", KIB), ("MiB", MIB))


def size(byte_count: float) -> str:
    """Formats a byte count: `912 KiB`, `1.5 GiB`."""
    unit = next((name for name, limit in UNITS if byte_count < limit * KIB), "GiB")
    amount = byte_count / dict(UNITS).get(unit, GIB)
    return f"{amount:.0f} {unit}" if amount >= 100 or unit == "bytes" else f"{amount:.1f} {unit}"
