"""A local cluster: node processes of this machine, their files, and the record of both.

A primary with replicas and sentinels is one too: its record has the name that sentinels give the primary, and
says which of the nodes are sentinels.

    DIR/cluster.json         the record: what was started, how, and as which process
    DIR/7000/node.conf       the node's redis.conf, made by ctl; a sentinel's is sentinel.conf
    DIR/7000/node.log        its log
    DIR/ctl-journal/         journals of changes, see ctl.execute.journal
    DIR/authorities.crt      two authorities, while one takes the place of the other
    DIR/trial/               a program that is tried before an upgrade, see ctl.execute.trial
    DIR/7000/…               whatever the node keeps: nodes.conf, dump.rdb, appendonlydir

The record is written before anything is started and again after each start, so that what runs can be found
(and `ctl cluster destroy` can remove it) even when ctl itself was killed half-way. Its phases: `creating`,
`ready`, and `failed` for a creation that stopped with an error and left its logs.

A copy of the directory has a copy of the record, whose processes, ports and paths are those of the original.
So the record says where it belongs, and what is loaded from a copy has no processes.
"""

from __future__ import annotations

import json
import math
import os
import re
import shlex
import shutil
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

import trio

from ctl.errors import CtlError, UsageError
from ctl.execute.fleet import Credentials, Fleet, concurrently
from ctl.execute.forerunner import OWN_SERVER, begun
from ctl.execute.node_conf import Directive, directory_of, render, shifted
from ctl.execute.processes import Process, is_running, spawn, spawn_forks, terminate
from ctl.execute.tls import TlsOptions
from ctl.snapshot import Address
from node.resp.client import LinkError, ReplyError, TlsFailed

STATE_FILE = "cluster.json"
JOURNALS = "ctl-journal"
AUTHORITIES = "authorities.crt"
TRIAL = "trial"
FORMAT = 1
READY_EVERY_S = 0.02
STOP_TIMEOUT_S = 15.0
ID_LENGTH_MIN = 4
_SEE_LOG = "Fatal error loading the DB"
_TELLER = re.compile(r"(\d+):[A-Z] ")  # who has written a line of a log


@dataclass(frozen=True, slots=True)
class LocalNode:
    """One node. `process` is the one started last, whether it still runs or not, `ran` the name and version
    that its server gave. `server` starts it where the cluster's does not.
    """

    port: int
    process: Process | None = None
    is_sentinel: bool = False
    server: tuple[str, ...] = ()
    ran: str = ""

    @property
    def running(self) -> bool:
        return self.process is not None and is_running(self.process)


