"""Guards a start of local nodes after which a replica would copy a primary that has less data.

Either node may be running or stopped, so its data is judged by INFO, or by the file that it would load and
its `stop_record`. There are three outcomes:

- The primary's history contains the replica's replication ID and offset. Nothing can be lost.
- The replica is ahead, and the start is refused. Offsets continue across restarts and failovers, unless a
  primary has had no backlog. Under another ID, a lower one therefore counts only if the data is also older,
  or empty. A primary that has keys and has lost none since its last start is never refused.
- Neither is known. The start goes on, but the replica's data is kept under another name.

Sentinels make every other primary a replica of the one that their files name. Those files may predate a
failover, so such a primary is judged in the same way.

A node may also start after an outdated replica has taken over. Both may have writes of their own by then, so
its data is kept.

An unattended start must end an outage. So it keeps a Shoal replica's data instead of refusing, and goes on
if a copy cannot be made.

A removal has one rule: each file that may have the node's latest data is kept, unless a running primary is
known to contain that data and can write its own files.
"""

from __future__ import annotations

import math
import re
import shutil
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from ctl.errors import CtlError
from ctl.execute.aof import has_failing_aof
from ctl.execute.fleet import Fleet, concurrently
from ctl.execute.local.baseline import is_edited
from ctl.execute.local.cluster import LocalCluster, LocalNode, is_own, load
from ctl.execute.local.node_files import (
    data_paths,
    files_in,
    keep_copy,
    loaded_path,
    read_directives,
    save_data,
    saved_watch,
)
from ctl.execute.local.snapshot_header import snapshot_header
from ctl.execute.local.stop_record import final_position, info_of
from ctl.execute.local.survivors import require_surviving_others
from ctl.execute.settings import REFUSE_EMPTY, readable_settings
from ctl.plan.durable import CONFIRMED
from ctl.plan.steps import Note, OnEvent
from ctl.snapshot import Address, NodeLine, keys_by_database, parse_cluster_nodes
from node.resp.client import encode_command

HANDOVER_BYTES = len(encode_command(["CLUSTER", "FAILOVER", "FORCE", "REPLICAID", "0" * 40]))
"""A Shoal primary that hands over at its shutdown sends this request after its last save."""


class _Data(NamedTuple):
    """A node's data as of `at_s`, in Unix seconds. `keys` is None if they cannot be counted.

    `history` has the replication IDs that led to it, the latest first, each with its last offset.
    `is_complete` means that the node has lost nothing since its last start.
    """

    offset: float
    at_s: float
    keys: int | None
    history: tuple[tuple[str, float], ...] = ()
    is_complete: bool = False

    @property
    def rank(self) -> tuple[float, float]:
        """Orders the replicas of one primary. A known offset comes above an unknown one."""
        return self.offset if math.isfinite(self.offset) else -1, self.at_s

    def contains(self, other: _Data) -> bool:
        ends = dict(self.history)
        return other.keys == 0 or any(offset <= ends.get(name, -1) for name, offset in other.history[:1])

    def is_ahead_of(self, other: _Data) -> bool:
        is_related = math.isfinite(self.offset) and any(
            name in dict(self.history) for name, _ in other.history[:1]
        )
        is_later = is_related or self.at_s >= other.at_s or bool(self.keys and not other.keys)
        return self.keys != 0 and self.offset > other.offset and is_later


_NO_FILE = _Data(-1, 0, 0)
_SILENT = _Data(math.inf, math.inf, None)


