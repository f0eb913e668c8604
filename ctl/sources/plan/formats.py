"""The two meanings of a file of commands.

A server loads an `aof` with expiry off, since it has logged each expiry as a deletion. In a file for
`redis-cli --pipe`, a time that has passed deletes at once. The same bytes can be either, so a file that
leaves a doubt is replayed both ways, and refused if the results differ.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Literal

FileFormat = Literal["aof", "pipe"]

_OF_CLIENTS = frozenset(
    b"expire pexpire expireat hexpire hpexpire hexpireat getex hgetex eval evalsha fcall".split()
)
"""Servers log the effects of these commands instead; of scripts, since Redis 5."""


def possible_formats(
    files: Sequence[Path], commands: Iterable[bytes], *, has_snapshot: bool, has_select: bool
) -> tuple[FileFormat, ...]:
    """Every AOF has SELECT before its first write."""
    is_named_aof = ".aof" in files[0].suffixes
    if has_snapshot or len(files) > 1 or (is_named_aof and has_select and _OF_CLIENTS.isdisjoint(commands)):
        return ("aof",)
    return ("aof", "pipe") if is_named_aof or has_select else ("pipe",)
