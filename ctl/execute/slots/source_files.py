"""Holds on to the snapshots of local sources during a move. A hard link outlasts their saves and syncs."""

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


class SourceFiles:
    """The links of the nodes with these IDs; by default, of all."""

    def __init__(self, cluster: LocalCluster | None, ids: Collection[str] | None = None) -> None:
        self._links: dict[Path, Path] = {}
        if cluster is None:
            return
        for node in filter(cluster.has_files, cluster.nodes):
            with suppress(CtlError):  # unreadable files prevent no move
                if ids is None or cluster.node_id(node) in ids:
                    file = data_paths(cluster.conf_path(node))[0]
                    self._links[file] = file.parent / FOLDER / file.name

    def hold(self) -> None:
        """An earlier link stays. A broken disk may be the reason for the move, so it is no error."""
        for file, link in self._links.items():
            with suppress(OSError):
                target = file.resolve(strict=True)
                link.parent.mkdir(mode=0o750, exist_ok=True)
                os.link(target, link)

    def age_s(self) -> float:
        """The age of the oldest link; 0 without any."""
        return max((time.time() - link.parent.stat().st_mtime for link in self._held()), default=0)

    def keep(self) -> str:
        """Makes the files last. Returns a sentence that names them, if there are any. Raises CtlError."""
        kept = " and ".join(str(keep_copy(link, link.parent.parent)) for link in self._held())
        remedy = "`ctl cluster import FILE --skip-existing` brings missing keys back"
        return f"The data from before the move is kept as {kept}; {remedy}." if kept else ""

    def release(self) -> None:
        for link in self._links.values():
            shutil.rmtree(link.parent, ignore_errors=True)

    def _held(self) -> list[Path]:
        return [link for link in self._links.values() if os.path.exists(link)]