async def protect_replicas(
    cluster: LocalCluster,
    nodes: Sequence[LocalNode],
    fleet: Fleet,
    on_event: OnEvent,
    *,
    unattended: bool = False,
) -> None:
    """Keeps the data that the start of `nodes` may overwrite. Raises CtlError, as `require_current_files`."""
    await require_surviving_others(cluster, nodes)
    demoted = await _require_current_sentinels(cluster, nodes, fleet)
    undecided = await require_current_files(cluster, nodes, fleet, unattended=unattended)
    overtaken = [node for node in nodes if await _is_overtaken(cluster, node, nodes, fleet)]
    for replica in {node.port: node for node in (*undecided, *demoted, *overtaken)}.values():
        conf = cluster.conf_path(replica)
        try:
            kept = keep_copy(await _saved_path(cluster, replica, fleet))
        except CtlError as error:
            if unattended:
                on_event(_failure_note(replica, error))
                continue
            hint = f"Promote it. To give up its keys, delete {loaded_path(conf)[1]} while it is stopped."
            raise CtlError(f"{_doubt(replica)}, and {error.text}", hint) from error
        on_event(_kept_note(replica, kept))
    for node in nodes:
        if not (node.is_sentinel or _is_shoal(cluster, node)) and cluster.has_files(node):
            _keep_ignored_snapshot(cluster.conf_path(node), on_event)


async def _is_overtaken(
    cluster: LocalCluster, node: LocalNode, starting: Sequence[LocalNode], fleet: Fleet
) -> bool:
    """Whether a stopped node will follow a new primary whose history lacks its position.

    An AOF has none after a crash, and may hold writes that were never replicated.
    """
    if node.is_sentinel or not cluster.has_files(node):
        return False
    name = await _primary_name(cluster, node, fleet)
    if cluster.watched:
        others = [each for each in cluster.servers if each.running and str(each.port) != name]
    elif siblings := {*_replicas_of(cluster, node, name or cluster.node_id(node))} - {cluster.node_id(node)}:
        others = [n for n in cluster.nodes if cluster.node_id(n) in siblings and (n in starting or n.running)]
    else:
        others = []
    promoted = [n for n in others if cluster.has_files(n) and not await _primary_name(cluster, n, fleet)]
    for other in promoted or _later_owners(cluster, node):
        own = await _data(cluster, node, fleet) if node.running else _final_file_data(cluster, node)
        new = await _data(cluster, other, fleet)
        if (own.history or (math.isinf(own.offset) and not node.running)) and not new.contains(own):
            return await _is_protected(cluster, node, new, fleet, will_run=True)
    return False


def _later_owners(cluster: LocalCluster, node: LocalNode) -> list[LocalNode]:
    """The nodes that claim some of this node's slots with a higher config epoch, according to their files."""
    if node.running or (own := _own_line(cluster, node)) is None or not own.slots:
        return []
    return [
        other
        for other in filter(cluster.has_files, cluster.nodes)
        if (line := _own_line(cluster, other))
        and line.config_epoch > own.config_epoch
        and line.slots & own.slots
    ]


def _own_line(cluster: LocalCluster, node: LocalNode) -> NodeLine | None:
    with suppress(ValueError):
        if found := re.search(r"(?m)^\w+ \S+ myself,.*", _members(cluster, node)):
            return parse_cluster_nodes(found[0])[0]
    return None


async def _require_current_sentinels(
    cluster: LocalCluster, nodes: Sequence[LocalNode], fleet: Fleet
) -> list[LocalNode]:
    """Raises CtlError if the first sentinels to start would demote a primary that is ahead of theirs.

    Returns the other primaries that may lose data.
    """
    starting = [node for node in nodes if node.is_sentinel and cluster.has_files(node)]
    if not starting or any(node.running for node in cluster.sentinels):
        return []
    _, port = max(saved_watch(cluster.conf_path(node), cluster.watched) for node in starting)
    servers = {node.port: node for node in cluster.servers if cluster.has_files(node)}
    if (named := servers.pop(port, None)) is None:
        return []
    old, undecided = await _data(cluster, named, fleet), []
    for node in servers.values():
        if await _primary_name(cluster, node, fleet) or old.contains(
            own := await _data(cluster, node, fleet)
        ):
            continue
        if not await _is_protected(cluster, node, old, fleet, will_run=True):
            continue
        is_successor = any(name in dict(own.history[1:]) for name, _ in old.history[:1])
        if is_successor or own.is_ahead_of(old):
            raise CtlError(
                f"node {node.port} is a primary with later data than {port}, and these sentinels would "
                "demote it: they may have missed a failover",
                f"Start all sentinels together, or swap the ports {port} and {node.port} in their files. "
                f"To give up its keys, delete {loaded_path(cluster.conf_path(node))[1]} while it is stopped.",
            )
        undecided.append(node)
    return undecided


