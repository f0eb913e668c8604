"""How many processors this process may keep busy."""

from __future__ import annotations

import math
from pathlib import Path

from node.base.platform import processor_count

_HIERARCHIES = (
    ("sys/fs/cgroup", "", ("cpu.max",)),
    ("sys/fs/cgroup/cpu", "cpu", ("cpu.cfs_quota_us", "cpu.cfs_period_us")),
)
"""For both versions of cgroups: the mount, the controller, and the files with the quota and its period."""


def usable_processors(root: Path = Path("/")) -> int:
    """Counts the processors of the affinity mask, or fewer if a cgroup has a quota."""
    count = processor_count()
    for line in _read(root / "proc/self/cgroup").splitlines():
        _, controllers, path = line.split(":", 2)
        for mount, controller, names in _HIERARCHIES:
            if controller in controllers.split(","):
                for cgroup in (Path(path), *Path(path).parents):
                    folder = root / mount / cgroup.relative_to("/")
                    count = min(count, _quota(" ".join(_read(folder / name) for name in names), count))
    return count


def _quota(text: str, unlimited: int) -> int:
    match text.split():
        case [quota, period] if quota.isdigit():
            return max(1, math.floor(int(quota) / int(period)))
    return unlimited


def _read(path: Path) -> str:
    try:
        return path.read_text()
    except OSError:  # this version of cgroups is not mounted, or a container does not see the parents
        return ""
