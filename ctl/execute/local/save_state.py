"""Saves the state that local nodes hold only in memory to their files, before they are stopped.

That state is users made with ACL SETUSER and settings made with CONFIG SET. The nodes write the files
themselves. If a file was edited after its node started and disagrees with the node, the file wins: it was
edited for the next start.
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Iterable
from functools import partial
from pathlib import Path

import trio

from ctl.errors import CtlError
from ctl.execute.fleet import Fleet, concurrently
from ctl.execute.local.cluster import LocalCluster, LocalNode
from ctl.execute.local.node_conf import reconciled, without_usual_user
from ctl.execute.local.node_files import put, read_directives, read_text, users_file
from ctl.execute.users import save
from ctl.snapshot import parse_info
from node.resp.client import LinkError, ReplyError


async def save_state(cluster: LocalCluster, nodes: Iterable[LocalNode], fleet: Fleet) -> list[str]:
    """Returns notes on what could not be saved, and on edits that overrode a node's own values."""
    notes: dict[int, list[str]] = {}
    writing: defaultdict[Path, trio.Lock] = defaultdict(trio.Lock)  # nodes may share a file of users

    async def one(node: LocalNode) -> None:
        conf = cluster.conf_path(node)
        try:
            users = users_file(cluster.node_directory(node), read_directives(conf))
            async with writing[users or conf]:
                notes[node.port] = await _keep(cluster, node, fleet, [conf, *([users] if users else [])])
        except CtlError as error:
            lost = f"Unsaved users and settings of {cluster.address(node)} will be lost: {error.text}."
            notes[node.port] = [lost]

    await concurrently(partial(one, node) for node in nodes if node.running and not node.is_sentinel)
    return [note for port in sorted(notes) for note in notes[port]]


async def _keep(cluster: LocalCluster, node: LocalNode, fleet: Fleet, files: list[Path]) -> list[str]:
    started_s = await _started_s(fleet, cluster, node)
    before = {path: read_text(path) for path in files}
    edited = [path for path in files if path.stat().st_mtime > started_s]
    await save(fleet, cluster.address(node))
    notes = []
    for path in files:
        rewritten = read_text(path)
        text = without_usual_user(before[path], rewritten)
        text, names = reconciled(before[path], text) if path in edited else (text, [])
        if text != rewritten:
            put(path, text)
        if names:
            notes.append(f"{path} was edited after its node started; the file wins for: {', '.join(names)}.")
    return notes


async def _started_s(fleet: Fleet, cluster: LocalCluster, node: LocalNode) -> float:
    """The node's start time in Unix seconds, up to a second too late."""
    try:
        reply = await fleet.call(cluster.address(node), "INFO", "server")
    except (LinkError, ReplyError) as error:
        raise CtlError(str(error)) from error
    info = parse_info(reply.decode(errors="replace") if isinstance(reply, bytes) else "")
    return time.time() - int(info.get("uptime_in_seconds", "0"))
