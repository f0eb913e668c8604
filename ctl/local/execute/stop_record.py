"""Whether a node has stopped cleanly: with all of its data in its files.

The files do not say so themselves. So `stop` writes `.stopped` to the node's directory. That record names the
process and the files, and counts only while they are the same.
"""

import json
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path

from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.read.settings import readable_settings
from ctl.errors import CtlError
from ctl.local.execute.cluster import LocalCluster, LocalNode
from ctl.local.execute.node_files import files_in, loaded_path
from ctl.snapshot import Address, parse_info
from node.resp.client import LinkError, ReplyError


async def info_of(cluster: LocalCluster, node: LocalNode, fleet: Fleet) -> dict[str, str]:
    """The node's INFO; empty if it is stopped or does not answer."""
    with suppress(LinkError, ReplyError):
        if node.running and isinstance(reply := await fleet.call(cluster.address(node), "INFO"), bytes):
            return parse_info(reply.decode(errors="replace"))
    return {}


@asynccontextmanager
async def recording_stop(
    cluster: LocalCluster, nodes: Iterable[LocalNode], fleet: Fleet
) -> AsyncIterator[list[LocalNode]]:
    """Wraps the stop of `nodes`. A record that cannot be written only makes `start` more careful.

    Afterwards the list has the primaries that have exited without their final snapshot.
    """
    unsaved: list[LocalNode] = []
    due: list[tuple[LocalNode, Path, list[str]]] = []
    before: list[tuple[LocalNode, dict[str, str], list[str]]] = []

    async def look(node: LocalNode) -> None:
        with suppress(OSError, CtlError):
            if (info := await info_of(cluster, node, fleet)).get("loading") == "0":
                before.append((node, info, _fingerprint(cluster, node)))
                if snapshot := await _due_snapshot(fleet, cluster.address(node), info):
                    due.append((node, snapshot, _versions(snapshot)))

    await concurrently(partial(look, node) for node in nodes if not node.is_sentinel)
    await fleet.disconnect()
    yield unsaved
    for node, snapshot, earlier in due:
        with suppress(OSError):
            if not node.running and _versions(snapshot) == earlier:
                unsaved.append(node)
    for node, info, earlier in (each for each in before if not each[0].running):
        with suppress(OSError, CtlError):
            now, has_aof = _fingerprint(cluster, node), loaded_path(cluster.conf_path(node))[0] == "AOF"
            is_appending = (info.get("aof_enabled"), info.get("aof_last_write_status")) == ("1", "ok")
            if is_appending if has_aof else now != earlier:
                _path(cluster, node).write_text(json.dumps({"files": now}))


async def _due_snapshot(fleet: Fleet, node: Address, info: dict[str, str]) -> Path | None:
    """The file that a primary must write at its exit to keep its data. An edited node.conf names another."""
    has_changes = info.get("rdb_changes_since_last_save", "0") != "0"
    if not has_changes or info.get("role") != "master" or info.get("aof_enabled") == "1":
        return None
    settings = await readable_settings(fleet, node, "save", "shutdown-on-sigterm", "dir", "dbfilename")
    if not settings.get("save") or "nosave" in settings.get("shutdown-on-sigterm", ""):
        return None
    snapshot = Path(settings["dir"], settings["dbfilename"])
    return snapshot if snapshot.parent.is_dir() else None


def has_stopped_cleanly(cluster: LocalCluster, node: LocalNode) -> bool:
    with suppress(OSError, ValueError, KeyError, TypeError):
        return bool(json.loads(_path(cluster, node).read_text())["files"] == _fingerprint(cluster, node))
    return False


def _path(cluster: LocalCluster, node: LocalNode) -> Path:
    return cluster.node_directory(node) / ".stopped"


def _fingerprint(cluster: LocalCluster, node: LocalNode) -> list[str]:
    return [str(node.process), *_versions(loaded_path(cluster.conf_path(node))[1])]


def _versions(path: Path) -> list[str]:
    stats = {file.name: file.stat() for file in files_in(path)}
    return [f"{name} {s.st_size} {s.st_mtime_ns}" for name, s in stats.items()]
