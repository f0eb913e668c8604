"""A local cluster: node processes on this machine, their files, and the record of both.

A primary with replicas and sentinels is handled the same way: its record holds the name that the sentinels
use for the primary, and marks which nodes are sentinels.

    DIR/cluster.json         the record: what was started, how, and as which process
    DIR/7000/node.conf       the node's redis.conf, made by ctl; a sentinel's is sentinel.conf
    DIR/7000/node.log        its log
    DIR/7000/.*.baseline     see ctl.local.execute.baseline
    DIR/7000/.stopped        see ctl.local.execute.stop_record
    DIR/ctl-journal/         journals of changes, see ctl.changes.execute.journal.journal
    DIR/authorities.crt      both certificate authorities, while one replaces the other
    DIR/trial/               a program that is tried before an upgrade, see ctl.restarts.execute.upgrade_trial
    DIR/7000/…               whatever the node keeps: nodes.conf(.settings), dump.rdb, appendonlydir

The record is written before anything is started and again after each start, so running processes can be found
(and removed by `ctl cluster destroy`) even if ctl was killed half-way. Its phases are `creating`, `ready`,
and `failed` for a creation that stopped with an error and left its logs.

A copy of the directory contains a record that still names the original's processes, ports and paths. So the
record stores its own directory, and a cluster loaded from a copy has no processes.
"""

import fcntl
import json
import math
import os
import re
import shlex
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from ctl.core.execute.connect.fleet import Credentials, Fleet, concurrently
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.connect.tls import TlsOptions
from ctl.core.plan.engines import INSTALLED, check_releases
from ctl.errors import CtlError, UsageError
from ctl.local.execute.baseline import record_start
from ctl.local.execute.fitting import fit_files
from ctl.local.execute.includes import record_included
from ctl.local.execute.node_conf import ZONE, Directive, directory_of, render, shifted
from ctl.local.execute.node_files import NODES_CONF, nodes_file, read_directives, remove_tree
from ctl.local.execute.prefork import OWN_SERVER, begun
from ctl.local.execute.processes import Process, is_running, spawn, spawn_forks, terminate
from ctl.local.plan.log_lines import parse_line
from ctl.node_names import Identity, matching
from ctl.snapshot import FEW_NODES, Address, Expected, parse_info
from ctl.text import listed
from node.base.files import PRIVATE, exists, replace_file
from node.resp.client import LinkError, ReplyError, TlsFailed

STATE_FILE = "cluster.json"
JOURNALS = "ctl-journal"
AUTHORITIES = "authorities.crt"
TRIAL = "trial"
FORMAT = 1
READY_EVERY_S = 0.02
READY_POLLS_PER_S = 300
STOP_TIMEOUT_S = 15.0
_SEE_LOG = "Fatal error loading the DB"

fork_own: Callable[[Sequence[str], Path], Process] | None = None
"""Set by a program that has its own fork server. It starts a Shoal node, given its arguments and its log."""


@dataclass(frozen=True, slots=True)
class LocalNode:
    """One node. `process` is its latest process, running or not. `ran` is the name and version that its
    server reported. `server` is its start command, if that differs from the cluster's. `is_stopped` lasts
    from an operator's `stop` or `destroy` to its next start, and tells an autopilot that it has not crashed.
    """

    port: int
    process: Process | None = None
    is_sentinel: bool = False
    server: tuple[str, ...] = ()
    ran: str = ""
    is_stopped: bool = False

    @property
    def running(self) -> bool:
        return self.process is not None and is_running(self.process)


