"""Holds on to the snapshots of local sources during a move. A hard link outlasts their saves and syncs.

A source may save meanwhile. Each snapshot then has newer keys, but lacks those that have already moved.
To bound the disk space, only the first and the latest two are held: a receiver has save points too.
"""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from ctl.errors import CtlError
from ctl.execute.local.cluster import LocalCluster
from ctl.execute.local.node_files import data_paths, keep_copy

FOLDER = "before-move"
LATEST_MAX = 2


class SourceFiles:
    """The links of the nodes with these IDs; by default, of all."""

    def __init__(self, cluster: LocalCluster | None, ids: Collection[str] | None = None) -> None:
        self._folders: dict[Path, Path] = {}
        if cluster is None:
            return
        for node in filter(cluster.has_files, cluster.nodes):
            with suppress(CtlError):  # unreadable files prevent no move
                if ids is None or cluster.node_id(node) in ids:
                    file = data_paths(cluster.conf_path(node))[0]
                    self._folders[file] = file.parent / FOLDER

    def hold(self) -> None:
        """Links the present snapshots. A broken disk may be the reason for the move, so it is no error."""
        for file, folder in self._folders.items():
            with suppress(OSError):
                target, links = file.resolve(strict=True), _links_in(folder)
                if any(map(target.samefile, links)):
                    continue
                folder.mkdir(mode=0o750, exist_ok=True)
                os.link(target, folder / f"{_number(links[-1]) + 1 if links else 1}-{file.name}")
                for link in links[1 : 1 - LATEST_MAX]:
                    link.unlink()

    def age_s(self) -> float:
        """The longest time since a node's latest link was made; 0 without any."""
        return max((time.time() - link.parent.stat().st_mtime for link in self._held()), default=0)

    def keep(self) -> str:
        """Makes the files last. Returns a sentence that names them, if there are any. Raises CtlError."""
        kept = [str(keep_copy(link, link.parent.parent)) for link in self._held()]
        order = " for each, in this order," if len(kept) > 1 else ""
        remedy = f"`ctl cluster import FILE --skip-existing`{order} brings missing keys back"
        return f"The data from before the move is kept as {' and '.join(kept)}; {remedy}." if kept else ""

    def release(self) -> None:
        for folder in self._folders.values():
            shutil.rmtree(folder, ignore_errors=True)

    def _held(self) -> list[Path]:
        """Each node's latest link comes first."""
        return [link for folder in self._folders.values() for link in reversed(_links_in(folder))]


def _links_in(folder: Path) -> list[Path]:
    """The oldest comes first."""
    try:
        return sorted(folder.iterdir(), key=_number)
    except OSError:
        return []


def _number(link: Path) -> int:
    prefix = link.name.partition("-")[0]
    return int(prefix) if prefix.isdecimal() else 0