@dataclass(frozen=True, slots=True)
class LocalCluster:
    """What cluster.json holds, and the absolute directory it was read from. `watched` is the name of the
    primary for its sentinels, empty for a cluster. `copied_from` is the directory of the original, if this is
    a copy of one that is still there. `sentinel_password` is that of the sentinels, where it is another one.
    """

    directory: Path
    host: str
    server: tuple[str, ...]
    nodes: tuple[LocalNode, ...]
    phase: str
    made_directory: bool
    credentials: Credentials = field(default=Credentials())
    watched: str = ""
    copied_from: Path | None = None
    sentinel_password: str | None = None

    @property
    def sentinel_credentials(self) -> Credentials:
        """What the sentinels are asked with."""
        return replace(self.credentials, password=self.sentinel_password or self.credentials.password)

    @property
    def program(self) -> str:
        """What its verbs begin with, for hints."""
        return "ctl sentinel" if self.watched else "ctl cluster"

    @property
    def kind(self) -> str:
        """What it is, for a sentence."""
        return "a primary with sentinels" if self.watched else "a cluster"

    @property
    def servers(self) -> tuple[LocalNode, ...]:
        """Its nodes without the sentinels."""
        return tuple(node for node in self.nodes if not node.is_sentinel)

    @property
    def sentinels(self) -> tuple[LocalNode, ...]:
        return tuple(node for node in self.nodes if node.is_sentinel)

    def address(self, node: LocalNode) -> Address:
        return Address(self.host, node.port)

    def node_directory(self, node: LocalNode) -> Path:
        return self.directory / str(node.port)

    def conf_path(self, node: LocalNode) -> Path:
        return self.node_directory(node) / ("sentinel.conf" if node.is_sentinel else "node.conf")

    def log_path(self, node: LocalNode) -> Path:
        return self.node_directory(node) / "node.log"

    def arguments(self, node: LocalNode) -> list[str]:
        """What its program is given."""
        return [str(self.conf_path(node)), *(["--sentinel"] if node.is_sentinel else [])]

    @property
    def addresses(self) -> list[Address]:
        return [self.address(node) for node in self.nodes]

    @property
    def running(self) -> list[LocalNode]:
        return [node for node in self.nodes if node.running]

    def server_of(self, node: LocalNode) -> tuple[str, ...]:
        """The command that starts it. Shoal's own nodes run in the environment that ctl runs in now: the one
        that made them may be gone.
        """
        server = node.server or self.server
        return OWN_SERVER if is_own(server) else server

    def with_process(self, port: int, process: Process) -> LocalCluster:
        nodes = tuple(replace(node, process=process) if node.port == port else node for node in self.nodes)
        return replace(self, nodes=nodes)

    def with_server(self, port: int, server: tuple[str, ...]) -> LocalCluster:
        """The node at `port` is started by `server` from now on, and so are new ones once all are."""
        servers = {node.port: node.server or self.server for node in self.nodes} | {port: server}
        common = server if set(servers.values()) == {server} else self.server
        nodes = tuple(
            replace(node, server=() if servers[node.port] == common else servers[node.port])
            for node in self.nodes
        )
        return replace(self, server=common, nodes=nodes)

    def seen(self, servers: Mapping[Address, str]) -> LocalCluster:
        """With what nodes said that they run, by address."""
        nodes = tuple(replace(node, ran=servers.get(self.address(node), node.ran)) for node in self.nodes)
        return replace(self, nodes=nodes)

    def select(self, names: Sequence[str]) -> list[LocalNode]:
        """The nodes of these ports, addresses or ids (or their beginnings), or all. Raises UsageError for one
        not known.
        """
        return [self._one(name) for name in names] if names else list(self.nodes)

    def _one(self, name: str) -> LocalNode:
        for node in self.nodes:
            if self.address(node).is_called(name):
                return node
        by_id = [node for node in self.nodes if self._node_id(node).startswith(name)]
        if len(name) < ID_LENGTH_MIN or len(by_id) != 1:
            ports = ", ".join(str(node.port) for node in self.nodes)
            raise UsageError(f"no node {name} in {self.directory}", f"Its nodes are {ports}.")
        return by_id[0]

    def _node_id(self, node: LocalNode) -> str:
        """From its nodes.conf, since it may not run; empty where there is none."""
        try:
            lines = (self.node_directory(node) / "nodes.conf").read_text(errors="replace").splitlines()
        except OSError:
            return ""
        return next((line.partition(" ")[0] for line in lines if "myself" in line), "")


def is_own(server: Sequence[str]) -> bool:
    """Whether it starts Shoal's own nodes, in whichever environment."""
    return tuple(server[1:]) == OWN_SERVER[1:]


def server_command(text: str | None) -> tuple[str, ...]:
    """The command that starts a node: ours, or `text` with its program found. Raises UsageError."""
    if text in (None, "shoal"):
        return OWN_SERVER
    try:
        words = shlex.split(text)
    except ValueError:
        raise UsageError(f"--server {text}: a quote is not closed") from None
    program = shutil.which(words[0]) if words else None
    if program is None:
        raise UsageError(
            f"--server {text!r}: no such program", "Give the name or path of a server's executable."
        )
    return (os.path.abspath(program), *words[1:])