def _keep_ignored_snapshot(conf: Path, on_event: OnEvent) -> None:
    """Redis and Valkey load only their AOF, even an old or missing one, and then overwrite the snapshot."""
    snapshot, (kind, aof) = data_paths(conf)[0], loaded_path(conf)
    with suppress(OSError):
        is_doubtful = kind == "AOF" and (not files_in(aof) or is_edited(conf, "appendonly"))
        if is_doubtful and _snapshot_data(snapshot).keys != 0:
            state = "its AOF may be old" if files_in(aof) else "no AOF, so it starts empty"
            kept = f"Its snapshot is kept as {keep_copy(snapshot)}."
            on_event(Note(f"Node {conf.parent.name} has appendonly on but {state}. {kept}"))


async def require_spare_files(
    cluster: LocalCluster, address: Address | None, fleet: Fleet, on_event: OnEvent | None = None
) -> None:
    """Prepares the deletion of a node. Its kept copies go to the cluster's directory, and so does its data
    unless that `_is_spare`. A mere check has no `on_event`, and keeps nothing.

    Raises CtlError if it is a crashed replica that is ahead of its primary, or if a copy cannot be made.
    """
    cluster = load(cluster.directory) or cluster
    for node in (n for n in cluster.nodes if cluster.address(n) == address and cluster.has_files(n)):
        if not (node.running or node.is_stopped or final_position(cluster, node)):
            await require_current_files(cluster, [node], fleet)
        if on_event is None:
            continue
        move_kept_copies(cluster, node, on_event)
        for path in await _needed_paths(cluster, node, fleet, on_event):
            is_deleted = path.parent.resolve().is_relative_to(cluster.directory.resolve() / str(node.port))
            on_event(_kept_note(node, keep_copy(path, cluster.directory) if is_deleted else path))


async def _needed_paths(
    cluster: LocalCluster, node: LocalNode, fleet: Fleet, on_event: OnEvent
) -> list[Path]:
    """The node's files that must outlast it. Raises CtlError."""
    info, is_spare = await info_of(cluster, node, fleet), await _is_spare(cluster, node, fleet)
    if is_spare and info:
        return []
    paths = [] if is_spare else [loaded_path(cluster.conf_path(node))[1]]
    if info.get("loading") == "0":
        try:
            await save_data(fleet, cluster.address(node))
        except CtlError as error:  # a broken disk may be the reason for the removal
            on_event(_failure_note(node, error))
        else:
            if names := await readable_settings(fleet, cluster.address(node), "dir", "dbfilename"):
                return [Path(names["dir"], names["dbfilename"])]
    for path in () if final_position(cluster, node) else _unloaded_paths(cluster, node):
        with suppress(OSError):  # an AOF has no position
            if (data := _snapshot_data(path)).history and await _is_on_primary(cluster, node, data, fleet):
                continue
        paths.append(path)
    return [path for path in paths if path.exists()]


def _unloaded_paths(cluster: LocalCluster, node: LocalNode) -> list[Path]:
    """Its other data, unless that is older than what it would load. Its AOF may have been turned on or off
    at run time, or its paths edited. Raises CtlError.
    """
    conf = cluster.conf_path(node)
    try:
        paths = {each for path in data_paths(conf) for each in (path, conf.parent / path.name)}
        paths |= {*conf.parent.glob("*.rdb"), *(each.parent for each in conf.parent.glob("*/*.manifest"))}
        _, loaded = loaded_path(conf)
        loaded_s = max((file.stat().st_mtime for file in files_in(loaded)), default=0)
        return [
            path
            for path in sorted(paths - {*conf.parent.glob("temp*")})
            if path.resolve() != loaded.resolve()
            and any(file.stat().st_mtime >= loaded_s and not _has_no_keys(file) for file in files_in(path))
        ]
    except OSError:  # a broken disk may be the reason for the removal
        return []


