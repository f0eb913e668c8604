"""Listpacks for tests, as Redis writes them: node/engine/files/listpacks.pxd describes the format."""

from collections.abc import Iterable

from node.base.integers import parse_integer

_HEADER_BYTES = 6
_COUNT_UNKNOWN = 0xFFFF
_INT_TEXT_MAX = 20
_INT_WIDTHS = {0xF1: 2, 0xF2: 3, 0xF3: 4, 0xF4: 8}


def encode(items: Iterable[bytes]) -> bytes:
    """A listpack of `items`; those that are integers of 64 bits in canonical form as integers."""
    parts = [b""]
    count = 0
    for item in items:
        count += 1
        size = len(item)
        if size <= _INT_TEXT_MAX and (value := parse_integer(item)) is not None:
            parts.append(_encode_integer(value))
        elif size < 64:
            parts += (bytes([0x80 | size]), item, bytes([size + 1]))
        else:
            head = (
                bytes((0xE0 | size >> 8, size & 255)) if size < 4096 else b"\xf0" + size.to_bytes(4, "little")
            )
            parts += (head, item, _length_behind(len(head) + size))
    parts.append(b"\xff")
    total = _HEADER_BYTES + sum(map(len, parts))
    parts[0] = total.to_bytes(4, "little") + min(count, _COUNT_UNKNOWN).to_bytes(2, "little")
    return b"".join(parts)


def _encode_integer(value: int) -> bytes:
    if 0 <= value < 128:
        return bytes((value, 1))
    if -4096 <= value < 4096:
        return bytes((0xC0 | value >> 8 & 31, value & 255, 2))
    for head, width in _INT_WIDTHS.items():
        if -1 << 8 * width - 1 <= value < 1 << 8 * width - 1:
            return bytes([head]) + value.to_bytes(width, "little", signed=True) + bytes([width + 1])
    raise AssertionError(f"{value} has more than 64 bits")


def _length_behind(body: int) -> bytes:
    """The length of an entry, encoding and data, as it stands behind it."""
    if body < 128:
        return bytes([body])
    # One byte more than needed just below a power of 128: so Redis counts.
    groups = 2 if body < 16383 else 3 if body < 2097151 else 4 if body < 268435455 else 5
    tail = [body >> 7 * group & 127 | 128 for group in reversed(range(groups))]
    tail[0] &= 127
    return bytes(tail)