def load(directory: Path) -> LocalCluster | None:
    """The cluster recorded in `directory`; None when there is none. Raises CtlError for a record not
    readable.
    """
    directory = directory.absolute()
    path = directory / STATE_FILE
    try:
        record = json.loads(path.read_text())
        if record["format"] != FORMAT:
            raise CtlError(
                f"{path} has format {record['format']}, this ctl knows {FORMAT}", "Use a newer ctl."
            )
        copied_from = _original(directory, record)
        return LocalCluster(
            directory=directory,
            host=record["host"],
            server=tuple(record["server"]),
            nodes=tuple(
                LocalNode(
                    node["port"],
                    Process(**node["process"]) if node["process"] and not copied_from else None,
                    node.get("sentinel", False),
                    tuple(node.get("server", ())),
                    node.get("ran", ""),
                )
                for node in record["nodes"]
            ),
            phase=record["phase"],
            made_directory=record["made_directory"],
            credentials=_credentials(record["credentials"]),
            watched=record.get("watched", ""),
            copied_from=copied_from,
            sentinel_password=record.get("sentinel_password"),
        )
    except FileNotFoundError:
        return None
    except OSError as error:
        raise _cannot("read", str(path), error) from error
    except (ValueError, KeyError, TypeError) as error:
        raise CtlError(
            f"{path} is damaged ({error})", "Stop its nodes by hand, then remove the directory."
        ) from error


def _cannot(what: str, path: str, error: OSError) -> CtlError:
    return CtlError(f"cannot {what} {path}: {error.strerror}", "--dir names another directory.")


def _original(directory: Path, record: dict[str, Any]) -> Path | None:
    """Where the record belongs, if that is another directory which has one, too."""
    home = Path(record.get("directory") or _directory_in_conf(directory, record) or directory)
    if home == directory or not (home / STATE_FILE).exists() or home.samefile(directory):
        return None
    return home


def _directory_in_conf(directory: Path, record: dict[str, Any]) -> Path | None:
    """For a record from before it said so: the nodes' configuration does."""
    for node in record["nodes"]:
        with suppress(OSError):
            if home := directory_of((directory / str(node["port"]) / "node.conf").read_text()):
                return home.parent
    return None


def _credentials(record: dict[str, Any]) -> Credentials:
    tls = record.get("tls")
    return Credentials(record["user"], record["password"], TlsOptions(**tls) if tls else None)


