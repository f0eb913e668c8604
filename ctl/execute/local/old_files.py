"""Refuses a start of local nodes after which a replica would copy a primary that has less data.

Either node may be running or stopped, so its data is judged by INFO or by the file that it would load.
Replication offsets continue across restarts and failovers, unless a primary has had no backlog. A lower one
therefore counts only if the data is also older, or has fewer keys. An AOF records no offset, and a primary's
counts as complete.

A primary that has keys and has lost none since its last start is not compared at all. Its final snapshot may
have no offset, or be followed by a request for a failover.
"""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from ctl.errors import CtlError
from ctl.execute.fleet import Fleet, concurrently
from ctl.execute.local.cluster import LocalCluster, LocalNode, is_own
from ctl.execute.local.log_files import tail
from ctl.execute.local.node_conf import directory_of
from ctl.execute.local.node_files import data_files, loaded_file, read_directives, read_text
from ctl.execute.local.save_state import LOG_PRECISION_S
from ctl.plan.durable import CONFIRMED
from ctl.plan.log_lines import parse_line
from ctl.snapshot import keys_by_database, parse_info
from node.formats.rdb.errors import RdbError
from node.formats.rdb.file import Aux, End, RdbReader, ResizeDb
from node.resp.client import LinkError, ReplyError

READ_BYTES = 4096
EXIT_LOG_LINES = 100
FILE_CLOCK_LAG_S = 0.1


class _Data(NamedTuple):
    """A node's data as of `at_s`, in Unix seconds. `keys` is None if they cannot be counted."""

    offset: float
    at_s: float
    keys: int | None

    @property
    def rank(self) -> tuple[float, float]:
        """Orders the replicas of one primary. A known offset comes above an unknown one."""
        return self.offset if math.isfinite(self.offset) else -1, self.at_s

    def is_ahead_of(self, other: _Data) -> bool:
        has_more = (self.keys or 0) > (other.keys or 0)
        return self.keys != 0 and self.offset > other.offset and (self.at_s >= other.at_s or has_more)


_NO_FILE = _Data(-1, 0, 0)
_SILENT = _Data(math.inf, math.inf, None)


async def require_current_files(
    cluster: LocalCluster, nodes: Sequence[LocalNode], fleet: Fleet, *, unattended: bool = False
) -> None:
    """Raises CtlError if one of `nodes` is a primary behind its replica, or a replica ahead of its running
    primary. An `unattended` start must end an outage, so it leaves Shoal nodes to their own rules.
    """
    starting = {node.port for node in nodes}
    servers = [
        n for n in cluster.servers if cluster.has_files(n) and not (unattended and _is_shoal(cluster, n))
    ]
    named = {str(n.port) if cluster.watched else cluster.node_id(n): n for n in cluster.servers}
    ahead: list[tuple[_Data, LocalNode, LocalNode]] = []

    async def check(replica: LocalNode) -> None:
        name = (
            await _primary_name(cluster, replica, fleet)
            if cluster.watched
            else _saved_primary(cluster, replica)
        )
        if not name or (primary := named.get(name)) is None:
            return
        if primary.port not in starting and not (primary.running and replica.port in starting):
            return
        old = await _data(cluster, primary, fleet)
        if old.keys and _has_lost_nothing(cluster, primary):
            return
        if not _is_protected(cluster, replica, old, will_run=replica.running or replica.port in starting):
            return
        own = await _data(cluster, replica, fleet)
        if not own.is_ahead_of(old) or await is_replaced(name, replica, own):
            return
        if await _primary_name(cluster, replica, fleet) == name:  # else a failover has ended meanwhile
            ahead.append((own, primary, replica))

    async def is_replaced(name: str, replica: LocalNode, own: _Data) -> bool:
        """Whether another replica has taken over, which this one has not learned yet."""
        siblings = (
            named
            if cluster.watched
            else re.findall(rf"(?m)^(\w+) \S+ \S+ {name} ", _members(cluster, replica))
        )
        for other in (named[each] for each in siblings if each in named and each != name):
            is_primary = cluster.has_files(other) and not await _primary_name(cluster, other, fleet)
            if is_primary and (other.running or not own.is_ahead_of(await _data(cluster, other, fleet))):
                return True
        return False

    await concurrently(partial(check, node) for node in servers if starting)
    if ahead:
        # The hint names each primary's last replica here, which must have the latest data.
        ahead.sort(key=lambda each: each[0].rank)
        raise _refusal(cluster, {primary: replica for _, primary, replica in ahead})


def _is_shoal(cluster: LocalCluster, node: LocalNode) -> bool:
    return is_own(cluster.server_of(node)) or node.ran.startswith("shoal")


def _has_lost_nothing(cluster: LocalCluster, node: LocalNode) -> bool:
    """Whether the node is a new copy, still runs, or would load the snapshot that it saved as it exited."""
    if node.process is None or node.running:
        return True
    with suppress(OSError):
        saved_s = _loaded_path(cluster, node)[1].stat().st_mtime
        parsed = map(parse_line, tail(cluster.log_path(node), EXIT_LOG_LINES)[0])
        lines = [line for line in parsed if line and line.pid == node.process.pid]
        saves = [line.at_s for line in lines if "Saving the final RDB snapshot" in line.message]
        if saves and any("ready to exit" in line.message for line in lines):
            return saves[-1] - FILE_CLOCK_LAG_S <= saved_s <= lines[-1].at_s + LOG_PRECISION_S
    return False


