"""What `stop` knows about a node's data files, and they do not say themselves.

An AOF has no replication ID or offset, and a snapshot does not say whether it was the final one. So `stop`
writes the node's last position to `.stopped` in its directory, if the files have all of its data. The record
names the process and the files, and counts only while they are the same.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path

from ctl.errors import CtlError
from ctl.execute.fleet import Fleet, concurrently
from ctl.execute.local.cluster import LocalCluster, LocalNode
from ctl.execute.local.node_files import files_in, loaded_path
from ctl.snapshot import parse_info
from node.resp.client import LinkError, ReplyError

_POSITION = ("role", "master_replid", "master_repl_offset", "master_replid2", "second_repl_offset")


async def info_of(cluster: LocalCluster, node: LocalNode, fleet: Fleet) -> dict[str, str]:
    """The node's INFO; empty if it is stopped or does not answer."""
    with suppress(LinkError, ReplyError):
        if node.running and isinstance(reply := await fleet.call(cluster.address(node), "INFO"), bytes):
            return parse_info(reply.decode(errors="replace"))
    return {}


@asynccontextmanager
async def recording_stop(
    cluster: LocalCluster, nodes: Iterable[LocalNode], fleet: Fleet
) -> AsyncIterator[None]:
    """Wraps the stop of `nodes`. A record that cannot be written only makes `start` more careful."""
    before: list[tuple[LocalNode, dict[str, str], list[str]]] = []

    async def look(node: LocalNode) -> None:
        with suppress(OSError, CtlError):
            if (info := await info_of(cluster, node, fleet)).get("loading") == "0":
                before.append((node, info, _fingerprint(cluster, node)))

    await concurrently(partial(look, node) for node in nodes if not node.is_sentinel)
    await fleet.disconnect()
    yield
    for node, info, earlier in (each for each in before if not each[0].running):
        with suppress(OSError, CtlError):
            now, has_aof = _fingerprint(cluster, node), loaded_path(cluster.conf_path(node))[0] == "AOF"
            is_appending = (info.get("aof_enabled"), info.get("aof_last_write_status")) == ("1", "ok")
            if is_appending if has_aof else now != earlier:
                position = {name: info[name] for name in _POSITION}
                _path(cluster, node).write_text(json.dumps({"files": now, "position": position}))


def final_position(cluster: LocalCluster, node: LocalNode) -> dict[str, str]:
    """The replication IDs and offsets in the node's last INFO; empty unless its files have all its data."""
    with suppress(OSError, ValueError, KeyError, TypeError):
        record = json.loads(_path(cluster, node).read_text())
        if record["files"] == _fingerprint(cluster, node):
            return dict(record["position"])
    return {}


def _path(cluster: LocalCluster, node: LocalNode) -> Path:
    return cluster.node_directory(node) / ".stopped"


def _fingerprint(cluster: LocalCluster, node: LocalNode) -> list[str]:
    stats = {file.name: file.stat() for file in files_in(loaded_path(cluster.conf_path(node))[1])}
    return [str(node.process), *(f"{name} {s.st_size} {s.st_mtime_ns}" for name, s in stats.items())]
