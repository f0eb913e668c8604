"""Prepares a local node's files to be read by a different server program from the one that wrote them."""

import errno
import glob
import os
import re
import shutil
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from pathlib import Path

import trio

from ctl.access.plan.users import understood
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.read.gather import refused
from ctl.errors import CtlError, RevertedError, UnreachableError
from ctl.local.execute.node_conf import Directive, unquoted
from ctl.snapshot import Address
from node.base.files import exists, replace_file
from node.base.text_files import TextError, decoded
from node.resp.client import LinkError, ReplyError

NODES_CONF = "nodes.conf"
ASIDE = "set-aside"
COPIES_MAX = 5
REMOVALS_MAX = 5
DATA_NAMES = {"dbfilename": "dump.rdb", "appenddirname": "appendonlydir", "appendfilename": "appendonly.aof"}


def remove_tree(directory: Path) -> None:
    """Removes a stopped node's directory, unless it is missing or a symbolic link. Raises OSError.

    A child of a killed node may still create or rename a file meanwhile.
    """
    for attempt in range(1, REMOVALS_MAX + 1):
        if directory.is_symlink() or not directory.is_dir():
            return
        try:
            shutil.rmtree(directory)
        except OSError as error:
            if error.errno not in (errno.ENOTEMPTY, errno.ENOENT) or attempt == REMOVALS_MAX:
                raise


def read_directives(conf: Path, text: str | None = None) -> list[Directive]:
    """A node's directives in the order that it reads them, so the last one wins. Each `include` is replaced
    by those of its files. `text` stands in for the file's own. Raises CtlError.
    """
    return [each for each in _walk(conf, text) if not isinstance(each, Path)]


def included_text(conf: Path) -> str:
    """The text of all files that a node.conf includes, directly or not. Raises CtlError."""
    return "\n".join(read_text(each) for each in _walk(conf, None) if isinstance(each, Path))


def _walk(conf: Path, text: str | None) -> Iterator[Directive | Path]:
    """Yields the directives, and each included file before its own. Paths start at the latest `dir`."""
    home, seen = conf.parent, {conf.resolve()}

    def expanded(text: str) -> Iterator[Directive | Path]:
        nonlocal home
        for name, value in parse_directives(text):
            if name == "dir":
                home /= unquoted(value)
            if name != "include":
                yield name, value
                continue
            for path in [(home / n).resolve() for n in sorted(glob.glob(unquoted(value), root_dir=home))]:
                if path not in seen:
                    seen.add(path)
                    yield path
                    yield from expanded(read_text(path))

    return expanded(read_text(conf) if text is None else text)


def parse_directives(text: str) -> list[Directive]:
    lines = [line.strip().split(None, 1) for line in text.splitlines()]
    return [(line[0].lower(), "".join(line[1:])) for line in lines if line and not line[0].startswith("#")]


def working_directory(home: Path, directives: Sequence[Directive]) -> Path:
    """The directory with the node's data. `home` is the one with its node.conf."""
    return home.joinpath(*(unquoted(value) for name, value in directives if name == "dir"))


def nodes_file(home: Path, directives: Sequence[Directive]) -> Path:
    name = unquoted(dict(directives).get("cluster-config-file", NODES_CONF))
    return working_directory(home, directives) / name


def users_file(home: Path, directives: Sequence[Directive]) -> Path | None:
    """Where the node keeps its users; None where they are in its node.conf."""
    name = unquoted(dict(directives).get("aclfile", ""))
    used = working_directory(home, directives)
    is_home = used.name == home.name  # the `dir` of a moved or copied node names its former place
    return (home if is_home and exists(home / name) else used) / name if name else None


def settings_files(conf: Path) -> list[Path]:
    """A node.conf, and the file of users that it names, if any. Raises CtlError."""
    users = users_file(conf.parent, read_directives(conf))
    return [conf, *([users] if users else [])]


def saved_watch(conf: Path, name: str) -> tuple[int, int]:
    """The config epoch and the port of this primary in a sentinel.conf; 0 for none. Raises CtlError."""
    text = read_text(conf)

    def number(option: str, skipped: str = "") -> int:
        found = re.search(rf'(?m)^sentinel {option} "?{re.escape(name)}"? {skipped}(\d+)', text)
        return int(found[1]) if found else 0

    return number("config-epoch"), number("monitor", r"\S+ ")


def translate(paths: Iterable[Path], server: str) -> None:
    """Rewrites the ACL users in these files with rules that `server` understands. Raises CtlError."""
    for path in paths:
        text = read_text(path)
        if (new := understood(text, server)) != text:
            put(path, new)