@dataclass(frozen=True, slots=True)
class LocalCluster:
    """The contents of cluster.json, and the absolute directory it was read from. `watched` is the sentinels'
    name for the primary, empty for a cluster. `copied_from` is the original's directory, if this is a copy
    and the original still exists. `sentinel_password` is set if the sentinels' password is not the nodes'.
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
        """The credentials for the sentinels."""
        return replace(self.credentials, password=self.sentinel_password or self.credentials.password)

    @property
    def program(self) -> str:
        """The command that precedes its verbs, for hints."""
        return "ctl sentinel" if self.watched else "ctl cluster"

    @property
    def kind(self) -> str:
        """The kind of deployment, as a phrase for messages."""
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

    def nodes_path(self, node: LocalNode) -> Path:
        """The node's cluster-config-file. The directives of a copied or moved node name its former place."""
        home = self.node_directory(node)
        with suppress(CtlError, OSError):
            path = nodes_file(home, read_directives(self.conf_path(node)))
            if not self.copied_from and exists(path):
                return path
        return home / NODES_CONF

    def has_files(self, node: LocalNode) -> bool:
        """Whether the node can be started: its directory may have been removed."""
        return exists(self.conf_path(node))

    def log_path(self, node: LocalNode) -> Path:
        return self.node_directory(node) / "node.log"

    def arguments(self, node: LocalNode) -> list[str]:
        """The command line arguments for the node's program."""
        return [str(self.conf_path(node)), *(["--sentinel"] if node.is_sentinel else [])]

    @property
    def addresses(self) -> list[Address]:
        return [self.address(node) for node in self.nodes]

    @property
    def running(self) -> list[LocalNode]:
        return [node for node in self.nodes if node.running]

    def seeds(self, nodes: Iterable[LocalNode]) -> tuple[Address, ...]:
        """Where to look for `nodes`. Another cluster may have taken the ports of those that are stopped."""
        return tuple(self.address(node).expecting(self._expected(node)) for node in nodes)

    def _expected(self, node: LocalNode) -> Expected | None:
        if node.running:
            return None
        own_id = self.own_id(node)
        return Expected("sentinel" if node.is_sentinel else "node", own_id) if own_id else None

    def own_id(self, node: LocalNode) -> str:
        """The ID in the files of a cluster's node or a sentinel; empty if there is none."""
        if not node.is_sentinel:
            return self.node_id(node)
        with suppress(OSError):
            if found := re.search(rb'(?m)^sentinel myid "?(\w+)', self.conf_path(node).read_bytes()):
                return found[1].decode()
        return ""

    def server_of(self, node: LocalNode) -> tuple[str, ...]:
        """The command that starts the node. Shoal's own nodes run in ctl's current Python environment, since
        the one that created them may be gone.
        """
        server = node.server or self.server
        return OWN_SERVER if is_own(server) else server

    def with_node(self, node: LocalNode) -> LocalCluster:
        return replace(self, nodes=(*self.without_node(node.port).nodes, node))

    def without_node(self, port: int) -> LocalCluster:
        return replace(self, nodes=tuple(node for node in self.nodes if node.port != port))

    def with_process(self, port: int, process: Process) -> LocalCluster:
        nodes = tuple(
            replace(node, process=process, is_stopped=False) if node.port == port else node
            for node in self.nodes
        )
        return replace(self, nodes=nodes)

    def with_server(self, port: int, server: tuple[str, ...]) -> LocalCluster:
        """Makes `server` the start command of the node at `port`. Once all nodes use it, new ones do too."""
        servers = {node.port: node.server or self.server for node in self.nodes} | {port: server}
        common = server if set(servers.values()) == {server} else self.server
        nodes = tuple(
            replace(node, server=() if servers[node.port] == common else servers[node.port])
            for node in self.nodes
        )
        return replace(self, server=common, nodes=nodes)

    def seen(self, servers: Mapping[Address, str]) -> LocalCluster:
        """A copy that records the server that each node reported; `servers` is by address."""
        nodes = tuple(replace(node, ran=servers.get(self.address(node), node.ran)) for node in self.nodes)
        return replace(self, nodes=nodes)

    def select(self, names: Sequence[str]) -> list[LocalNode]:
        """The nodes with these ports, addresses, ids or id prefixes; all if `names` is empty. Raises
        UsageError for an unknown name.
        """
        if not names:
            return list(self.nodes)
        identities = {node: self._identity(node) for node in self.nodes}
        return [self._one(name, matching(name, self.nodes, identities.__getitem__)) for name in names]

    def _one(self, name: str, found: Sequence[LocalNode]) -> LocalNode:
        if len(found) > 1:
            ports = listed(str(node.port) for node in found)
            raise UsageError(f"{name} is ambiguous: it matches {ports}", "Give the node's port.")
        if not found:
            ports = listed((str(node.port) for node in self.nodes), limit=FEW_NODES)
            raise UsageError(f"no node {name} in {self.directory}", f"Its nodes are {ports}.")
        return found[0]

    def node_id(self, node: LocalNode) -> str:
        """The node's id, read from its nodes.conf since it may be stopped; empty if there is none."""
        return self._identity(node).node_id

    def _identity(self, node: LocalNode) -> Identity:
        try:
            lines = self.nodes_path(node).read_text(errors="replace").splitlines()
        except OSError:
            lines = []
        node_id, _, rest = next((line for line in lines if "myself" in line), "").partition(" ")
        hostname = rest.partition(" ")[0].partition(",")[2].partition(",")[0]  # ip:port@bus,hostname,…
        return Identity([self.address(node)], node_id, hostname)


