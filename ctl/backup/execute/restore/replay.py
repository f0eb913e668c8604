"""Replays commands in a temporary node on this machine, which then saves the result as an RDB.

So the commands mean exactly what they mean to a server, and only keys are sent to the cluster.
"""

import math
import re
import shutil
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import trio

from ctl.backup.execute.keys import commands_of
from ctl.backup.execute.restore import trial
from ctl.backup.plan.stream import CommandInfo, title_of
from ctl.core.execute.connect.fleet import Fleet, primary_exception
from ctl.errors import CtlError
from ctl.local.execute.cluster import LocalCluster
from ctl.local.execute.node_conf import Directive
from ctl.snapshot import parse_info
from ctl.text import count, name_of
from gossip.slots import SLOT_COUNT
from node.base.free_memory import free_bytes
from node.resp.client import LinkError, ReplyError

RESERVE_BYTES = 64 << 20
"""A replay stops at this much free memory: running out could kill a node that others depend on."""
MEMORY_CHECK_S = 0.05
MUST_FIT = "Nothing was written. The data must fit into this machine's memory and TMPDIR."

_FAILED = re.compile(
    r"The command '(.*)' at offset (\d+) of the append only file .* failed: (.*)\. It is skip"
)
_REFUSED = re.compile(
    r"The command '(.*)' at offset (\d+) of the append only file .* failed: (.*)\. Load the file"
)
_WARNING = re.compile(r" # (.*?)\.?$", re.MULTILINE)
_LOCATION = re.compile(r" (at offset \d+ )?(of|reading) the append only file \S+\.(aof|rdb)( at offset \d+)?")


@dataclass(frozen=True, slots=True)
class ReplayResult:
    """`failures` says why each skipped command failed. A node that had any must not be used again."""

    snapshot: Path
    failures: dict[str, str]


class ReplayNode:
    """Each replay replaces the data of the previous one. `table` has the commands that the node knows."""

    def __init__(self, cluster: LocalCluster, fleet: Fleet, table: Mapping[bytes, CommandInfo]) -> None:
        [node] = cluster.nodes
        self.table = table
        self._fleet = fleet
        self._address = cluster.address(node)
        self._directory = cluster.node_directory(node)
        self._log = cluster.log_path(node)

    async def replay(
        self,
        title: str,
        aof: Path,
        defaults: Mapping[str, str],
        base: Path | None = None,
        *,
        at_ms: int | None = None,
        expires: bool = False,
    ) -> ReplayResult:
        """Runs the commands of `aof` on the RDB file `base`. Raises CtlError, OSError.

        It consumes `aof`. `defaults` are the directives that the commands rely on. With `at_ms`, they all
        run at that time. If it also `expires` keys, a time that has passed by then deletes at once.
        """
        aof = Path(shutil.move(aof, max(self._directory.glob("*/*.incr.aof"))))
        link = max(self._directory.glob("*/*.base.rdb"))
        link.unlink()
        if base is None:
            link.touch()
        else:
            link.symlink_to(base.absolute())
        load = ("LOADAOF",) if at_ms is None else ("LOADAOF-AT", at_ms, int(expires))
        try:
            await self._configure(title, defaults)
            if at_ms is not None:
                await self._fleet.call(self._address, "DEBUG", "SET-ACTIVE-EXPIRE", 0)
            async with _within_memory(title):
                await self._fleet.call(self._address, "DEBUG", *load)
                await self._fleet.call(self._address, "SAVE")
            info = await self._fleet.call(self._address, "INFO", "stats")
        except (ReplyError, LinkError) as error:
            raise _failure(title, error, aof, self._log.read_text(errors="replace")) from error
        assert isinstance(info, bytes), info
        failures = int(parse_info(info.decode())["unexpected_error_replies"])
        log = self._log.read_text(errors="replace")
        return ReplayResult(self._directory / "dump.rdb", dict(_skipped(aof, log, failures)))

    async def _configure(self, title: str, defaults: Mapping[str, str]) -> None:
        for name, value in defaults.items():
            try:
                await self._fleet.call(self._address, "CONFIG", "SET", name, value)
            except ReplyError as error:
                raise CtlError(f"{title} cannot be replayed with {name} '{value}': {error.text}") from error


@asynccontextmanager
async def replay_node(
    database_count: int, *, is_clustered: bool, extra: Sequence[Directive] = ()
) -> AsyncIterator[ReplayNode]:
    """Starts the node, and removes it with its files at the end. Raises CtlError."""
    directives: list[Directive] = [
        ("appendonly", "yes"),
        ("appendfsync", "no"),
        ("auto-aof-rewrite-percentage", "0"),
        ("cluster-enabled", "yes" if is_clustered else "no"),
        ("cluster-databases" if is_clustered else "databases", str(max(database_count, 16))),
        *extra,
    ]
    async with trial.temporary_home() as home:
        try:
            cluster = await trial.start_temporary_node(home, directives)
        except CtlError as error:  # its hint names a log that is about to be removed
            raise CtlError(f"the temporary node did not start: {error.text}") from error
        [address] = cluster.addresses
        async with Fleet(cluster.credentials, timeout_s=math.inf) as fleet:
            try:
                if is_clustered:
                    await fleet.call(address, "CLUSTER", "ADDSLOTSRANGE", 0, SLOT_COUNT - 1)
                table = await commands_of(fleet, address)
            except (ReplyError, LinkError) as error:
                raise CtlError(f"the temporary node has failed: {error}", MUST_FIT) from error
            yield ReplayNode(cluster, fleet, table)


@asynccontextmanager
async def _within_memory(title: str) -> AsyncIterator[None]:
    """How much memory commands need is known only once they have run."""

    async def watch() -> None:
        while (free := free_bytes()) is None or free > RESERVE_BYTES:
            await trio.sleep(MEMORY_CHECK_S)
        raise CtlError(f"{title} cannot be replayed: this machine is running out of memory", MUST_FIT)

    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch)
            yield
            nursery.cancel_scope.cancel()
    except BaseExceptionGroup as group:
        raise primary_exception(group) from None


def _failure(title: str, error: Exception, aof: Path, log: str) -> CtlError:
    """A node exits if it cannot load its file, and logs why."""
    for name, offset, why in _REFUSED.findall(log):
        return CtlError(
            f"{title} cannot be replayed: {_named(aof, name, offset)}: {why}", "Nothing was written."
        )
    reasons = [line for line in _WARNING.findall(log) if _LOCATION.search(line) and not _FAILED.search(line)]
    if reasons:
        why = _LOCATION.sub("", reasons[-1])
        return CtlError(f"{title} cannot be replayed: {why}", "Nothing was written.")
    return CtlError(f"the temporary node that replays {title} has failed: {error}", MUST_FIT)


def _skipped(aof: Path, log: str, failures: int) -> Iterator[tuple[str, str]]:
    """What the node has skipped, and why. It logs only the first few `failures`."""
    logged = _FAILED.findall(log)
    for name, offset, why in logged:
        yield _named(aof, name, offset), why
    if failures > len(logged):
        yield count(failures - len(logged), "further command"), "failed too"


def _named(aof: Path, name: str, offset: str) -> str:
    """The command at `offset`, with its first argument."""
    with aof.open("rb") as file:
        file.seek(int(offset))
        subject = name_of(b"".join(file.read(200).split(b"\r\n")[4:5]))
    return f"{title_of(name.encode())} {subject}"
