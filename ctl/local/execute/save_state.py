"""Saves the state that local nodes hold only in memory to their files, before they are stopped.

That state is users made with ACL SETUSER and settings made with CONFIG SET. The nodes write the files
themselves. What was edited in a file since its baseline is then put back: it is meant for the next start.
A Shoal cluster saves its users and settings itself, and a node's own settings are to end with its process.

A client may also have made a node write or load the file, so that a change since the baseline is no edit. If
that was the last write, nothing was edited. Otherwise the file wins for directives and the node for users,
and a user that either has removed stays removed: a deleted user or an old password must never come back.
"""

import time
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

import trio

from ctl.access.plan.users import parse_users
from ctl.core.execute.connect.fleet import Fleet, as_ctl_errors, concurrently
from ctl.core.execute.read.settings import readable_settings
from ctl.core.execute.read.sharing import shares_users
from ctl.core.execute.read.users import rewrite_config, save, users_of
from ctl.errors import CtlError
from ctl.inspection import parse_config
from ctl.local.execute.baseline import Baseline, read_baseline, write_baseline
from ctl.local.execute.cluster import LocalCluster, LocalNode
from ctl.local.execute.first_aof import loaded_aof
from ctl.local.execute.includes import copy_included_edits, loaded_directives, override_included
from ctl.local.execute.log_files import tail
from ctl.local.execute.node_conf import differing, lines_by_name, reconciled, unquoted, without_usual_user
from ctl.local.execute.node_files import (
    DATA_NAMES,
    included_text,
    loaded_file,
    put,
    read_directives,
    read_text,
    saved_watch,
    settings_files,
    working_directory,
)
from ctl.local.execute.stop_record import info_of
from ctl.local.plan.log_lines import parse_line
from ctl.snapshot import Address, parse_info, server_name
from node.resp.client import LinkError, ReplyError

REWRITTEN = "CONFIG REWRITE executed with success"
RESTORE_TIMEOUT_S = 30.0
LOG_LINES = 10_000
LOG_PRECISION_S = 0.001


async def save_state(
    cluster: LocalCluster, nodes: Iterable[LocalNode], fleet: Fleet, *, with_shared: bool = False
) -> list[str]:
    """Returns notes on what could not be saved, and on conflicts between a node and its files.

    `with_shared` is for files that will be read without the cluster's users and settings.
    """
    notes: defaultdict[int, list[str]] = defaultdict(list)
    writing: defaultdict[Path, trio.Lock] = defaultdict(trio.Lock)  # nodes may share a file of users

    async def one(node: LocalNode) -> None:
        note = notes[node.port].append
        try:
            address, users = cluster.address(node), settings_files(cluster.conf_path(node))[-1]
            if node.is_sentinel:
                await _save_sentinel(cluster, node, users)
                return
            if not with_shared and await _can_restart_unsaved(cluster, node, fleet):
                return
            async with writing[users], keeping_edits(cluster, address, fleet, note):
                await save(fleet, address, loaded_aof(cluster, address))
        except CtlError as error:
            note(f"Unsaved users and settings of {cluster.address(node)} will be lost: {error.text}.")

    await concurrently(partial(one, node) for node in nodes if node.running)
    return [note for port in sorted(notes) for note in notes[port]]


async def _can_restart_unsaved(cluster: LocalCluster, node: LocalNode, fleet: Fleet) -> bool:
    """Not if node.conf has an old password, or would make the node load a file that lacks data."""
    address, conf = cluster.address(node), cluster.conf_path(node)
    if not await shares_users(fleet, address):
        return False
    now = await readable_settings(fleet, address, "requirepass", "appendonly", "dir", *DATA_NAMES)
    saved = read_directives(conf)
    return (
        now.get("requirepass") == unquoted(dict(saved).get("requirepass", ""))
        and loaded_file([*now.items()]) == loaded_file(saved)
        and Path(now.get("dir", "")).resolve() == working_directory(conf.parent, saved).resolve()
    )