def read_text(path: Path) -> str:
    """Reads a node's file as the node does. Raises CtlError."""
    try:
        return os.fsdecode(decoded(path.read_bytes()))
    except OSError as error:
        raise CtlError(f"cannot read {path}: {error.strerror}") from error
    except TextError as error:
        raise CtlError(f"cannot read {path}: {error}") from error


def put(path: Path, text: str) -> None:
    """Creates a private file, or replaces one and keeps its permissions. Raises CtlError."""
    try:
        replace_file(path, os.fsencode(text))
    except OSError as error:
        raise CtlError(f"cannot write {path}: {error.strerror}") from error


def data_files(directives: Sequence[Directive]) -> list[str]:
    """The names under which a node keeps its data, in its directory."""
    given = dict(directives)
    return [unquoted(given.get(name, usual)) for name, usual in DATA_NAMES.items()]


def loaded_file(directives: Sequence[Directive]) -> str:
    """The kind and name of the file that a node loads at its start, such as `snapshot dump.rdb`."""
    snapshot, folder, aof = data_files(directives)
    has_aof = dict(directives).get("appendonly", "").strip("\"'").lower() == "yes"
    return f"AOF {folder}/{aof}" if has_aof else f"snapshot {snapshot}"


def require_loaded(conf: Path, written: str, subject: str) -> None:
    """Raises RevertedError unless `written` is the `loaded_file` of this node.conf; also CtlError."""
    if (loaded := loaded_file(read_directives(conf))) != written:
        raise RevertedError(
            f"{subject} would load the {loaded} instead of its {written}",
            f"Undo that change in {conf}, or first make it with CONFIG SET too.",
        )


def data_paths(conf: Path) -> list[Path]:
    """The paths of the `data_files` of the node with this node.conf. Raises CtlError."""
    directives = read_directives(conf)
    used = working_directory(conf.parent, directives)
    home = used if os.path.isdir(used) else conf.parent  # it has been moved, or an edit is wrong
    return [home / name for name in data_files(directives)]


def loaded_path(conf: Path) -> tuple[str, Path]:
    """`snapshot` or `AOF`, and the file or folder that the node loads. Before Redis 7, an AOF is one file."""
    snapshot, folder, aof = data_paths(conf)
    kind = loaded_file(read_directives(conf)).partition(" ")[0]
    return kind, snapshot if kind == "snapshot" else aof if exists(aof) else folder


def files_in(path: Path) -> list[Path]:
    """The files of a folder, or the file itself if it exists. Raises OSError."""
    return sorted(filter(Path.is_file, path.iterdir() if path.is_dir() else [path]))


def keep_copy(path: Path, folder: Path | None = None) -> Path:
    """Keeps a file or a directory beside it or in `folder`, and returns the new path. Raises CtlError.

    Hard links suffice, because a full sync writes new files. Repeated starts share one copy.
    """
    kept = (folder or path.parent) / kept_name(path.name)
    try:
        for earlier in kept.parent.glob("kept-*"):
            if _inodes(earlier) == _inodes(path):
                return earlier
        if path.is_dir():
            temporary = shutil.ignore_patterns("temp-*", "*.tmp")
            shutil.copytree(path, kept, ignore=temporary, copy_function=_link_or_copy)
        else:
            _link_or_copy(path, kept)
    except OSError as error:
        raise CtlError(f"cannot keep a copy of {path}: {error}") from error
    return kept


def kept_name(name: str) -> str:
    return f"kept-{datetime.now():%Y%m%dT%H%M%S.%f}-{name}"


class FormerFiles:
    """The data files of a node that is about to restart. The constructor raises CtlError.

    The next process appends its evictions to the AOF, so a copy must end where that ends now.
    """

    def __init__(self, conf: Path) -> None:
        self._snapshot, (self._kind, self._loaded) = data_paths(conf)[0], loaded_path(conf)
        self._aof_sizes: dict[Path, int] = {}
        self.measure()

    def measure(self) -> None:
        """Records the sizes of the AOF's files. Call it again once the node has exited."""
        with suppress(OSError):
            if self._kind == "AOF":
                self._aof_sizes = {file: file.stat().st_size for file in files_in(self._loaded)}

    def keep(self, node: str) -> str:
        """Keeps what the node has loaded. Returns a note on that copy; empty if there is none."""
        kept = self._keep_aof() if self._aof_sizes else None
        with suppress(CtlError):
            if kept is None and exists(self._snapshot):
                kept = keep_copy(self._snapshot)
        return f"The earlier data of {node} is kept as {kept}." if kept else ""

    def _keep_aof(self) -> Path | None:
        """Copies the AOF, and returns the new folder. None if it has been rewritten, or the disk is full."""
        kept = self._loaded.with_name(kept_name(self._loaded.name))
        try:
            kept.mkdir(mode=0o750)
            for file, size_bytes in self._aof_sizes.items():
                copy = Path(shutil.copy(file, kept))
                os.truncate(copy, min(size_bytes, copy.stat().st_size))
        except OSError:
            shutil.rmtree(kept, ignore_errors=True)
            return None
        return kept if self._loaded.is_dir() else kept / self._loaded.name


