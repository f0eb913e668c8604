"""LZF, the compression of strings in RDB.

A compressed string is a sequence of tokens. A byte n below 32 is followed by n + 1 literal bytes. Any other
byte starts a copy from the output so far. Its high three bits are the length minus two (7 means that an extra
length byte follows). Its low five bits and the token's last byte are the distance minus one, at most 8192
back. A copy may overlap its own output, so distance 1 repeats a byte.

`node/engine/files/lzf.pyx` does the compressing and decompressing. This module diagnoses the data that the
compiled code rejects.

Source: the LZF format as Redis writes it in RDB strings.
"""

from node.engine.files import lzf as compiled
from node.formats.rdb.errors import RdbError

# A three-byte token expands to at most 264 bytes, so no input byte yields more than this.
EXPANSION_MAX = 264 // 3

MIN_LENGTH = 21


def compress(data: bytes) -> bytes | None:
    """Compresses `data`; None if it has fewer than 21 bytes, or would shrink by fewer than 4."""
    return compiled.compress(data)


def decompress(data: bytes, length: int) -> bytes:
    """Decompresses `data` into `length` bytes. Raises RdbError, whose offset counts from the start of
    `data`.
    """
    made = compiled.decompress(data, length)
    if made is None:
        raise _damage(data, length)
    return made


def _damage(data: bytes, length: int) -> RdbError:
    """Finds out why `data` does not decompress to `length` bytes."""
    pos = made = 0
    end = len(data)
    while pos < end:
        control = data[pos]
        pos += 1
        if control < 32:
            size = control + 1
            if pos + size > end:
                return RdbError(pos, "LZF literals run past the end")
            pos += size
        else:
            size = (control >> 5) + 2
            if pos + (size == 9) >= end:
                return RdbError(pos, "LZF copy is cut short")
            if size == 9:
                size += data[pos]
                pos += 1
            distance = ((control & 31) << 8 | data[pos]) + 1
            pos += 1
            if distance > made:
                return RdbError(pos, "LZF copy reaches back before the start")
        made += size
        if made > length:
            return RdbError(pos, f"LZF data expands to more than the announced {length} bytes")
    return RdbError(pos, f"LZF data expands to {made} bytes, not the announced {length}")