def keep_overridden(cluster: LocalCluster, silent: Collection[str], on_event: OnEvent) -> None:
    """Keeps the files of the durable nodes with these IDs, which a forced failover is about to pass over.

    Their start cannot tell that from an election, which loses nothing. A failed copy prolongs no outage.
    """
    for node in (n for n in cluster.nodes if cluster.has_files(n) and cluster.node_id(n) in silent):
        try:
            if _file_data(cluster, node).keys != 0:
                on_event(_kept_note(node, keep_copy(loaded_path(cluster.conf_path(node))[1])))
        except CtlError as error:
            on_event(_failure_note(node, error))


async def _is_spare(cluster: LocalCluster, node: LocalNode, fleet: Fleet) -> bool:
    """Whether the node has no keys, or a running primary is known to have all its writes."""
    info = await info_of(cluster, node, fleet)
    is_drained = info.get("role") == "master" and not cluster.watched  # its keys move out before it leaves
    if is_drained:
        return True
    if info.get("master_link_status") == "up":
        followed = await _primary_name(cluster, node, fleet)
        primary = next((each for each in cluster.servers if _name(cluster, each) == followed), None)
        theirs = await info_of(cluster, primary, fleet) if primary else {}
        must_save = theirs.get("aof_enabled") == "0" and not cluster.watched  # before its last replica leaves
        if must_save or not _cannot_persist(theirs):
            return True
    own = _live_data(info) if info.get("loading") == "0" else _final_file_data(cluster, node)
    if own.keys == 0:
        return own != _NO_FILE  # its file may be merely unreadable
    return await _is_on_primary(cluster, node, own, fleet)


def _cannot_persist(info: dict[str, str]) -> bool:
    """Whether a node with this INFO fails to write the file that it would start from."""
    if info.get("aof_enabled") == "1":
        return has_failing_aof(info)
    return info.get("rdb_last_bgsave_status") == "err"


async def _is_on_primary(cluster: LocalCluster, node: LocalNode, own: _Data, fleet: Fleet) -> bool:
    """Whether a running primary is known to have this data of the node, and can write its own files."""
    followed, proofs = await _primary_name(cluster, node, fleet), list[bool]()

    async def ask(other: LocalNode) -> None:
        theirs = await info_of(cluster, other, fleet)
        if (theirs.get("role"), theirs.get("loading")) != ("master", "0") or _cannot_persist(theirs):
            return
        # An AOF has no position, but all its writes came from a primary that has had that role throughout.
        is_unchanged = _has_run_since(theirs, own.at_s)
        is_origin = followed == _name(cluster, other) and theirs["second_repl_offset"] == "-1"
        proofs.append(_live_data(theirs).contains(own) if own.history else is_origin and is_unchanged)

    await concurrently(partial(ask, other) for other in cluster.servers if other != node)
    return any(proofs)


async def _saved_path(cluster: LocalCluster, node: LocalNode, fleet: Fleet) -> Path:
    """The file or folder with the node's data. A node that answers saves it first. Raises CtlError."""
    if (await info_of(cluster, node, fleet)).get("loading") != "0":
        return loaded_path(cluster.conf_path(node))[1]
    await save_data(fleet, cluster.address(node))
    return data_paths(cluster.conf_path(node))[0]


def move_kept_copies(cluster: LocalCluster, node: LocalNode, on_event: Callable[[Note], None]) -> None:
    """Moves them from a node's directory, which is about to be deleted, to the cluster's. Raises CtlError."""
    for kept in sorted(cluster.node_directory(node).rglob("kept-*")):
        try:
            on_event(Note(f"The copy {kept} is now {shutil.move(kept, cluster.directory)}."))
        except OSError as error:
            raise CtlError(f"cannot move {kept} out of its node's directory: {error}") from error