def _is_protected(cluster: LocalCluster, replica: LocalNode, primary: _Data, *, will_run: bool) -> bool:
    """Whether ctl guards this replica's data."""
    settings = {name: value.strip("\"'") for name, value in read_directives(cluster.conf_path(replica))}
    if not replica.running and settings.get("save") == "" and settings.get("appendonly") != "yes":
        return False  # its snapshot is left over from a full sync
    if cluster.watched or not _is_shoal(cluster, replica):
        return True
    takes_over = (primary == _NO_FILE and will_run) or settings.get(CONFIRMED, "0") != "0"
    # After a power failure, either node's periodic snapshot may be the later one.
    return not takes_over and (replica.running or replica.is_stopped)


def _refusal(cluster: LocalCluster, behind: dict[LocalNode, LocalNode]) -> CtlError:
    primary, replica = min(behind.items(), key=lambda pair: pair[0].port)
    others = [node for node in cluster.nodes if node not in behind and cluster.has_files(node)]
    steps = [f"stop {primary.port}"] if primary.running else []
    if stopped := [str(node.port) for node in others if not node.running]:
        steps.append(f"start {' '.join(stopped)}")
    steps.append("failover" if cluster.watched else f"failover {replica.port} --force")
    commands = ", then ".join(
        f"`{cluster.program} {step}`" + " (which may time out)" * step.startswith("start") for step in steps
    )
    return CtlError(
        f"node {primary.port} has old data, and its replica {replica.port}, "
        "which may have the only copy of later writes, would copy that",
        f"{'Wait until the replica has taken over, or run' if replica.running else 'Run'} {commands}. "
        f"To give up its keys, delete {_loaded_path(cluster, replica)[1]} while it is stopped.",
    )


async def _primary_name(cluster: LocalCluster, node: LocalNode, fleet: Fleet) -> str:
    """The id of the node's primary, or its port outside a cluster; empty if it has none."""
    info = await _info(cluster, node, fleet)
    if info.get("role") == "master" and info.get("loading") == "0":  # its file may not say so yet
        return ""
    if cluster.watched:
        if info:
            return info.get("master_port", "")
        return dict(read_directives(cluster.conf_path(node))).get("replicaof", "").rpartition(" ")[2]
    return _saved_primary(cluster, node)


def _saved_primary(cluster: LocalCluster, node: LocalNode) -> str:
    found = re.search(r" myself,\S+ (\w+)", _members(cluster, node))
    return found[1] if found else ""


def _members(cluster: LocalCluster, node: LocalNode) -> str:
    with suppress(OSError):
        return (cluster.node_directory(node) / "nodes.conf").read_text(errors="replace")
    return ""


async def _info(cluster: LocalCluster, node: LocalNode, fleet: Fleet) -> dict[str, str]:
    with suppress(LinkError, ReplyError):
        if node.running and isinstance(reply := await fleet.call(cluster.address(node), "INFO"), bytes):
            return parse_info(reply.decode(errors="replace"))
    return {}


async def _data(cluster: LocalCluster, node: LocalNode, fleet: Fleet) -> _Data:
    info = await _info(cluster, node, fleet)
    if node.running and not info:
        return _SILENT
    if info.get("loading") == "0":
        offset = int(info.get("slave_repl_offset") or info["master_repl_offset"])
        return _Data(offset, math.inf, sum(keys_by_database(info).values()))
    kind, path = _loaded_path(cluster, node)
    with suppress(OSError):
        if kind == "snapshot":
            return _snapshot_data(path)
        if times := [file.stat().st_mtime for file in (path.iterdir() if path.is_dir() else [path])]:
            return _Data(math.inf, max(times), None)
    return _NO_FILE


def _loaded_path(cluster: LocalCluster, node: LocalNode) -> tuple[str, Path]:
    """`snapshot` or `AOF`, and the file or folder that the node loads. Before Redis 7, an AOF is one file."""
    directives = read_directives(conf := cluster.conf_path(node))
    home = directory_of(read_text(conf)) or conf.parent
    snapshot, folder, aof = (home / name for name in data_files(directives))
    kind = loaded_file(directives).partition(" ")[0]
    return kind, snapshot if kind == "snapshot" else aof if aof.exists() else folder


def _snapshot_data(snapshot: Path) -> _Data:
    """Counts only the keys of the first database. Raises OSError."""
    data, reader = _Data(0, snapshot.stat().st_mtime, None), RdbReader(relaxed=True)
    with suppress(RdbError), snapshot.open("rb") as file:
        while part := file.read(READ_BYTES):
            for item in reader.feed(part):
                if isinstance(item, Aux) and item.name == b"repl-offset":
                    data = data._replace(offset=int(item.value))
                elif isinstance(item, ResizeDb | End):
                    return data._replace(keys=item.key_count if isinstance(item, ResizeDb) else 0)
    return data
