"""Replays an append-only file in a temporary node on this machine, which then saves the result as an RDB.

So the commands mean exactly what they mean to a server, and only keys are sent to the cluster.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from ctl.backup.execute.keys import commands_of
from ctl.backup.execute.restore import trial
from ctl.backup.plan.stream import SLOT_DELETING, check_commands, title_of
from ctl.errors import CtlError
from ctl.execute.fleet import Fleet
from ctl.execute.local.node_conf import Directive
from ctl.snapshot import parse_info
from ctl.text import count, name_of
from node.resp.client import LinkError, ReplyError

_FAILED = re.compile(
    r"The command '(.*)' at offset (\d+) of the append only file .* failed: (.*)\. It is skip"
)
_WARNING = re.compile(r" # (.*?)\.?$", re.MULTILINE)
_LOCATION = re.compile(r" (at offset \d+ )?(of|reading) the append only file \S+?\.aof( at offset \d+)?")


async def replay(
    title: str, aof: Path, commands: Mapping[bytes, int], database_count: int, defaults: Mapping[str, str]
) -> tuple[Path, dict[str, str]]:
    """Returns the RDB file, and the reason for each thing that the node skipped. Raises CtlError.

    `aof` is in a folder from `trial.temporary_home`, and `commands` counts its commands by name.
    """
    is_clustered = bool(SLOT_DELETING & set(commands))
    directives: list[Directive] = [
        ("appendonly", "yes"),
        ("appendfsync", "no"),
        ("auto-aof-rewrite-percentage", "0"),
        ("cluster-enabled", "yes" if is_clustered else "no"),
        ("cluster-databases" if is_clustered else "databases", str(max(database_count, 16))),
    ]
    cluster = await trial.start_temporary_node(aof.parent, directives)
    [node] = cluster.nodes
    directory, address = cluster.node_directory(node), cluster.address(node)
    async with Fleet(cluster.credentials, timeout_s=math.inf) as fleet:
        try:
            check_commands(title, commands, await commands_of(fleet, address))
            for name, value in defaults.items():
                await fleet.call(address, "CONFIG", "SET", name, value)
            if is_clustered:
                await trial.serve_all_slots(fleet, address)
            aof = aof.replace(max(directory.glob("*/*.incr.aof")))
            await fleet.call(address, "DEBUG", "LOADAOF")
            await fleet.call(address, "SAVE")
            info = await fleet.call(address, "INFO", "stats")
        except (ReplyError, LinkError) as error:
            raise _failure(title, error, cluster.log_path(node).read_text(errors="replace")) from error
    assert isinstance(info, bytes), info
    failures = int(parse_info(info.decode())["unexpected_error_replies"])
    log = cluster.log_path(node).read_text(errors="replace")
    return directory / "dump.rdb", dict(_skipped(aof, log, failures))


def _failure(title: str, error: Exception, log: str) -> CtlError:
    """A node exits if it cannot load its file, and logs why."""
    reasons = [line for line in _WARNING.findall(log) if _LOCATION.search(line) and not _FAILED.search(line)]
    if reasons:
        why = _LOCATION.sub("", reasons[-1])
        return CtlError(f"{title} cannot be replayed: {why}", "Nothing was imported.")
    return CtlError(
        f"the temporary node that replays {title} has failed: {error}",
        "The data must fit into this machine's memory and TMPDIR. Or import an RDB file or a running server.",
    )


def _skipped(aof: Path, log: str, failures: int) -> Iterator[tuple[str, str]]:
    """What the node has skipped, and why. It logs only the first few `failures`."""
    logged = _FAILED.findall(log)
    with aof.open("rb") as file:
        for name, offset, why in logged:
            file.seek(int(offset))
            subject = name_of(b"".join(file.read(200).split(b"\r\n")[4:5]))
            yield f"{title_of(name.encode())} {subject}", why
    if failures > len(logged):
        yield count(failures - len(logged), "further command"), "failed too"
