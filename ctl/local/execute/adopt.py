"""Turns copied nodes into an independent cluster while they are stopped: gives them new ids and addresses.

No node is contacted. New files are written beside the old ones and replace them once all are written.
"""

import fcntl
import json
import os
import re
import secrets
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from ctl.core.plan import proxy
from ctl.errors import CtlError, UsageError
from ctl.local.execute import cluster as local
from ctl.local.execute.cluster import JOURNALS, LocalCluster, LocalNode
from ctl.local.execute.node_conf import Directive, quoted, relocated, unquoted
from ctl.local.execute.node_files import (
    NODES_CONF,
    data_files,
    included_text,
    nodes_file,
    parse_directives,
    put,
    read_directives,
    read_text,
    users_file,
    working_directory,
)
from ctl.local.execute.proxy_port import ports_for_copy
from ctl.local.plan.new_ids import new_id, own_id, renew
from node.base.files import exists, replacing

ADOPTED_USERS = "adopted.acl"
SUFFIX = ".adopted"
PROCESSES = Path("/proc")
COPY_FILES = "Copy its files: cp -RL."


@dataclass(frozen=True, slots=True)
class AdoptedNode:
    """A node with its new id; `location` is its address, or its path if ctl does not start the node."""

    location: str
    node_id: str
    former_id: str


def adopt_folders(paths: Sequence[Path], name: str | None) -> list[AdoptedNode]:
    """Adopts nodes that ctl does not start. Each path is a nodes.conf or the directory that contains one.

    The nodes lose all addresses and find each other again once they are introduced. If the files of one
    cluster are on several machines, use the same `name` on each. Raises CtlError.
    """
    name = name or secrets.token_hex(20)
    files = [path / NODES_CONF if path.is_dir() else path for path in paths]
    with _held(files) as texts:
        written = [(file, renew(text, name, {})) for file, text in texts.items()]
        _replace_all([*written, *_without_keys(files)])
        ids = [own_id(texts[file]) for file in files]
    return [AdoptedNode(str(path), new_id(old, name), old) for path, old in zip(paths, ids, strict=True)]


def adopt_local(
    cluster: LocalCluster, host: str, ports: Sequence[int]
) -> tuple[LocalCluster, list[AdoptedNode]]:
    """Adopts a cluster directory that ctl created; the nodes get `ports`. Raises CtlError."""
    name = secrets.token_hex(20)
    nodes = tuple(
        replace(node, port=port, process=None) for node, port in zip(cluster.nodes, ports, strict=True)
    )
    made = replace(cluster, host=host, nodes=nodes, copied_from=None)
    pairs = list(zip(cluster.nodes, nodes, strict=True))
    _check_directories(cluster, made)
    proxy_ports = ports_for_copy(cluster, host, ports)
    for node in filter(cluster.has_files, cluster.nodes):
        _require_own_dir(cluster, node)
        _require_own_aof(cluster, node)
    files = {node: _own_nodes_file(cluster, node) for node in cluster.nodes}
    with _held(files.values()) as texts:
        ids = {node: own_id(texts[file]) for node, file in files.items()}
        addresses = {ids[old]: made.address(new) for old, new in pairs}
        written = [(file, renew(text, name, addresses)) for file, text in texts.items()]
        for old, new in pairs:
            conf = cluster.conf_path(old)
            home = made.node_directory(new)
            text = relocated(read_text(conf), cluster.address(old), made.address(new), home, proxy_ports)
            text += _overrides(cluster, old, home, proxy_ports)
            written.append((conf, _with_own_users(cluster, old, text)))
        _replace_all([*written, *_without_keys(texts)])
        _rename(cluster, made)
    shutil.rmtree(cluster.directory / JOURNALS, ignore_errors=True)  # they belong to the original
    local.save(made)
    return made, [AdoptedNode(str(made.address(new)), new_id(ids[old], name), ids[old]) for old, new in pairs]