def _doubt(node: LocalNode) -> str:
    return f"node {node.port} may have writes that the current primary lacks or has not saved"


def _failure_note(node: LocalNode, error: CtlError) -> Note:
    return Note(f"{_doubt(node).capitalize()}, and {error.text}.")


def _kept_note(node: LocalNode, kept: Path) -> Note:
    return Note(
        f"{_doubt(node).capitalize()}. Its data is kept as {kept}; delete that if nothing is missing."
    )


async def require_current_files(
    cluster: LocalCluster, nodes: Sequence[LocalNode], fleet: Fleet, *, unattended: bool = False
) -> dict[LocalNode, LocalNode]:
    """Raises CtlError if one of `nodes` is a primary behind its replica, or a replica ahead of its running
    primary. Returns the other replicas that may lose data, with their primaries.
    """
    starting = {node.port for node in nodes}
    servers = filter(cluster.has_files, cluster.servers)
    named = {_name(cluster, n): n for n in cluster.servers}
    ahead: list[tuple[_Data, LocalNode, LocalNode]] = []
    undecided: dict[LocalNode, LocalNode] = {}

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
        will_run = replica.running or replica.port in starting
        if not await _is_protected(cluster, replica, old, fleet, will_run=will_run):
            if await _has_missed_restart(cluster, replica, primary, fleet):
                undecided[replica] = primary
            return
        own = await _data(cluster, replica, fleet)
        if old.contains(own) or await is_replaced(name, replica, own):
            return
        if await _primary_name(cluster, replica, fleet) != name:  # a failover has ended meanwhile
            return
        is_trusted = old.keys and (old.is_complete or primary.running or primary.process is None)
        is_handover = _is_shoal(cluster, primary) and own.offset - old.offset == HANDOVER_BYTES
        goes_on = (unattended and _is_shoal(cluster, replica)) or _starts_after_crash(cluster, replica)
        if own.is_ahead_of(old) and not (is_trusted or (is_handover and not cluster.watched) or goes_on):
            ahead.append((own, primary, replica))
        elif will_run:
            undecided[replica] = primary

    async def is_replaced(name: str, replica: LocalNode, own: _Data) -> bool:
        """Whether another replica has taken over, which this one has not learned yet."""
        siblings = named if cluster.watched else _replicas_of(cluster, replica, name)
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
    return dict(sorted(undecided.items(), key=lambda pair: pair[0].port))


async def _has_missed_restart(
    cluster: LocalCluster, replica: LocalNode, primary: LocalNode, fleet: Fleet
) -> bool:
    """A durable replica takes over from a primary with old files, but not once that serves again."""
    if replica.running or loaded_path(cluster.conf_path(replica))[0] != "AOF":
        return False
    info, own = await info_of(cluster, primary, fleet), _file_data(cluster, replica)
    is_serving = (info.get("role"), info.get("loading")) == ("master", "0")
    return is_serving and not (_has_run_since(info, own.at_s) or _live_data(info).contains(own))


def _has_run_since(info: dict[str, str], at_s: float) -> bool:
    return time.time() - int(info["uptime_in_seconds"]) + 1 < at_s


def _is_shoal(cluster: LocalCluster, node: LocalNode) -> bool:
    return is_own(cluster.server_of(node)) or node.ran.startswith("shoal")


def _starts_after_crash(cluster: LocalCluster, replica: LocalNode) -> bool:
    """A Shoal cluster starts after a power failure, whichever node's periodic snapshot is the later one."""
    return _is_shoal(cluster, replica) and not (cluster.watched or replica.running or replica.is_stopped)