def save(cluster: LocalCluster) -> None:
    """Writes the record whole or not at all, for its owner only: it may hold a password. Raises CtlError."""
    record = {
        "format": FORMAT,
        "phase": cluster.phase,
        "directory": str(cluster.directory),
        "host": cluster.host,
        "server": cluster.server,
        "made_directory": cluster.made_directory,
        "credentials": asdict(cluster.credentials),
        **({"watched": cluster.watched} if cluster.watched else {}),
        **({"sentinel_password": cluster.sentinel_password} if cluster.sentinel_password else {}),
        "nodes": [
            {
                "port": node.port,
                "process": asdict(node.process) if node.process else None,
                **({"sentinel": True} if node.is_sentinel else {}),
                **({"server": node.server} if node.server else {}),
                **({"ran": node.ran} if node.ran else {}),
            }
            for node in cluster.nodes
        ],
    }
    path = cluster.directory / STATE_FILE
    temporary = path.with_suffix(".tmp")
    try:
        with open(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as file:
            file.write(json.dumps(record, indent=1) + "\n")
            file.flush()
            os.fsync(file.fileno())
        temporary.rename(path)
    except OSError as error:
        raise _cannot("write", str(path), error) from error


def prepare(
    directory: Path,
    host: str,
    ports: Iterable[int],
    server: Sequence[str],
    directives: Sequence[Directive],
    credentials: Credentials,
) -> LocalCluster:
    """Makes the directories, each node's node.conf, and the record; starts nothing. Raises CtlError."""
    directory = directory.absolute()
    nodes = tuple(LocalNode(port) for port in ports)
    made_directory = not directory.exists()
    cluster = LocalCluster(directory, host, tuple(server), nodes, "creating", made_directory, credentials)

    def text_of(node: LocalNode) -> str:
        own = shifted(directives, node.port - nodes[0].port)
        return render(host, node.port, cluster.node_directory(node), own, credentials.tls)

    lay_out(cluster, text_of)
    return cluster


def lay_out(cluster: LocalCluster, text_of: Callable[[LocalNode], str]) -> None:
    """The files of a new cluster; `text_of` makes those of the nodes.

    Raises CtlError when a directory of a node is there already or cannot be made.
    """
    for node in cluster.nodes:
        if cluster.node_directory(node).exists():
            raise CtlError(
                f"{cluster.node_directory(node)} is there already and is not of a cluster that ctl knows",
                "Give another --dir, or move it away.",
            )
    try:
        cluster.directory.mkdir(parents=True, exist_ok=True)
        save(cluster)
    except OSError as error:
        raise _cannot("make", error.filename, error) from error
    for node in cluster.nodes:
        write_conf(cluster, node, text_of(node))


def write_conf(cluster: LocalCluster, node: LocalNode, text: str) -> None:
    """With the node's directory. For its owner only: it may hold a password. Raises CtlError."""
    try:
        cluster.node_directory(node).mkdir(mode=0o750, exist_ok=True)
        flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC
        with open(os.open(cluster.conf_path(node), flags, 0o600), "w") as file:
            file.write(text)
    except OSError as error:
        raise _cannot("make", error.filename, error) from error


def refuse_copy(cluster: LocalCluster) -> None:
    """Raises CtlError: what is to be done with a copy would be done with the original's nodes and files."""
    if cluster.copied_from is None:
        return
    where = f"--dir {shlex.quote(str(cluster.directory))}"
    adopt = "" if cluster.watched else f"`ctl cluster adopt-copy {where}` makes a cluster of its own of it. "
    raise CtlError(
        f"{cluster.directory} is a copy of {cluster.copied_from}, with the IDs and ports of its nodes",
        f"{adopt}`{cluster.program} destroy {where}` removes only the copy.",
    )


def launch(cluster: LocalCluster, nodes: Sequence[LocalNode], server: tuple[str, ...] = ()) -> LocalCluster:
    """Starts `nodes`, all at once, and records them: by `server`, or by what is recorded. Raises CtlError."""
    refuse_copy(cluster)
    chosen = {node.port: server or cluster.server_of(node) for node in nodes}
    for node in nodes:
        if chosen[node.port] != (node.server or cluster.server):
            cluster = cluster.with_server(node.port, chosen[node.port])
    own = [node for node in nodes if chosen[node.port] == OWN_SERVER]
    program = OWN_SERVER[0]
    try:
        if len(own) > 1:
            cluster = _launch_together(cluster, own)
            nodes = [node for node in nodes if node not in own]
        for node in nodes:
            program = chosen[node.port][0]
            command = [*chosen[node.port], *cluster.arguments(node)]
            cluster = cluster.with_process(node.port, spawn(command, cluster.log_path(node)))
            save(cluster)
    except OSError as error:
        raise CtlError(f"cannot start {program}: {error.strerror}") from error
    return cluster


def _launch_together(cluster: LocalCluster, nodes: Sequence[LocalNode]) -> LocalCluster:
    """Python and the modules are loaded once for all: that is most of what a node's start costs."""
    with spawn_forks(begun(), list(map(cluster.arguments, nodes)), cluster.log_path(nodes[0])) as processes:
        for node, process in zip(nodes, processes, strict=True):
            cluster = cluster.with_process(node.port, process)
        save(cluster)
    return cluster


async def wait_ready(
    cluster: LocalCluster, nodes: Iterable[LocalNode], fleet: Fleet, *, timeout_s: float = math.inf
) -> None:
    """Returns when every node answers and has loaded its data, which does not count for the time-out.

    Raises CtlError, with its last log line, for one that ended.
    """
    await concurrently(partial(_wait_ready, cluster, node, fleet, timeout_s) for node in nodes)


async def _wait_ready(cluster: LocalCluster, node: LocalNode, fleet: Fleet, timeout_s: float) -> None:
    deadline_s = trio.current_time() + timeout_s
    while trio.current_time() <= deadline_s:
        # First, so that a stranger's answer on the same port is not taken for that of a node that could not
        # bind.
        if not node.running:
            pid = node.process.pid if node.process else 0
            raise CtlError(
                f"node {node.port} ended at once: {last_words(cluster.log_path(node), pid)}",
                f"Its log is {cluster.log_path(node)}.",
            )
        try:
            await fleet.call(cluster.address(node), "PING")
            return
        except TlsFailed as error:
            raise CtlError(
                f"node {node.port} runs, but {error.reason}",
                "Do --cacert and --cert match its certificate?",
            ) from None
        except LinkError:
            pass
        except ReplyError as error:
            if error.code != "LOADING":
                return
            deadline_s = trio.current_time() + timeout_s
        await trio.sleep(READY_EVERY_S)
    raise CtlError(f"node {node.port} does not answer {timeout_s:g} s after its start")


async def stop(
    nodes: Sequence[LocalNode], *, timeout_s: float = STOP_TIMEOUT_S, kill: bool = False
) -> list[int]:
    """SIGTERM, then SIGKILL with `kill`; returns the process ids of those still running after all.

    Sentinels go first: they would put a replica in the place of a primary that ends before them.
    """
    left: list[Process] = []
    for is_sentinel in (True, False):
        ending = [node.process for node in nodes if node.process and node.is_sentinel is is_sentinel]
        left += await terminate(ending, timeout_s=timeout_s, kill=kill)
    return [process.pid for process in left]


async def sweep(cluster: LocalCluster) -> None:
    """Ends and removes what is left of a trial."""
    directory = cluster.directory / TRIAL
    if (left := load(directory)) is not None:
        await stop(left.nodes, timeout_s=0, kill=True)
    shutil.rmtree(directory, ignore_errors=True)


def remove(cluster: LocalCluster) -> None:
    """Removes what `prepare` made, with what the nodes have put into their directories. Raises CtlError."""
    try:
        for node in cluster.nodes:
            home = cluster.node_directory(node)
            if home.is_dir() and not home.is_symlink():
                shutil.rmtree(home)
        shutil.rmtree(cluster.directory / JOURNALS, ignore_errors=True)
        (cluster.directory / AUTHORITIES).unlink(missing_ok=True)
        (cluster.directory / STATE_FILE).unlink(missing_ok=True)
        (cluster.directory / STATE_FILE).with_suffix(".tmp").unlink(missing_ok=True)
        if cluster.made_directory:
            # Not empty: something that is not ours was put there, and stays.
            with suppress(OSError):
                cluster.directory.rmdir()
    except OSError as error:
        raise CtlError(f"cannot remove {error.filename}: {error.strerror}") from error


def last_words(log: Path, pid: int) -> str:
    """What a process that has ended said last in its log, without the time stamp."""
    try:
        lines = [line.strip() for line in log.read_text(errors="replace").splitlines() if line.strip()]
    except OSError:
        lines = []
    if not lines:
        return "its log is empty"
    if (teller := _TELLER.match(lines[-1])) and int(teller[1]) < pid:
        return (
            "it has logged nothing"  # the line is from a start before; a child of `pid` has a greater number
        )
    if lines[-1].startswith("[") or _SEE_LOG in lines[-1]:
        # A file that cannot be read: a report of what was read follows the reason, or a line that names none.
        reasons = [line for line in lines if " # " in line and _SEE_LOG not in line]
        return reasons[-1].partition(" # ")[2] if reasons else lines[-1]
    # A fatal error in the configuration names the directive on the line before.
    if len(lines) > 1 and lines[-2].startswith(">>>"):
        return f"{lines[-2].removeprefix('>>>').strip()}: {lines[-1]}"
    # Log lines carry the message after a mark of their level.
    return next(
        (lines[-1].partition(mark)[2] for mark in (" # ", " * ", " - ") if mark in lines[-1]), lines[-1]
    )
