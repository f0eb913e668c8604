"""How many processors this process may keep busy."""

import math
import os
from pathlib import Path

from node.base import cgroups
from node.base.platform import processor_count

_QUOTA_FILES = {b"": ("cpu.max",), b"cpu": ("cpu.cfs_quota_us", "cpu.cfs_period_us")}
"""The files with the quota and its period, by the controller of each version of cgroups."""


def usable_processors(root: Path = Path("/")) -> int:
    """Counts the processors of the affinity mask, or fewer if a cgroup has a quota."""
    count = processor_count()
    for controller, names in _QUOTA_FILES.items():
        for folder in map(os.fsdecode, cgroups.folders(bytes(root), controller)):
            count = min(count, _quota(" ".join(_read(Path(folder, name)) for name in names), count))
    return count


def _quota(text: str, unlimited: int) -> int:
    match text.split():
        case [quota, period] if quota.isdigit():
            return max(1, math.floor(int(quota) / int(period)))
    return unlimited


def _read(path: Path) -> str:
    try:
        return path.read_text()
    except OSError:  # the controller is not enabled here
        return ""