async def _save_sentinel(cluster: LocalCluster, node: LocalNode, users: Path) -> None:
    """A sentinel saves every change by itself, except those of its users, and a failover on a full disk.

    Raises CtlError.
    """
    async with Fleet(cluster.sentinel_credentials) as fleet:
        with as_ctl_errors():
            present = await users_of(fleet, cluster.address(node))
            if present is not None and present != parse_users(read_text(users).splitlines()):
                command = ("SENTINEL", "FLUSHCONFIG") if users == cluster.conf_path(node) else ("ACL", "SAVE")
                await fleet.call(cluster.address(node), *command)
            watch = await fleet.call(cluster.address(node), "SENTINEL", "MASTER", cluster.watched)
            epoch = int((parse_config(watch) or {}).get("config-epoch", "0"))
            if epoch > saved_watch(cluster.conf_path(node), cluster.watched)[0]:
                await fleet.call(cluster.address(node), "SENTINEL", "FLUSHCONFIG")


@asynccontextmanager
async def keeping_edits(
    cluster: LocalCluster | None,
    address: Address,
    fleet: Fleet,
    on_note: Callable[[str], None],
    overridden: Collection[str] = (),
    *,
    users: bool = True,
) -> AsyncIterator[None]:
    """Wraps a block in which a node writes its node.conf once, and with `users` its ACL file. Afterwards a
    local server's files have their edits again, except the `overridden` ones. Raises CtlError.
    """
    async with AsyncExitStack() as kept:
        for node in cluster.servers if cluster else ():
            if cluster and cluster.address(node) == address:
                conf = cluster.conf_path(node)
                for file in settings_files(conf) if users else [conf]:
                    await kept.enter_async_context(_keeping(cluster, node, file, fleet, on_note, overridden))
        yield


@asynccontextmanager
async def keeping_edits_in_failover(
    cluster: LocalCluster | None, on_note: Callable[[str], None]
) -> AsyncIterator[None]:
    """Wraps a block in which sentinels may make the servers rewrite their files. Never fails by itself."""
    async with AsyncExitStack() as stack:
        if cluster and cluster.watched:
            fleet = await stack.enter_async_context(Fleet(cluster.credentials))
            for node in (each for each in cluster.servers if each.running):
                conf, kept = cluster.conf_path(node), AsyncExitStack()
                with suppress(CtlError):
                    if (baseline := read_baseline(conf.parent, conf)) and baseline.edits(read_text(conf)):
                        await kept.enter_async_context(_keeping(cluster, node, conf, fleet, on_note, ()))
                        stack.push_async_callback(_restore_edits, cluster, node, kept, fleet, on_note)
            await fleet.disconnect()
        yield


async def _restore_edits(
    cluster: LocalCluster, node: LocalNode, kept: AsyncExitStack, fleet: Fleet, on_note: Callable[[str], None]
) -> None:
    """Ends `kept` with the rewrite that it relies on, since a sentinel may have sent none."""
    address = cluster.address(node)
    with trio.move_on_after(RESTORE_TIMEOUT_S) as scope, suppress(CtlError, LinkError, ReplyError):
        scope.shield = True
        async with kept:
            server = server_name(await info_of(cluster, node, fleet))
            await rewrite_config(fleet, address, loaded_aof(cluster, address), server=server)
        return
    on_note(f"Check {cluster.conf_path(node)}: the failover may have undone your edits.")


@asynccontextmanager
async def _keeping(
    cluster: LocalCluster,
    node: LocalNode,
    file: Path,
    fleet: Fleet,
    on_note: Callable[[str], None],
    overridden: Collection[str],
) -> AsyncIterator[None]:
    home, is_conf = cluster.node_directory(node), file == cluster.conf_path(node)
    uses = await _uses(fleet, cluster, node, file)
    before, modified_s, mode = read_text(file), file.stat().st_mtime, file.stat().st_mode
    recorded = read_baseline(home, file)
    baseline = recorded or Baseline({}, 0, uses.started_s)
    edits, unsure = baseline.edits(before) - {*overridden}, set[str]()
    logged_s = _last_rewrite_s(cluster.log_path(node)) if is_conf and edits else 0
    if (logged_s > baseline.at_s and modified_s <= logged_s + LOG_PRECISION_S) or (
        not recorded and modified_s <= uses.started_s
    ):
        edits = set()
    elif edits and (
        not recorded
        or uses.may_differ_from(baseline)
        or logged_s > baseline.at_s
        or await _is_saved_by_other(fleet, cluster, node, file)
    ):
        lines = lines_by_name(before)
        unsure = {name for name in edits if _may_be_outdated(name, lines.get(name, []), is_conf=is_conf)}
    yield
    with suppress(OSError):  # another user may own it
        file.chmod(mode)  # Redis makes it readable for all, although it may hold a password
    if is_conf and (included := loaded_directives(file, overridden)):
        override_included(file, await readable_settings(fleet, cluster.address(node), *included))
    rewritten = read_text(file)
    may_be_old = "user default" in unsure and "requirepass" in edits  # the user's line then overrides it
    own = rewritten if may_be_old else without_usual_user(before, rewritten)
    text, names = reconciled(before, own, edits - unsure)
    if text != rewritten:
        put(file, text)
    write_baseline(home, file, own, uses.total + 1)
    for other, theirs in _sharers(cluster, node, file):  # what one node saves is no edit
        write_baseline(cluster.node_directory(other), file, own, theirs.saves)
    if names:
        on_note(f"{file} was edited after its node started; the file wins for: {', '.join(names)}.")
    if "requirepass" in names and "user default" in lines_by_name(text):
        on_note(f"The requirepass in {file} has no effect until you remove its line `user default`.")
    if is_conf:
        _follow_included(file, on_note, overridden)
    if users := [name for name in differing(before, own) if name in unsure]:
        on_note(f"{file} was also written by its node; the node wins for: {', '.join(users)}.")