def _without_keys(nodes_files: Iterable[Path]) -> Iterator[tuple[Path, str]]:
    """The shared settings beside these files, without the keys that open the original. Raises CtlError."""
    for path in filter(Path.exists, (each.with_name(f"{each.name}.settings") for each in nodes_files)):
        try:
            first, *changes = read_text(path).split("\n")
            lines = [json.loads(line) for line in (first, *changes[:-1])]  # the last is empty, or was cut off
            for line in lines:
                line["entries"] = {name: each for name, each in line["entries"].items() if name[:4] != "key "}
        except ValueError, LookupError, TypeError, AttributeError:
            raise CtlError(f"{path} is corrupt", "Copy it again.") from None
        yield path, "".join(f"{json.dumps(line)}\n" for line in lines)


def _own_nodes_file(cluster: LocalCluster, node: LocalNode) -> Path:
    """The copy's cluster-config-file, before the directories are renamed. Raises CtlError."""
    home = cluster.node_directory(node)
    if not cluster.has_files(node):
        return home / NODES_CONF
    path = nodes_file(home, _directives(cluster, node))
    if _is_shared(cluster, node, nodes_file) or not exists(path):
        return home / path.name
    return path


def _overrides(cluster: LocalCluster, node: LocalNode, new_home: Path, proxy_ports: Mapping[int, int]) -> str:
    """Last lines for the copy's node.conf. Included files stay as they are: the original may use them too."""
    home, directives = cluster.node_directory(node), _directives(cluster, node)
    effective, included = dict(directives), dict(parse_directives(included_text(cluster.conf_path(node))))
    lines = [
        f"{name} {proxy_ports[int(port)]}\n"
        for name in (proxy.PORT, proxy.TLS_PORT)
        if name in included and (port := effective.get(name, "")).isdecimal() and int(port) in proxy_ports
    ]
    lines += [
        f'{name} ""\n'
        for name in ("unixsocket", "pidfile")  # the copy would take the original's place there
        if not (home / unquoted(effective.get(name, "")))
        .resolve()
        .is_relative_to(cluster.directory.resolve())
    ]
    if (own := _own_nodes_file(cluster, node)) != nodes_file(home, directives):
        lines.append(f"cluster-config-file {quoted(str(new_home / own.name))}\n")
    return "".join(lines)


def _with_own_users(cluster: LocalCluster, node: LocalNode, text: str) -> str:
    """Copies an ACL file outside the directory, which is the original's too. Returns the node.conf `text`
    for that copy. Raises CtlError.
    """
    home = cluster.node_directory(node)
    users = users_file(home, _directives(cluster, node))
    if users is None or users.resolve().is_relative_to(cluster.directory.resolve()) or not exists(users):
        return text
    put(home / ADOPTED_USERS, read_text(users))
    return re.sub(r"(?im)^ *aclfile .*\n", "", text) + f"aclfile {ADOPTED_USERS}\n"  # after any include


def _directives(cluster: LocalCluster, node: LocalNode) -> list[Directive]:
    """The copy's effective directives, with its paths before the directories are renamed. Raises CtlError."""
    conf, address = cluster.conf_path(node), cluster.address(node)
    return read_directives(conf, relocated(read_text(conf), address, address, conf.parent, {}))


def without_data(cluster: LocalCluster) -> list[LocalNode]:
    """The nodes whose directories hold neither a snapshot nor an append-only file, with or without slots."""
    homes = {node: cluster.node_directory(node) for node in cluster.nodes}
    return [node for node, home in homes.items() if not ([*home.glob("*.rdb"), *home.glob("appendonly*")])]


@contextmanager
def _held(files: Iterable[Path]) -> Iterator[dict[Path, str]]:
    """Locks the files and yields their contents. A running node holds its file's lock. Raises CtlError."""
    texts: dict[Path, str] = {}
    owners: dict[str, Path] = {}
    with ExitStack() as opened:
        for path in files:
            try:
                file = opened.enter_context(path.open("r+", encoding="utf-8", newline=""))
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                if _is_former_locked(path):
                    raise BlockingIOError
                texts[path] = file.read()
            except BlockingIOError:
                raise CtlError(f"a running node uses {path}", "Stop it first.") from None
            except FileNotFoundError:
                raise CtlError(f"there is no {path}", "Copy the complete directories of all nodes.") from None
            except (OSError, UnicodeDecodeError) as error:
                raise CtlError(f"cannot use {path}: {error}") from error
            try:
                node = own_id(texts[path])
            except ValueError as error:
                raise CtlError(f"{path}: {error}") from None
            if node in owners:
                raise UsageError(f"{owners[node]} and {path} belong to the same node", "Name each node once.")
            owners[node] = path
        yield texts