async def _is_protected(
    cluster: LocalCluster, replica: LocalNode, primary: _Data, fleet: Fleet, *, will_run: bool
) -> bool:
    """Whether ctl guards this replica's data."""
    settings = {name: value.strip("\"'") for name, value in read_directives(cluster.conf_path(replica))}
    if not replica.running and settings.get("save") == "" and settings.get("appendonly") != "yes":
        return False  # its snapshot is left over from a full sync
    if cluster.watched or not _is_shoal(cluster, replica):
        return True
    if replica.running:
        settings |= await readable_settings(fleet, cluster.address(replica), REFUSE_EMPTY, CONFIRMED)
    refuses = primary == _NO_FILE and will_run and settings.get(REFUSE_EMPTY, "").lower() != "no"
    takes_over = refuses or settings.get(CONFIRMED, "0") != "0"
    return not takes_over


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
        f"To give up its keys, delete {loaded_path(cluster.conf_path(replica))[1]} while it is stopped.",
    )


def _name(cluster: LocalCluster, node: LocalNode) -> str:
    return str(node.port) if cluster.watched else cluster.node_id(node)


async def _primary_name(cluster: LocalCluster, node: LocalNode, fleet: Fleet) -> str:
    """The id of the node's primary, or its port outside a cluster; empty if it has none."""
    info = await info_of(cluster, node, fleet)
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


def _replicas_of(cluster: LocalCluster, node: LocalNode, primary_id: str) -> list[str]:
    """Their IDs, according to the node's file."""
    return re.findall(rf"(?m)^(\w+) \S+ \S+ {primary_id} ", _members(cluster, node))


def _members(cluster: LocalCluster, node: LocalNode) -> str:
    with suppress(OSError):
        return cluster.nodes_path(node).read_text(errors="replace")
    return ""


async def _data(cluster: LocalCluster, node: LocalNode, fleet: Fleet) -> _Data:
    info = await info_of(cluster, node, fleet)
    if node.running and not info:
        return _SILENT
    return _live_data(info) if info.get("loading") == "0" else _file_data(cluster, node)


def _live_data(info: dict[str, str]) -> _Data:
    offset = int(info.get("slave_repl_offset") or info["master_repl_offset"])
    return _Data(offset, math.inf, sum(keys_by_database(info).values()), _history(info), is_complete=True)


def _final_file_data(cluster: LocalCluster, node: LocalNode) -> _Data:
    """For a node that has been succeeded: its AOF ends where `stop` last saw it."""
    data = _file_data(cluster, node)
    if math.isinf(data.offset) and (final := final_position(cluster, node)):
        return data._replace(history=((final["master_replid"], int(final["master_repl_offset"])),))
    return data


def _file_data(cluster: LocalCluster, node: LocalNode) -> _Data:
    kind, path = loaded_path(cluster.conf_path(node))
    history = _history(final) if (final := final_position(cluster, node)) else ()
    with suppress(OSError):
        if kind == "snapshot":
            data = _snapshot_data(path)
            history = (*(data.history or history[:1]), *history[1:])
            return data._replace(history=history, is_complete=bool(final))
        if times := [file.stat().st_mtime for file in files_in(path)]:
            keys = 0 if all(map(_has_no_keys, files_in(path))) else None
            return _Data(math.inf, max(times), keys, history, bool(final))
    return _NO_FILE


def _has_no_keys(aof_part: Path) -> bool:
    if aof_part.suffix == ".rdb":
        return snapshot_header(aof_part)[1] == 0
    return aof_part.suffix == ".manifest" or not aof_part.stat().st_size


def _history(info: dict[str, str]) -> tuple[tuple[str, float], ...]:
    """A primary has all writes under its own ID, also those that followed this INFO."""
    end = math.inf if info["role"] == "master" else int(info["master_repl_offset"])
    return (info["master_replid"], end), (info["master_replid2"], int(info["second_repl_offset"]) - 1)


def _snapshot_data(snapshot: Path) -> _Data:
    """Counts only the keys of the first database. Raises OSError."""
    aux, keys = snapshot_header(snapshot)
    offset = int(aux.get(b"repl-offset", 0))
    # `ctime` is in whole seconds, and copying the file does not change it.
    at_s = min(snapshot.stat().st_mtime, float(aux.get(b"ctime", math.inf)) + 1)
    history = ((aux[b"repl-id"].decode(errors="replace"), offset),) if b"repl-id" in aux else ()
    return _Data(offset, at_s, keys, history)