def _follow_included(conf: Path, on_note: Callable[[str], None], overridden: Collection[str]) -> None:
    if names := copy_included_edits(conf, overridden):
        on_note(f"A file that {conf} includes was edited; that file wins for: {', '.join(names)}.")
    missing = lines_by_name(included_text(conf)).keys() - {*lines_by_name(read_text(conf)), "user default"}
    if users := sorted(name for name in missing if name.startswith("user ")):
        on_note(f"Deleted users come back from a file that {conf} includes. Remove: {', '.join(users)}.")


def _may_be_outdated(name: str, lines: list[str], *, is_conf: bool) -> bool:
    """Whether these lines may be a user that the node once had. It loads only an ACL file while it runs, and
    writes each user with a rule for @all and without plain passwords.
    """
    if not (lines and name.startswith("user ")):
        return name == "user default"
    return not is_conf or all("@all" in line and " >" not in line for line in lines)


def _sharers(cluster: LocalCluster, node: LocalNode, file: Path) -> Iterator[tuple[LocalNode, Baseline]]:
    """The other nodes that use this file, with their baselines of it."""
    for other in () if file.is_relative_to(cluster.node_directory(node)) else cluster.servers:
        theirs = read_baseline(cluster.node_directory(other), file)
        if other.port != node.port and theirs and file in settings_files(cluster.conf_path(other)):
            yield other, theirs


async def _is_saved_by_other(fleet: Fleet, cluster: LocalCluster, node: LocalNode, file: Path) -> bool:
    """Whether a client may have made another node write the file. One that has crashed cannot say."""
    for other, theirs in _sharers(cluster, node, file):
        try:
            if (await _uses(fleet, cluster, other, file)).may_differ_from(theirs):
                return True
        except CtlError:
            if not other.is_stopped:
                return True
    return False


def _last_rewrite_s(log: Path) -> float:
    """When the log last reports a CONFIG REWRITE, in Unix seconds; 0 if it does not."""
    lines = (parse_line(line) for line in tail(log, LOG_LINES)[0] if REWRITTEN in line)
    return max((line.at_s for line in lines if line), default=0)


class _Uses(NamedTuple):
    """How often a node has written or loaded a file, unless CONFIG RESETSTAT has reset that count.
    `started_s` is its start time in Unix seconds, up to a second too late.
    """

    total: int
    is_reset: bool
    started_s: float

    def may_differ_from(self, baseline: Baseline) -> bool:
        return self.is_reset or self.total != baseline.saves


async def _uses(fleet: Fleet, cluster: LocalCluster, node: LocalNode, file: Path) -> _Uses:
    try:
        reply = await fleet.call(cluster.address(node), "INFO", "server", "commandstats")
    except (LinkError, ReplyError) as error:
        raise CtlError(str(error)) from error
    info = parse_info(reply.decode(errors="replace") if isinstance(reply, bytes) else "")
    commands = ["config|rewrite"] if file == cluster.conf_path(node) else ["acl|save", "acl|load"]
    calls = (info.get(f"cmdstat_{each}", "0").removeprefix("calls=").partition(",")[0] for each in commands)
    started_s = time.time() - int(info.get("uptime_in_seconds", "0"))
    return _Uses(sum(map(int, calls)), "cmdstat_config|resetstat" in info, started_s)
