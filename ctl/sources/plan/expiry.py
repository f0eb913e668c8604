"""Gives the expiry times in a file the effect that they have when a client sends them, or refuses the file.

Nothing expires in a replay. That is right for an AOF: its times are absolute, and the server has logged each
expiry as a deletion. But in a file for `redis-cli --pipe`, a time that has *passed* deletes at once, and the
next command must find the key gone. So a plain EXPIRE of that kind becomes a deletion. Other commands are
replayed as they are, which is right as long as no later command names their keys.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import NamedTuple

from ctl.backup.plan.stream import Argv, title_of
from ctl.errors import CtlError
from ctl.text import name_of

_UNITS = {b"ex": (1000, True), b"px": (1, True), b"exat": (1000, False), b"pxat": (1, False)}
"""For each option, its unit in milliseconds and whether it is relative."""
_OF_KEYS = {b"expire": b"ex", b"pexpire": b"px", b"expireat": b"exat", b"pexpireat": b"pxat"}
_OF_FIELDS = {b"h" + name: option for name, option in _OF_KEYS.items()}
_SECOND_ARGUMENT = _OF_KEYS | _OF_FIELDS | {b"setex": b"ex", b"psetex": b"px"}
_FIRST_OPTION = {b"set": 3, b"getex": 2, b"increx": 2, b"hgetex": 2, b"hsetex": 2, b"msetex": 2}
_RESTORING = b"restore", b"restore-asking"
_TAKING_ZERO = {*_OF_KEYS, *_OF_FIELDS, b"hgetex", b"hsetex"}
_SCRIPTS = b"eval", b"evalsha", b"fcall"
_NUMBER = re.compile(rb"0|-?[1-9]\d{0,18}")
_USE_A_SERVER = "Nothing was written. Send the file to a server with `redis-cli --pipe`, and import that."


class _Time(NamedTuple):
    option: bytes
    ms: int
    is_relative: bool


@dataclass
class FileExpiry:
    """Takes the commands of one data set in order.

    It `is_aof` if it is named so, and after a snapshot or SELECT, with which servers begin. Its result
    `depends_on_clock` if it would be another at another time than `now_ms`.
    """

    now_ms: int
    is_aof: bool = False
    depends_on_clock: bool = False
    _expired_by: dict[bytes, bytes] = field(default_factory=dict)  # a command's name, by key

    def replayed(self, name: bytes, argv: Argv) -> Argv:
        """The command to replay in place of `argv`. Raises CtlError."""
        if self._expired_by and (keys := self._expired_by.keys() & argv[1:]):
            key = min(keys)
            raise _unsupported(self._expired_by[key], key, f", and then {title_of(name)} with that name")
        if (time := _time_in(name, argv)) is None:
            self.depends_on_clock |= name in _SCRIPTS
            return argv
        if not self._has_passed(name, time):
            self.depends_on_clock |= time.is_relative
            return argv
        if (deletion := _as_deletion(name, argv)) is not None:
            self.depends_on_clock |= time.ms > 0
            return deletion
        if time.ms <= 0:
            raise _unsupported(name, argv[1], "")
        expired = argv[2 : _first_option(name, argv) : 2] if name == b"msetex" else argv[1:2]
        self._expired_by |= dict.fromkeys(expired, name)
        return argv

    def _has_passed(self, name: bytes, time: _Time) -> bool:
        """Servers log times in milliseconds, but Redis leaves the EXAT of MSETEX as it is."""
        is_logged = self.is_aof and (time.option == b"pxat" or name == b"msetex")
        return time.ms <= (0 if time.is_relative or is_logged else self.now_ms)


def _first_option(name: bytes, argv: Argv) -> int:
    pairs = int(argv[1]) if name == b"msetex" and argv[1:] and _NUMBER.fullmatch(argv[1]) else 0
    return _FIRST_OPTION[name] + 2 * max(pairs, 0)


def _time_in(name: bytes, argv: Argv) -> _Time | None:
    """None if the command has no time, or one that the replay reports as invalid."""
    at, option = 2, _SECOND_ARGUMENT.get(name)
    if name in _RESTORING:
        option = b"pxat" if b"absttl" in map(bytes.lower, argv[4:]) else b"px"
    elif name in _FIRST_OPTION:
        for at in range(_first_option(name, argv) + 1, len(argv)):
            if (word := argv[at - 1].lower()) == b"fields" and name.startswith(b"h"):
                break
            if word in _UNITS and _NUMBER.fullmatch(argv[at]):
                option = word
                break
    if option is None or at >= len(argv) or not _NUMBER.fullmatch(argv[at]):
        return None
    unit_ms, is_relative = _UNITS[option]
    time_ms = unit_ms * int(argv[at])
    is_valid = time_ms > 0 or name in (_OF_KEYS if time_ms else _TAKING_ZERO)
    return _Time(option, time_ms, is_relative) if is_valid else None


def _as_deletion(name: bytes, argv: Argv) -> Argv | None:
    if name in _OF_KEYS and len(argv) == 3:
        return b"DEL", argv[1]
    fields = argv[5:]
    if name in _OF_FIELDS and [each.lower() for each in argv[3:5]] == [b"fields", b"%d" % len(fields)]:
        return b"HDEL", argv[1], *fields
    return None


def _unsupported(name: bytes, key: bytes, rest: str) -> CtlError:
    text = f"{title_of(name)} of {name_of(key[:200])!r} with a time that has passed{rest}"
    return CtlError(f"the file has {text}, which cannot be replayed", _USE_A_SERVER)
