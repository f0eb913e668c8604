"""String values as Python code sees them. The engine stores them: see node/engine/strings.

A string is `bytes`, `int` if it was set to an integer in canonical form, or `bytearray` if it is long and was
partly modified.
"""

type String = bytes | int | bytearray


def as_bytes(value: String) -> bytes:
    """The string as `bytes`, safe to keep."""
    return b"%d" % value if isinstance(value, int) else bytes(value)
