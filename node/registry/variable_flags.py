"""What SET, ZADD and BITFIELD do to their key, which depends on the request."""

from itertools import takewhile

from node.registry.keyspec import KeyFlag

_ZADD_OPTIONS = (b"NX", b"XX", b"GT", b"LT", b"CH", b"INCR")
_READS_OF_BITFIELD = {b"GET": 3, b"OVERFLOW": 2}
"""The read-only operations, and the number of arguments that each takes up."""


def flags_of_request(name: bytes, argv: list[bytes], declared: KeyFlag) -> KeyFlag:
    """What a request of command `name` does to a key whose declared flags have VARIABLE_FLAGS."""
    if name == b"SET" and not any(arg.upper() == b"GET" for arg in argv[3:]):
        return KeyFlag.OW | KeyFlag.UPDATE
    if name == b"ZADD" and b"INCR" not in takewhile(_ZADD_OPTIONS.__contains__, map(bytes.upper, argv[2:])):
        return KeyFlag.RW | KeyFlag.UPDATE
    if name == b"BITFIELD" and not _bitfield_writes(argv):
        return KeyFlag.RO | KeyFlag.ACCESS
    return declared & ~KeyFlag.VARIABLE_FLAGS


def _bitfield_writes(argv: list[bytes]) -> bool:
    """Whether a BITFIELD request writes. Also True for a malformed request, to be safe."""
    at = 2
    while at < len(argv):
        size = _READS_OF_BITFIELD.get(argv[at].upper())
        if size is None or at + size > len(argv):
            return True
        at += size
    return False