def is_own(server: Sequence[str]) -> bool:
    """Whether the command starts Shoal's own server, in any Python environment."""
    return tuple(server[1:]) == OWN_SERVER[1:]


def server_command(text: str | None) -> tuple[str, ...]:
    """The command that starts a node: Shoal's, or `text` with its program's full path. Raises UsageError."""
    if text in (None, "shoal"):
        return OWN_SERVER
    try:
        argv = shlex.split(text)
    except ValueError:
        raise UsageError(f"--server {text}: unbalanced quotes") from None
    program = shutil.which(argv[0]) if argv else None
    if program is None:
        raise UsageError(
            f"--server {text!r}: no such program", "Give the name or path of a server's executable."
        )
    return (os.path.abspath(program), *argv[1:])


def load(directory: Path) -> LocalCluster | None:
    """The cluster recorded in `directory`, or None. Raises CtlError if the record is unreadable."""
    directory = directory.absolute()
    path = directory / STATE_FILE
    try:
        record = json.loads(path.read_text())
        if record["format"] != FORMAT:
            raise CtlError(
                f"{path} has format {record['format']}, but this ctl reads format {FORMAT}",
                "Use a newer ctl.",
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
                    node.get("stopped", False),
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
    """Another directory with a record, if this one's record or nodes name it."""
    for home in map(Path, filter(None, (record.get("directory"), _directory_in_conf(directory, record)))):
        if home != directory and exists(home / STATE_FILE) and not home.samefile(directory):
            return home
    return None


def _directory_in_conf(directory: Path, record: dict[str, Any]) -> Path | None:
    """The cluster's directory according to a node.conf. The record may name none, or the new one."""
    for node in record["nodes"]:
        with suppress(OSError):
            text = (directory / str(node["port"]) / "node.conf").read_text(errors="surrogateescape")
            if home := directory_of(text):
                return home.parent
    return None


def _credentials(record: dict[str, Any]) -> Credentials:
    tls = record.get("tls")
    return Credentials(record["user"], record["password"], TlsOptions(**tls) if tls else None)


def update(cluster: LocalCluster, change: Callable[[LocalCluster], LocalCluster]) -> LocalCluster:
    """Applies `change` to the current record, since another ctl may have started nodes or rotated the
    password. Returns `cluster` with the nodes as they are recorded now. Raises CtlError.
    """
    with _recorded(cluster) as now:
        save(changed := change(now))
    return replace(cluster, server=changed.server, nodes=changed.nodes)


def mark_stopped(cluster: LocalCluster, names: Sequence[str] = (), *, stopped: bool = True) -> LocalCluster:
    """Sets `is_stopped` for the named nodes, or all. Returns the nodes as they are recorded now."""

    def mark(now: LocalCluster) -> LocalCluster:
        named = now.select(names)
        return replace(
            now, nodes=tuple(replace(n, is_stopped=stopped) if n in named else n for n in now.nodes)
        )

    if cluster.copied_from or cluster.watched:
        return cluster
    try:
        return update(cluster, mark)
    except CtlError:  # a full disk must not keep the nodes from being stopped
        return cluster


def save_credentials(cluster: LocalCluster) -> None:
    """Records only the credentials: another ctl may be starting nodes."""
    with _recorded(cluster) as now:
        save(replace(now, credentials=cluster.credentials, sentinel_password=cluster.sentinel_password))


@contextmanager
def _recorded(cluster: LocalCluster) -> Iterator[LocalCluster]:
    """The record as it is now, under a lock. Raises CtlError."""
    path = cluster.directory / STATE_FILE
    if not exists(path):
        yield cluster
        return
    try:
        while True:
            with path.open("r+") as file:
                fcntl.flock(file, fcntl.LOCK_EX)
                if os.path.samestat(os.fstat(file.fileno()), path.stat()):  # else it was replaced meanwhile
                    yield load(cluster.directory) or cluster
                    return
    except OSError as error:
        raise _cannot("write", str(path), error) from error


def save(cluster: LocalCluster) -> None:
    """Writes the record atomically and for its owner only, since it may hold a password. Raises CtlError."""
    record = {
        "format": FORMAT,
        "phase": cluster.phase,
        "directory": str(cluster.directory),
        "host": cluster.host,
        "server": cluster.server,
        "made_directory": cluster.made_directory,
        "credentials": {
            name: each for name, each in asdict(cluster.credentials).items() if name != "fallbacks"
        },
        **({"watched": cluster.watched} if cluster.watched else {}),
        **({"sentinel_password": cluster.sentinel_password} if cluster.sentinel_password else {}),
        "nodes": [
            {
                "port": node.port,
                "process": asdict(node.process) if node.process else None,
                **({"sentinel": True} if node.is_sentinel else {}),
                **({"server": node.server} if node.server else {}),
                **({"ran": node.ran} if node.ran else {}),
                **({"stopped": True} if node.is_stopped else {}),
            }
            for node in cluster.nodes
        ],
    }
    path = cluster.directory / STATE_FILE
    try:
        replace_file(path, (json.dumps(record, indent=1) + "\n").encode(), mode=PRIVATE)
    except OSError as error:
        raise _cannot("write", str(path), error) from error


def prepare(
    directory: Path,
    host: str,
    ports: Iterable[int],
    server: Sequence[str],
    directives: Sequence[Directive],
    credentials: Credentials,
    zones: Sequence[str] = (),
) -> LocalCluster:
    """Makes the directories, each node's node.conf, and the record; starts nothing. Raises CtlError.

    The nodes get the availability zones in `zones` in turn.
    """
    directory = directory.absolute()
    nodes = tuple(LocalNode(port) for port in ports)
    made_directory = not exists(directory)
    cluster = LocalCluster(directory, host, tuple(server), nodes, "creating", made_directory, credentials)

    def text_of(node: LocalNode) -> str:
        own = shifted(directives, node.port - nodes[0].port)
        if zones:
            own = [*own, (ZONE, zones[nodes.index(node) % len(zones)])]
        return render(host, node.port, cluster.node_directory(node), own, credentials.tls)

    lay_out(cluster, text_of)
    return cluster


def lay_out(cluster: LocalCluster, text_of: Callable[[LocalNode], str]) -> None:
    """Creates the files of a new cluster; `text_of` returns each node's configuration.

    Raises CtlError if a node's directory already exists or cannot be created.
    """
    for node in cluster.nodes:
        if exists(cluster.node_directory(node)):
            raise CtlError(
                f"{cluster.node_directory(node)} already exists and belongs to no cluster that ctl knows",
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
    """Creates the node's directory and configuration file. The file is for its owner only, since it may hold
    a password. Raises CtlError.
    """
    try:
        cluster.node_directory(node).mkdir(mode=0o750, exist_ok=True)
        replace_file(cluster.conf_path(node), os.fsencode(text), mode=PRIVATE)
    except OSError as error:
        raise _cannot("make", str(cluster.conf_path(node)), error) from error


def require_original(cluster: LocalCluster) -> None:
    """Raises CtlError for a copy: acting on it would affect the original's nodes and files."""
    if cluster.copied_from is None:
        return
    where = f"--dir {shlex.quote(str(cluster.directory))}"
    adopt = "" if cluster.watched else f"`ctl cluster adopt-copy {where}` turns it into a separate cluster. "
    raise CtlError(
        f"{cluster.directory} is a copy of {cluster.copied_from}, with the IDs and ports of its nodes",
        f"{adopt}`{cluster.program} destroy {where}` removes only the copy.",
    )


def require_current(cluster: LocalCluster) -> None:
    """Raises CtlError if nodes run that are too old for one of the installed version to join them."""
    if not cluster.watched:
        check_releases([INSTALLED, *(node.ran for node in cluster.running)])


def launch(cluster: LocalCluster, nodes: Sequence[LocalNode], server: tuple[str, ...] = ()) -> LocalCluster:
    """Starts all `nodes` with `server` or their recorded command, and records them. Raises CtlError."""
    require_original(cluster)
    programs = {cluster.conf_path(node): server or cluster.server_of(node) for node in nodes}
    if OWN_SERVER in programs.values():
        require_current(cluster)
    for program in set(programs.values()):
        fit_files((conf for conf in programs if programs[conf] == program), program)
    for node in nodes:
        if not node.is_sentinel:
            record_start(cluster.conf_path(node))
            record_included(cluster.conf_path(node))
    own = [node for node in nodes if (server or cluster.server_of(node)) == OWN_SERVER]
    if len(own) > 1 and fork_own is None:
        cluster = _launch_forked(cluster, own)
        nodes = [node for node in nodes if node not in own]
    for node in nodes:
        with ExitStack() as held:
            cluster = update(cluster, partial(_launch_one, held, node, server or cluster.server_of(node)))
    return cluster


def _launch_one(
    held: ExitStack, node: LocalNode, server: tuple[str, ...], cluster: LocalCluster
) -> LocalCluster:
    """Spawns the node's process, which waits until `held` is closed.

    Runs under the record's lock, so that two callers cannot both start the node.
    """
    recorded = next((each for each in cluster.nodes if each.port == node.port), None)
    if recorded is None:
        raise CtlError(f"node {node.port} has been removed from {cluster.directory}")
    _require_wanted([node], cluster)
    if recorded.process != node.process and recorded.running:
        if cluster.server_of(recorded) != server:
            raise CtlError(f"node {node.port} has been started with another program meanwhile")
        return cluster
    arguments, log = cluster.arguments(node), cluster.log_path(node)
    try:
        if fork_own and server == OWN_SERVER:
            process = fork_own(arguments, log)
        else:
            process = held.enter_context(spawn([*server, *arguments], log))
    except OSError as error:
        raise CtlError(f"cannot start {server[0]}: {error.strerror}") from error
    return _with_started([node], [process], server, cluster)


def _require_wanted(nodes: Sequence[LocalNode], recorded: LocalCluster) -> None:
    """Raises CtlError if an operator has stopped one of the nodes since they were read from the record."""
    stopped = {node.port for node in recorded.nodes if node.is_stopped}
    for node in nodes:
        if node.port in stopped and not node.is_stopped:
            raise CtlError(f"node {node.port} has been stopped meanwhile")


def _launch_forked(cluster: LocalCluster, nodes: Sequence[LocalNode]) -> LocalCluster:
    """Forks the nodes from one process, since loading Python and the modules is most of a start's cost."""
    arguments = list(map(cluster.arguments, nodes))
    try:
        with spawn_forks(begun(), arguments, cluster.log_path(nodes[0])) as processes:
            return update(cluster, partial(_with_started, nodes, processes, OWN_SERVER))
    except OSError as error:
        raise CtlError(f"cannot start {OWN_SERVER[0]}: {error.strerror}") from error


def _with_started(
    nodes: Sequence[LocalNode], processes: Sequence[Process], server: tuple[str, ...], cluster: LocalCluster
) -> LocalCluster:
    _require_wanted(nodes, cluster)
    for node, process in zip(nodes, processes, strict=True):
        if server != (node.server or cluster.server):
            cluster = cluster.with_server(node.port, server)
        cluster = cluster.with_process(node.port, process)
        if server == OWN_SERVER and not cluster.watched:
            cluster = cluster.seen({cluster.address(node): INSTALLED})
    return cluster


async def wait_ready(
    cluster: LocalCluster, nodes: Sequence[LocalNode], fleet: Fleet, *, timeout_s: float = math.inf
) -> None:
    """Returns once every node answers and has loaded its data. Loading does not count towards the timeout.

    Raises CtlError, with the node's last log line, if a node has exited.
    """
    pause_s = max(READY_EVERY_S, len(nodes) / READY_POLLS_PER_S)
    await concurrently(partial(_wait_ready, cluster, node, fleet, timeout_s, pause_s) for node in nodes)


async def _wait_ready(
    cluster: LocalCluster, node: LocalNode, fleet: Fleet, timeout_s: float, pause_s: float
) -> None:
    polling = Polling(timeout_s, every_s=pause_s)
    while True:
        # Checked first: if the node could not bind its port, another process may be answering there.
        if not node.running:
            pid = node.process.pid if node.process else 0
            raise CtlError(
                f"node {node.port} exited at start-up: {last_log_message(cluster.log_path(node), pid)}",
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
            polling = Polling(timeout_s, every_s=pause_s)
        if not await polling.pause():
            raise CtlError(f"node {node.port} does not answer {timeout_s:g} s after its start")


async def stop(
    nodes: Sequence[LocalNode], *, timeout_s: float = STOP_TIMEOUT_S, kill: bool = False
) -> list[int]:
    """Sends SIGTERM, then SIGKILL if `kill`; returns the ids of the processes that are still running.

    Sentinels are stopped first, or they would promote a replica when the primary exits.
    """
    left: list[Process] = []
    for is_sentinel in (True, False):
        ending = [node.process for node in nodes if node.process and node.is_sentinel is is_sentinel]
        left += await terminate(ending, timeout_s=timeout_s, kill=kill)
    return [process.pid for process in left]


async def require_ended(cluster: LocalCluster, nodes: Sequence[LocalNode]) -> None:
    """Raises CtlError if one of these stopped nodes answers: it runs in a process that is not recorded."""

    async def ask(node: LocalNode, address: Address) -> None:
        try:
            async with Fleet(
                cluster.sentinel_credentials if node.is_sentinel else cluster.credentials
            ) as fleet:
                client = await fleet.client(address)
                if not address.expected:  # a server outside a cluster has no ID
                    reply = await client.call("INFO", "server")
                    info = parse_info(os.fsdecode(reply) if isinstance(reply, bytes) else "")
                    if not cluster.conf_path(node).samefile(info.get("config_file", "")):
                        return
        except LinkError, ReplyError, OSError, UsageError:  # the last: its certificates are gone
            return
        raise CtlError(f"{address} is still running, and ctl did not start it", "Stop it yourself first.")

    await concurrently(
        partial(ask, node, address)
        for node, address in zip(nodes, cluster.seeds(nodes), strict=True)
        if (address.expected or cluster.watched) and not cluster.copied_from
    )


async def sweep(cluster: LocalCluster) -> None:
    """Kills and removes any leftovers of a trial."""
    directory = cluster.directory / TRIAL
    if (left := load(directory)) is not None:
        await stop(left.nodes, timeout_s=0, kill=True)
    shutil.rmtree(directory, ignore_errors=True)


def kept_files(cluster: LocalCluster, ports: Iterable[int]) -> list[str]:
    """Sentences about the files that the removal of these nodes leaves."""
    links = filter(Path.is_symlink, (cluster.directory / str(port) for port in ports))
    return [f"{link} is a symbolic link, so the files in {link.readlink()} stay." for link in links]


def remove(cluster: LocalCluster) -> None:
    """Removes the files that `prepare` created, and all in the nodes' directories. Raises CtlError."""
    try:
        for node in cluster.nodes:
            remove_tree(cluster.node_directory(node))
        for kept in cluster.directory.glob("kept-????????T??????.??????-*"):
            (shutil.rmtree if kept.is_dir() else os.unlink)(kept)
        shutil.rmtree(cluster.directory / JOURNALS, ignore_errors=True)
        for bundle in (cluster.directory / AUTHORITIES, *cluster.directory.glob(f"plan-*-{AUTHORITIES}")):
            bundle.unlink(missing_ok=True)
        for record in (cluster.directory / STATE_FILE, *cluster.directory.glob(f".{STATE_FILE}.*.tmp")):
            record.unlink(missing_ok=True)
        if cluster.made_directory:
            # If the directory is not empty, it holds files that are not ours, and they stay.
            with suppress(OSError):
                cluster.directory.rmdir()
    except OSError as error:
        raise CtlError(f"cannot remove {error.filename}: {error.strerror}") from error


def last_log_message(log: Path, pid: int) -> str:
    """The last log message of a process that has exited, without the time stamp."""
    try:
        lines = [line.strip() for line in log.read_text(errors="replace").splitlines() if line.strip()]
    except OSError:
        lines = []
    if not lines:
        return "its log is empty"
    last = parse_line(lines[-1])
    if last is not None and last.pid < pid:
        return "it has logged nothing"  # the line is from an earlier start; children have greater ids
    if lines[-1].startswith("[") or _SEE_LOG in lines[-1]:
        # An unreadable data file: after the reason comes a report of what was read, or a generic line.
        warnings = (line.message for line in map(parse_line, reversed(lines)) if line and line.is_warning)
        return next((message for message in warnings if _SEE_LOG not in message), lines[-1])
    # A fatal error in the configuration names the directive on the line before.
    if len(lines) > 1 and lines[-2].startswith(">>>"):
        return f"{lines[-2].removeprefix('>>>').strip()}: {lines[-1]}"
    return lines[-1] if last is None else last.message
