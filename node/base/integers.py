"""The single rule for which byte strings are integers, and the integer bounds."""

INT64_MIN = -(1 << 63)
INT64_MAX = (1 << 63) - 1

_LONGEST = len(b"-9223372036854775808")


def parse_integer(data: bytes) -> int | None:
    """Parses a signed 64-bit integer in canonical decimal form; None for anything else.

    Canonical: an optional `-`, then digits with no leading zero; no `+`, no spaces, no `-0`.
    """
    if data.isdigit():
        if (data[0] == 48 and len(data) > 1) or len(data) > _LONGEST:
            return None
        value = int(data)
        return value if value <= INT64_MAX else None
    if data[:1] != b"-" or len(data) > _LONGEST:
        return None
    digits = data[1:]
    if not digits.isdigit() or digits[0] == 48:
        return None
    value = int(data)
    return value if value >= INT64_MIN else None
