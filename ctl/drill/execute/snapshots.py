"""The snapshots that a drill takes before it restarts a primary.

A node without save points never replaces such a file, so a later restart would load it as old data.
"""

from collections.abc import Iterator
from pathlib import Path

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.settings import readable_settings
from ctl.local.execute.cluster import LocalCluster
from ctl.local.execute.node_files import save_data
from ctl.snapshot import Address


class DrillSnapshots:
    """Takes them, and deletes those of local nodes that have no save points and had no snapshot."""

    def __init__(self, fleet: Fleet, cluster: LocalCluster | None) -> None:
        self._fleet, self._local = fleet, cluster.addresses if cluster else []
        self._paths: dict[Address, Path] = {}
        self._created_ns: dict[Address, int | None] = {}

    async def save(self, node: Address) -> None:
        """Raises CtlError."""
        settings = await readable_settings(self._fleet, node, "save", "dir", "dbfilename")
        path = Path(settings.get("dir", ""), settings.get("dbfilename", ""))
        is_new = node in self._local and _modified_ns(path) is None
        await save_data(self._fleet, node)
        if settings.get("save") == "":
            self._paths[node], self._created_ns[node] = path, _modified_ns(path) if is_new else None

    def clean_up(self, *, may_be_needed: bool) -> Iterator[str]:
        """Yields a note for each one that stays."""
        for node, path in self._paths.items():
            if may_be_needed or not self._delete(node, path):
                yield (
                    f"{node} has no save points, so a restart would load old data from {path}, which the "
                    "drill has saved. Delete that file unless you need it."
                )

    def _delete(self, node: Address, path: Path) -> bool:
        if self._created_ns[node] is None or self._created_ns[node] != _modified_ns(path):
            return False
        try:
            path.unlink()
        except OSError:
            return False
        return True


def _modified_ns(path: Path) -> int | None:
    try:
        return path.stat().st_mtime_ns
    except OSError:
        return None
