"""The flags that a script declares in its shebang line, or that a function declares.

A script without a shebang is of the old kind (its flags are `None`): nothing is checked before it runs, and
its keys may be in several slots.

Source: https://redis.io/docs/interact/programmability/eval-intro/#eval-flags
"""

from enum import IntFlag

from node.base.errors import CommandError
from node.base.tokens import split_args


class ScriptFlag(IntFlag):
    """The flags of a script, in the order of FUNCTION LIST."""

    NO_WRITES = 1
    ALLOW_OOM = 2
    ALLOW_STALE = 4
    NO_CLUSTER = 8
    ALLOW_CROSS_SLOT_KEYS = 16


FLAGS = {flag.name.lower().replace("_", "-").encode(): flag for flag in ScriptFlag if flag.name}


def parse_flags(text: bytes) -> ScriptFlag | None:
    """Parses comma-separated flags, ignoring case; None if one is unknown."""
    found = ScriptFlag(0)
    for arg in text.split(b",") if text else ():
        flag = FLAGS.get(arg.lower())
        if flag is None:
            return None
        found |= flag
    return found


def shebang(text: bytes) -> tuple[ScriptFlag | None, bytes]:
    """A script's flags, and its text with the shebang line blanked. Raises CommandError."""
    if not text.startswith(b"#!"):
        return None, text
    line, line_break, rest = text.partition(b"\n")
    if not line_break:
        raise CommandError(b"ERR Invalid script shebang")
    args = split_args(line)
    if not args:
        raise CommandError(b"ERR Invalid engine in script shebang")
    if args[0] != b"#!lua":
        raise CommandError(b"ERR Unexpected engine in script shebang: %b" % args[0])
    flags = ScriptFlag(0)
    for arg in args[1:]:
        if not arg.startswith(b"flags="):
            raise CommandError(b"ERR Unknown lua shebang option: %b" % arg)
        names = arg.removeprefix(b"flags=")
        for name in names.split(b",") if names else ():
            if name not in FLAGS:
                raise CommandError(b"ERR Unexpected flag in script shebang: %b" % name)
            flags |= FLAGS[name]
    return flags, b"\n" + rest


def library_header(text: bytes) -> tuple[bytes, bytes]:
    """The name of a library, and its text without the shebang. Raises CommandError."""
    if not text.startswith(b"#!"):
        raise CommandError(b"ERR Missing library metadata")
    line, line_break, rest = text.partition(b"\n")
    args = split_args(line) if line_break else None
    if not args:
        raise CommandError(b"ERR Invalid library metadata")
    name: bytes | None = None
    for arg in args[1:]:
        if arg[:5].lower() != b"name=":
            raise CommandError(b"ERR Invalid metadata value given: %b" % arg)
        if name is not None:
            raise CommandError(b"ERR Invalid metadata value, name argument was given multiple times")
        name = arg[5:]
    if name is None:
        raise CommandError(b"ERR Library name was not given")
    if not name or not name.replace(b"_", b"a").isalnum():
        raise CommandError(
            b"ERR Library names can only contain letters, numbers, or underscores(_) and must be at least "
            b"one character long"
        )
    engine = args[0].removeprefix(b"#!")
    if engine.lower() != b"lua":
        raise CommandError(b"ERR Engine '%b' not found" % engine)
    return name, b"\n" + rest