def _is_former_locked(path: Path) -> bool:
    """Whether a process locks a replaced version of `path`, as Redis and Valkey do. Only Linux shows that."""
    for pid in filter(str.isdecimal, os.listdir(PROCESSES) if PROCESSES.is_dir() else ()):
        with suppress(OSError):  # the process has ended, or is another user's
            if any(_locks_former(PROCESSES / pid, fd, path) for fd in os.listdir(PROCESSES / pid / "fd")):
                return True
    return False


def _locks_former(process: Path, fd: str, path: Path) -> bool:
    with suppress(OSError):
        opened = (process / "fd" / fd).readlink()
        return (
            opened.name == f"{path.name} (deleted)"
            and path.parent.samefile(f"{process}/root{opened.parent}")  # a container has other paths
            and "FLOCK" in (process / "fdinfo" / fd).read_text()
        )
    return False


def _replace_all(written: Iterable[tuple[Path, str]]) -> None:
    """Replaces the files' contents.

    Raises CtlError. If there is not enough disk space for all files, none is changed.
    """
    try:
        with ExitStack() as stack:
            for path, text in written:
                file = stack.enter_context(replacing(path))
                file.write(os.fsencode(text))
                file.flush()
                os.utime(file.fileno(), (path.stat().st_atime, path.stat().st_mtime))
    except OSError as error:
        raise CtlError(f"cannot write {path}: {error.strerror}") from error


def _check_directories(old: LocalCluster, new: LocalCluster) -> None:
    known = {old.node_directory(node) for node in old.nodes}
    for home in known:
        if old.copied_from and home.resolve() == (old.copied_from / home.name).resolve():
            raise CtlError(f"{home} links to the original's own directory", COPY_FILES)
    for home in map(new.node_directory, new.nodes):
        if home not in known and exists(home):
            raise CtlError(f"{home} already exists and belongs to no node", "Give another --base-port.")


def _is_shared(
    cluster: LocalCluster, node: LocalNode, path_of: Callable[[Path, Sequence[Directive]], Path]
) -> bool:
    """Whether this path leads out of the copy, unless the original is known to use another."""
    home = cluster.node_directory(node)
    used = path_of(home, _directives(cluster, node)).resolve()
    if not cluster.copied_from or any(
        used.is_relative_to(own.resolve()) for own in (home, cluster.directory)
    ):
        return False
    origin = cluster.copied_from / home.name
    with suppress(CtlError):
        theirs = path_of(origin, read_directives(origin / cluster.conf_path(node).name))
        return used == theirs.resolve()
    return True


def _require_own_dir(cluster: LocalCluster, node: LocalNode) -> None:
    if _is_shared(cluster, node, working_directory):
        home = cluster.node_directory(node)
        raise CtlError(
            f"{working_directory(home, _directives(cluster, node)).resolve()} is shared with the original",
            f"Copy its files to {home}, and remove that `dir` from {cluster.conf_path(node)}.",
        )


def _require_own_aof(cluster: LocalCluster, node: LocalNode) -> None:
    """A node appends through a symbolic or hard link, whereas a new snapshot replaces it. Raises CtlError."""
    if cluster.copied_from is None:
        return
    _, *names = data_files(_directives(cluster, node))
    for aof in (cluster.node_directory(node) / name for name in names):
        for path in (aof, *aof.glob("*")):
            with suppress(OSError):  # one of the two is missing
                if path.samefile(cluster.copied_from / path.relative_to(cluster.directory)):
                    raise CtlError(f"{path} is shared with the original", COPY_FILES)


def _rename(old: LocalCluster, new: LocalCluster) -> None:
    """Renames the node directories after their new ports, which may overlap the old ones. Raises CtlError."""
    homes = zip(map(old.node_directory, old.nodes), map(new.node_directory, new.nodes), strict=True)
    moving = [(was, was.with_name(was.name + SUFFIX), home) for was, home in homes if was != home]
    try:
        for was, between, _ in moving:
            was.rename(between)
        for _, between, home in moving:
            between.rename(home)
    except OSError as error:
        raise CtlError(f"cannot rename {error.filename}: {error.strerror}", "Copy it again.") from error
