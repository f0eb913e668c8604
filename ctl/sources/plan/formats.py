"""The two meanings of a file of commands.

A server loads an `aof` with expiry off, since it has logged each expiry as a deletion. In a file for
`redis-cli --pipe`, a time that has passed deletes at once. The same bytes can be either, so a file that
leaves a doubt is replayed both ways, and refused if the results differ.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Literal

from ctl.backup.plan.stream import Argv, title_of
from ctl.plan.steps import PlanError

FileFormat = Literal["aof", "pipe"]

_OF_CLIENTS = frozenset(
    b"expire pexpire expireat hexpire hpexpire hexpireat getex hgetex eval evalsha fcall".split()
)
"""Servers log the effects of these commands instead; of scripts, since Redis 5."""
_LENGTHS = {b"multi": 1, b"exec": 1, b"discard": 1, b"select": 2, b"publish": 3, b"spublish": 3}
"""Of commands that the replaying node does not get, and so cannot check."""
_AFTER_WATCH = (b"watch", b"unwatch", b"multi")


def possible_formats(
    files: Sequence[Path], commands: Iterable[bytes], *, has_snapshot: bool, has_select: bool
) -> tuple[FileFormat, ...]:
    """Every AOF has SELECT before its first write."""
    is_named_aof = ".aof" in files[0].suffixes
    if has_snapshot or len(files) > 1 or (is_named_aof and has_select and _OF_CLIENTS.isdisjoint(commands)):
        return ("aof",)
    return ("aof", "pipe") if is_named_aof or has_select else ("pipe",)


def require_replayable(path: Path, previous: bytes, name: bytes, argv: Argv) -> None:
    """A replay runs every transaction, so this raises PlanError for a command that can abort one."""
    if previous == b"watch" and name not in _AFTER_WATCH:
        raise PlanError(
            f"{path} has {title_of(name)} after WATCH, so only a server can tell which transactions run",
            "Nothing was written. Send it to an empty server with `redis-cli --pipe`, and use that instead.",
        )
    if len(argv) != _LENGTHS.get(name, len(argv)):
        raise PlanError(
            f"{path} has {title_of(name)} with a wrong number of arguments",
            "Nothing was written. Correct or remove that command.",
        )