def _inodes(path: Path) -> set[int]:
    return {file.stat().st_ino for file in files_in(path)}


def _link_or_copy(source: str | Path, target: str | Path) -> None:
    try:
        os.link(os.path.realpath(source), target)
    except OSError:
        shutil.copy2(source, target)


async def copy_data(fleet: Fleet, node: Address, source: Path, target: Path, names: Sequence[str]) -> None:
    """Saves and copies the data files that the running node would load if it started now. Raises CtlError."""
    await save_data(fleet, node)
    for name in names:
        await trio.to_thread.run_sync(_copy, source / name, target / name)


async def save_data(fleet: Fleet, node: Address) -> None:
    """Returns once the node has saved a new snapshot. Raises CtlError."""
    polling = Polling()
    try:
        while not await _try_bgsave(fleet, node):
            await polling.pause()
        while b"rdb_bgsave_in_progress:1" in (info := await _persistence(fleet, node)):
            await polling.pause()
    except LinkError as error:
        raise UnreachableError(str(error)) from error
    except ReplyError as error:
        raise refused(node, "BGSAVE", error) from error
    if b"rdb_last_bgsave_status:ok" not in info:
        raise CtlError(f"{node} cannot save its data", "`ctl cluster doctor` says more.")


async def _try_bgsave(fleet: Fleet, node: Address) -> bool:
    """Starts a snapshot; False while another one runs. Redis's INFO would hide a scheduled save."""
    try:
        await fleet.call(node, "BGSAVE")
    except ReplyError as error:
        if "already in progress" not in str(error) and "BGSAVE SCHEDULE" not in str(error):
            raise
        return False
    return True


async def _persistence(fleet: Fleet, node: Address) -> bytes:
    reply = await fleet.call(node, "INFO", "persistence")
    return reply if isinstance(reply, bytes) else b""


def _copy(source: Path, target: Path) -> None:
    """Copies a file or folder. It retries, because an AOF's files come and go during a rewrite."""
    for left in reversed(range(COPIES_MAX)):
        try:
            if source.is_dir():
                shutil.rmtree(target, ignore_errors=True)
                shutil.copytree(source, target)
            elif exists(source):
                shutil.copy(source, target)
            return
        except OSError as error:
            if not left:
                raise CtlError(f"cannot copy {source}: {error}") from error


class DataFiles:
    """The data files of a replica. One server program may be unable to read another's files; they are then
    set aside, and the node does a full sync from its primary.

    The methods raise CtlError.
    """

    def __init__(self, home: Path, names: Sequence[str]) -> None:
        self._home = home
        self._aside = home / ASIDE
        self._names = names

    def set_aside(self) -> bool:
        """Returns whether there were any files. A second call keeps the files that the first set aside."""
        there = [name for name in self._names if exists(self._home / name)]
        if there and exists(self._aside):
            self._remove(there)
        elif there:
            self._move(there, self._home, self._aside)
        return bool(there)

    def bring_back(self) -> None:
        """Restores the files that were set aside, if any."""
        if exists(self._aside):
            self._remove([name for name in self._names if exists(self._home / name)])
            self._move([path.name for path in self._aside.iterdir()], self._aside, self._home)
            self.forget()

    def forget(self) -> None:
        """Deletes the files that were set aside, once the node has its primary's data."""
        shutil.rmtree(self._aside, ignore_errors=True)

    def _move(self, names: Sequence[str], source: Path, target: Path) -> None:
        try:
            target.mkdir(mode=0o750, exist_ok=True)
            for name in names:
                (source / name).rename(target / name)
        except OSError as error:
            raise CtlError(f"cannot move {error.filename}: {error.strerror}") from error

    def _remove(self, names: Sequence[str]) -> None:
        try:
            for name in names:
                path = self._home / name
                if path.is_dir() and not path.is_symlink():
                    remove_tree(path)
                else:
                    path.unlink()
        except OSError as error:
            raise CtlError(f"cannot remove {error.filename}: {error.strerror}") from error
