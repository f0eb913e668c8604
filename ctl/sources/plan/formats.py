"""The two meanings of a file of commands.

A server loads an `aof` with expiry off, since it has logged each expiry as a deletion. In a file for
`redis-cli --pipe`, a time that has passed deletes at once. The same bytes can be either, so a file that
leaves a doubt is replayed both ways, and refused if the results differ.
"""

import math
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Literal

from ctl.backup.plan.stream import Argv, title_of
from ctl.core.plan.steps import PlanError

FileFormat = Literal["aof", "pipe"]

_OF_CLIENTS = frozenset(
    b"expire pexpire expireat hexpire hpexpire hexpireat getex hgetex eval evalsha fcall".split()
)
"""Servers log the effects of these commands instead; of scripts, since Redis 5."""
_LENGTHS = {b"multi": 1, b"exec": 1, b"discard": 1, b"select": 2, b"publish": 3, b"spublish": 3}
"""Of commands that the replaying node does not get, and so cannot check."""
_CLUSTER_LENGTHS = {
    **dict.fromkeys((b"info", b"nodes", b"slots", b"shards", b"myid"), (2, 2)),
    **dict.fromkeys((b"keyslot", b"countkeysinslot"), (3, 3)),
    **dict.fromkeys((b"flushslot", b"syncslots"), (3, math.inf)),
    b"setslot": (4, math.inf),
}
"""The least and the greatest, of the subcommands that servers log and that clients commonly send."""
_AFTER_WATCH = (b"watch", b"unwatch", b"multi")


def is_named_aof(path: Path) -> bool:
    return ".aof" in path.suffixes


def possible_formats(
    files: Sequence[Path], commands: Iterable[bytes], *, has_snapshot: bool, has_select: bool
) -> tuple[FileFormat, ...]:
    """Of files without inline commands. Every AOF has SELECT before its first write."""
    is_aof = is_named_aof(files[0])
    if has_snapshot or len(files) > 1 or (is_aof and has_select and _OF_CLIENTS.isdisjoint(commands)):
        return ("aof",)
    return ("aof", "pipe") if is_aof or has_select else ("pipe",)


def require_replayable(path: Path, previous: bytes, name: bytes, argv: Argv, *, is_queued: bool) -> None:
    """A replay runs every transaction, so this raises PlanError for a command that can abort one."""
    if previous == b"watch" and name not in _AFTER_WATCH:
        raise PlanError(
            f"{path} has {title_of(name)} after WATCH, so only a server can tell which transactions run",
            "Nothing was written. Send it to an empty server with `redis-cli --pipe`, and use that instead.",
        )
    if name == b"cluster" and is_queued:
        least, most = _CLUSTER_LENGTHS.get(b"".join(argv[1:2]).lower(), (0, 0))
        if not least <= len(argv) <= most:
            raise PlanError(
                f"{path} has {title_of(b' '.join(argv[:2]))} in a transaction, which a server may abort",
                "Nothing was written. Correct or remove that command.",
            )
    if len(argv) != _LENGTHS.get(name, len(argv)):
        raise PlanError(
            f"{path} has {title_of(name)} with a wrong number of arguments",
            "Nothing was written. Correct or remove that command.",
        )
