"""An address and a directory that name different clusters, with neither more explicit than the other.

The order of precedence decides what is read. It does not decide what is changed: the operator has to.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

import click

from ctl.commands.addresses import Addresses, node_name
from ctl.errors import CtlError, UsageError
from ctl.execute.local.cluster import load
from ctl.execute.local.proxy_port import proxy_ports_of
from ctl.node_names import Identity, matching

_CONFLICT = "ctl.conflict"
_SCRIPTS = ("eval", "evalsha", "fcall")
_LISTING = ("|get", "|list", "|len", "|latest", "|getuser", "|users")


def note_conflict(seeds: Addresses, directory: Path) -> None:
    """Remembers if `directory` holds nodes, and none of them is at these addresses."""
    with suppress(CtlError):  # an unreadable directory cannot be meant
        if (cluster := load(directory)) is None:
            return
        own = [*cluster.addresses, *((cluster.host, port) for port in proxy_ports_of(cluster))]
        if not any(matching(node_name(str(seed)), own, lambda each: Identity([each])) for seed in seeds):
            click.get_current_context().meta[_CONFLICT] = seeds[0], shlex.quote(str(directory))


def has_conflict() -> bool:
    return _CONFLICT in click.get_current_context().meta


def require_no_conflict() -> None:
    """Raises UsageError if one was noted."""
    if has_conflict():
        ctx = click.get_current_context()
        seed, directory = ctx.meta[_CONFLICT]
        choices = "either --addr or " if "addr" in ctx.params else ""
        raise UsageError(
            f"both {seed} and {directory} are selected, but that address is not one of its nodes",
            f"Nothing was changed. Give {choices}--dir {directory} on the command line.",
        )


def require_harmless(name: str, flags: Collection[object] | None) -> None:
    """As `require_no_conflict`, unless the command only reads. Its flags are None if they are unknown."""
    if (
        flags is None
        or name in _SCRIPTS
        or b"write" in flags
        or (b"admin" in flags and not name.endswith(_LISTING))
    ):
        require_no_conflict()
