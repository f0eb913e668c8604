"""The table of what tests cost, tests/costs.txt: seconds of CPU, with all the processes that a test starts.

A test's cost decides where it runs. Only those from `EXTENDED_S` on have a line, so a test that has not been
measured counts as quick, and always runs.
"""

import zlib
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

PATH = "tests/costs.txt"
EXTENDED_S = 0.07
"""From this cost on, a test is left out of `make test`."""
COSTLY_S = 0.15
"""From this cost on, CI runs a test only in its share."""

_HEADER = """\
# Written by make costs. Each file has the seconds of CPU of its quick tests, and its checksum.
# Below it are its other tests.
"""
_SLOW = "slow "


@dataclass
class FileCosts:
    """Tests are named as in their IDs, without the file."""

    quick_s: float = 0.0
    extended: dict[str, float] = field(default_factory=dict)
    slow: dict[str, float] = field(default_factory=dict)
    checksum: str = "-"
    """Of the file, when it was measured."""

    def add(self, name: str, cost_s: float, *, slow: bool = False, quick: bool = False) -> None:
        """`slow` and `quick` are the test's marks."""
        if slow:
            self.slow[name] = cost_s
        elif cost_s >= EXTENDED_S and not quick:
            self.extended[name] = cost_s
        else:
            self.quick_s += cost_s


def checksum_of(file: Path) -> str:
    return f"{zlib.crc32(file.read_bytes()):08x}"


def read(root: Path) -> defaultdict[str, FileCosts]:
    """The costs by the paths of the files."""
    table: defaultdict[str, FileCosts] = defaultdict(FileCosts)
    if not (root / PATH).exists():
        return table
    for line in (root / PATH).read_text().removeprefix(_HEADER).splitlines():
        if not line.startswith(" "):
            path, quick_s, checksum = line.split()
            costs = table[path] = FileCosts(float(quick_s), checksum=checksum)
        else:
            cost_s, name = line.split(maxsplit=1)
            tests = costs.slow if name.startswith(_SLOW) else costs.extended
            tests[name.removeprefix(_SLOW)] = float(cost_s)
    return table


def write(root: Path, table: Mapping[str, FileCosts]) -> None:
    """Drops the files that no longer exist."""
    lines = []
    for path, costs in sorted(table.items()):
        if (root / path).exists():
            lines.append(f"{path} {costs.quick_s:.2f} {costs.checksum}\n")
            lines += (f" {cost_s:.2f} {name}\n" for name, cost_s in sorted(costs.extended.items()))
            lines += (f" {cost_s:.2f} {_SLOW}{name}\n" for name, cost_s in sorted(costs.slow.items()))
    (root / PATH).write_text(_HEADER + "".join(lines))
