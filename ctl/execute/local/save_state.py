"""Saves the state that local nodes hold only in memory to their files, before they are stopped.

That state is users made with ACL SETUSER and settings made with CONFIG SET. The nodes write the files
themselves. What was edited in a file since its baseline is then put back: it is meant for the next start.

A client may also have made the node write the file, so that a change since the baseline is no edit. If that
was the last write, nothing was edited. Otherwise the file wins for directives and the node for users, since
a deleted user or an old password must never come back.
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Iterable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

import trio

from ctl.errors import CtlError
from ctl.execute.fleet import Fleet, concurrently
from ctl.execute.local.baseline import Baseline, read_baseline, write_baseline
from ctl.execute.local.cluster import LocalCluster, LocalNode
from ctl.execute.local.log_files import tail
from ctl.execute.local.node_conf import differing, reconciled, without_usual_user
from ctl.execute.local.node_files import put, read_text, settings_files
from ctl.execute.users import save
from ctl.plan.log_lines import parse_line
from ctl.snapshot import parse_info
from node.resp.client import LinkError, ReplyError

REWRITTEN = "CONFIG REWRITE executed with success"
LOG_LINES = 10_000
LOG_PRECISION_S = 0.001


async def save_state(cluster: LocalCluster, nodes: Iterable[LocalNode], fleet: Fleet) -> list[str]:
    """Returns notes on what could not be saved, and on conflicts between a node and its files."""
    notes: defaultdict[int, list[str]] = defaultdict(list)
    writing: defaultdict[Path, trio.Lock] = defaultdict(trio.Lock)  # nodes may share a file of users

    async def one(node: LocalNode) -> None:
        note = notes[node.port].append
        try:
            files = settings_files(cluster.conf_path(node))
            async with writing[files[-1]], AsyncExitStack() as kept:
                for file in files:
                    await kept.enter_async_context(keeping_edits(cluster, node, file, fleet, note))
                await save(fleet, cluster.address(node))
        except CtlError as error:
            note(f"Unsaved users and settings of {cluster.address(node)} will be lost: {error.text}.")

    await concurrently(partial(one, node) for node in nodes if node.running and not node.is_sentinel)
    return [note for port in sorted(notes) for note in notes[port]]


@asynccontextmanager
async def keeping_edits(
    cluster: LocalCluster,
    node: LocalNode,
    file: Path,
    fleet: Fleet,
    on_note: Callable[[str], None],
    overridden: Collection[str] = (),
) -> AsyncIterator[None]:
    """Wraps a block in which the node writes `file` once. Afterwards the file has its edits again, except
    those of the `overridden` directives. Raises CtlError.
    """
    home, is_conf = cluster.node_directory(node), file == cluster.conf_path(node)
    saves, started_s = await _saves(fleet, cluster, node, "config|rewrite" if is_conf else "acl|save")
    before, modified_s = read_text(file), file.stat().st_mtime
    recorded = read_baseline(home, file)
    baseline = recorded or Baseline({}, 0, started_s)
    edits, unsure = baseline.edits(before) - {*overridden}, set[str]()
    logged_s = _last_rewrite_s(cluster.log_path(node)) if is_conf and edits else 0
    if (logged_s > baseline.at_s and modified_s <= logged_s + LOG_PRECISION_S) or (
        not recorded and modified_s <= started_s
    ):
        edits = set()
    elif not recorded or saves != baseline.saves or logged_s > baseline.at_s:
        unsure = {name for name in edits if name.startswith("user ")}
    yield
    rewritten = read_text(file)
    own = without_usual_user(before, rewritten)
    text, names = reconciled(before, own, edits - unsure)
    if text != rewritten:
        put(file, text)
    write_baseline(home, file, own, saves + 1)
    for other in () if file.is_relative_to(home) else cluster.servers:  # what one node saves is no edit
        theirs = read_baseline(place := cluster.node_directory(other), file)
        if theirs and file in settings_files(cluster.conf_path(other)):
            write_baseline(place, file, own, theirs.saves)
    if names:
        on_note(f"{file} was edited after its node started; the file wins for: {', '.join(names)}.")
    if users := [name for name in differing(before, own) if name in unsure]:
        on_note(f"{file} was also written by its node; the node wins for: {', '.join(users)}.")


def _last_rewrite_s(log: Path) -> float:
    """When the log last reports a CONFIG REWRITE, in Unix seconds; 0 if it does not."""
    lines = (parse_line(line) for line in tail(log, LOG_LINES)[0] if REWRITTEN in line)
    return max((line.at_s for line in lines if line), default=0)


async def _saves(fleet: Fleet, cluster: LocalCluster, node: LocalNode, command: str) -> tuple[int, float]:
    """How often the node has run `command`, and its start time in Unix seconds, up to a second too late."""
    try:
        reply = await fleet.call(cluster.address(node), "INFO", "server", "commandstats")
    except (LinkError, ReplyError) as error:
        raise CtlError(str(error)) from error
    info = parse_info(reply.decode(errors="replace") if isinstance(reply, bytes) else "")
    calls = info.get(f"cmdstat_{command}", "").removeprefix("calls=").partition(",")[0]
    return int(calls or 0), time.time() - int(info.get("uptime_in_seconds", "0"))
