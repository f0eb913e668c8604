"""Holds on to the data files of local sources during a move. A hard link outlasts their saves and syncs.

A source may save meanwhile. Each snapshot then has newer keys, but lacks those that have already moved.
An AOF logs their deletion, so it is held with its size before each group, and cut there if it is kept.
To bound the disk space, only the first and the latest two are held, so writes in between may be in none.
"""

from __future__ import annotations

import json
import os
import shutil
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from ctl.errors import CtlError
from ctl.execute.local.cluster import LocalCluster
from ctl.execute.local.node_files import data_paths, files_in, keep_copy

FOLDER = "before-move"
LATEST_MAX = 2
SIZES = "sizes.json"


class SourceFiles:
    """The links of the nodes with these IDs, in that order; by default, of all."""

    def __init__(self, cluster: LocalCluster | None, ids: Sequence[str] | None = None) -> None:
        self._files: list[tuple[Path, Path]] = []  # a snapshot and an AOF's folder
        if cluster is None:
            return
        ranked: list[tuple[int, Path, Path]] = []
        for node in filter(cluster.has_files, cluster.nodes):
            with suppress(CtlError, ValueError):  # unreadable files prevent no move
                rank = 0 if ids is None else ids.index(cluster.node_id(node))
                snapshot, aof, _ = data_paths(cluster.conf_path(node))
                ranked.append((rank, snapshot, aof))
        self._files = [(snapshot, aof) for _, snapshot, aof in sorted(ranked)]

    def hold(self, *, has_aof: bool) -> None:
        """Links the present files. A broken disk may be the reason for the move, so it is no error."""
        for snapshot, aof in self._files:
            links = _links_in(folder := snapshot.parent / FOLDER)
            number = _number(links[-1]) + 1 if links else 1
            with suppress(OSError):
                if not (has_aof and _link_aof(aof, folder / f"{number}-{aof.name}")):
                    target = snapshot.resolve(strict=True)
                    if any(map(target.samefile, links)):
                        continue
                    folder.mkdir(mode=0o750, exist_ok=True)
                    os.link(target, folder / f"{number}-{snapshot.name}")
                for link in links[1 : 1 - LATEST_MAX]:
                    (shutil.rmtree if link.is_dir() else os.unlink)(link)

    def age_s(self) -> float:
        """The longest time since a node's latest link was made; 0 without any."""
        return max((time.time() - link.parent.stat().st_mtime for link in self._held()), default=0)

    def keep(self) -> str:
        """Makes the files last. Returns a sentence that names them, if there are any. Raises CtlError."""
        kept = [str(keep_copy(_cut(link), link.parent.parent)) for link in self._held()]
        order = " for each, in this order," if len(kept) > 1 else ""
        remedy = f"`ctl cluster import FILE --skip-existing`{order} brings back the keys in it"
        limit = "Writes since the move began may be missing."
        return (
            f"The data from before the move is kept as {' and '.join(kept)}; {remedy}. {limit}"
            if kept
            else ""
        )

    def release(self) -> None:
        for snapshot, _ in self._files:
            shutil.rmtree(snapshot.parent / FOLDER, ignore_errors=True)

    def _held(self) -> list[Path]:
        """Each node's latest link comes first."""
        return [link for snapshot, _ in self._files for link in reversed(_links_in(snapshot.parent / FOLDER))]


def _link_aof(aof: Path, link: Path) -> bool:
    """Returns whether it could. A first rewrite leaves no manifest, and another volume allows no links."""
    try:
        files = [file for file in files_in(aof) if not file.name.startswith("temp-")]
        if not any(file.suffix == ".manifest" for file in files):
            return False
        link.parent.mkdir(mode=0o750, exist_ok=True)
        link.mkdir(mode=0o750)
        sizes = {file.name: file.stat().st_size for file in files if file.name.endswith(".incr.aof")}
        (link / SIZES).write_text(json.dumps(sizes))
        for file in files:
            os.link(file, link / file.name)
    except OSError:
        shutil.rmtree(link, ignore_errors=True)
        return False
    return True


def _cut(link: Path) -> Path:
    """Replaces the growing files of a held AOF by copies of their former size. Raises CtlError."""
    partial = link / "temp-copy"
    try:
        if link.is_dir() and (link / SIZES).exists():
            for name, size_bytes in json.loads((link / SIZES).read_text() or "{}").items():
                with suppress(FileNotFoundError):  # ctl was killed while it made the links
                    shutil.copy(link / name, partial)
                    os.truncate(partial, min(size_bytes, partial.stat().st_size))
                    partial.replace(link / name)
            (link / SIZES).unlink()
    except OSError as error:
        partial.unlink(missing_ok=True)
        hint = "It may have moved keys that their receiver has lost. Make room on its disk, and keep it."
        raise CtlError(f"cannot keep a copy of {link}: {error}", hint) from error
    return link


def _links_in(folder: Path) -> list[Path]:
    """The oldest comes first."""
    try:
        return sorted(folder.iterdir(), key=_number)
    except OSError:
        return []


def _number(link: Path) -> int:
    prefix = link.name.partition("-")[0]
    return int(prefix) if prefix.isdecimal() else 0
