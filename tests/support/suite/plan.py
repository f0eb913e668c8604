"""Prints the lanes of a run of CI, a line each: its name, and variables for make. Other lines begin with #.

    python -m suite.plan          # what this commit runs, and what it defers
    python -m suite.plan all      # every lane, whole

A commit runs the cheap tests, the test files that have changed, one share of the costly tests, and one
variant or more. The plan depends on the commit, the changes and the table of costs, but never on the clock.
The more has changed, the smaller the shares are, so that the estimate stays within `BUDGET_S`.

Changes count from the commit in SHOAL_BASE, or else from the upstream branch. A fresh clone does not know
what was submitted, so there they count from the last commit before HEAD that recorded costs.
"""

import fnmatch
import os
import subprocess
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from sanitized import NODE_RUN, RUNS
from suite import costs
from suite.selection import Share

ROOT = Path(__file__).parents[3]
TEST_FILES = "tests/*/test_*.py"

BUDGET_S = 24 * 60
"""Of CPU by the table. Slow machines take over twice as much, and their two cores must end in 30 minutes."""
FIXED_S = 10 * 60
"""The build, `check`, `up`, and collecting tests."""
ASAN_TESTS = (*NODE_RUN, *RUNS["malloc"], *RUNS["pages"])
ASAN_SLOWDOWN = 3
SHARE_COUNTS = (32, 64)
"""Into how many shares the costly tests may be divided."""
SLOW_FACTOR, ASAN_FACTOR = 4, 2
"""The slow tests, and the extended ones under ASan, have this many times more shares."""


@dataclass(frozen=True)
class Variant:
    """A lane that builds or runs Shoal in another way.

    A change of its `inputs` calls for it. After a change of `tests`, which no other lane has, it always runs.
    """

    cost_s: float
    """In the budget's unit. A slow machine takes up to a quarter longer. Changed tests add to `asan`."""
    inputs: tuple[str, ...]
    tests: tuple[str, ...] = ()


_BUILD = ("pyproject.toml", "setup.py", "tools/build/*")
_PLATFORM = ("node/*/platform.*", "node/net/*.h", "node/base/crash.h")
VARIANTS = {
    "asan": Variant(6 * 60, ("node/*/*.pyx", "node/*/*.pxd", "node/*/*.h")),
    "tsan": Variant(5 * 60, ("node/workers/*.p*", "node/base/parallel.*", "node/net/worker_loops.*")),
    "portable": Variant(5 * 60, (*_PLATFORM, ".ci/portable", ".ci/macos")),
    "package": Variant(
        9 * 60, (*_BUILD, "MANIFEST.in"), ("tests/shoal/test_installation.py", "tests/shoal/applications/*")
    ),
    "fresh": Variant(9 * 60, (*_BUILD, "constraints.txt", "Makefile")),
    "arm": Variant(6 * 60, (".ci/arm", "node/engine/core/processor.h"), ("tests/arm/*",)),
}
BY_TURNS = ("asan", "tsan", "portable", "arm")
"""The variants that the commit's hash chooses from. The others are too long for the budget."""
LANES = ("check", "up", "test", "slow", "extended", "threaded", "counts", *VARIANTS)


@dataclass(frozen=True)
class Plan:
    commit: int
    changed_tests: tuple[str, ...]
    variants: tuple[str, ...]
    share_count: int

    def share(self, factor: int = 1) -> Share:
        """Its number and the other choices come from different digits of the commit."""
        count = self.share_count * factor
        return Share(self.commit // (2 * len(VARIANTS)) % count + 1, count)

    @property
    def threaded(self) -> Share:
        return Share(self.commit // len(VARIANTS) % 2 + 1, 2)

    def lanes(self) -> Iterator[str]:
        changed = f" CHANGED={','.join(self.changed_tests)}" if self.changed_tests else ""
        yield from ("check", "up", "test")
        yield f"slow SHARE={self.share(SLOW_FACTOR)}{changed}"
        yield f"extended SHARE={self.share()} THREADED={self.threaded}{changed}"
        for name in self.variants:
            yield f"asan SHARE={self.share(ASAN_FACTOR)}{changed}" if name == "asan" else name

    def deferred(self) -> dict[str, str]:
        """What is left of each lane."""
        parts = {
            "slow": f"all but share {self.share(SLOW_FACTOR)}",
            "extended": f"the tests from {costs.COSTLY_S} s on, but for share {self.share()}",
            "threaded": f"all but the extended tests that run in half {self.threaded} of its files",
        }
        if "asan" in self.variants:
            parts["asan"] = f"the extended tests, but for share {self.share(ASAN_FACTOR)}"
        run = {line.split()[0] for line in self.lanes()}
        return {lane: parts.get(lane, "all") for lane in LANES if lane in parts or lane not in run}

    def cost_s(self, table: Mapping[str, costs.FileCosts]) -> float:
        """An estimate, in which a share has its average size."""
        total_s = FIXED_S + sum(VARIANTS[name].cost_s for name in self.variants)
        for path, file in table.items():
            quick_and_cheap_s = file.quick_s + sum(s for s in file.extended.values() if s < costs.COSTLY_S)
            costly_s = sum(s for s in file.extended.values() if s >= costs.COSTLY_S)
            slow_s = sum(file.slow.values())
            if path in self.changed_tests:
                total_s += quick_and_cheap_s + costly_s + slow_s
                if "asan" in self.variants and path.startswith(ASAN_TESTS):
                    total_s += ASAN_SLOWDOWN * sum(file.extended.values())
            else:
                total_s += quick_and_cheap_s + (costly_s + slow_s / SLOW_FACTOR) / self.share_count
        return total_s


def _touches(changed: Iterable[str], patterns: Collection[str]) -> bool:
    return any(fnmatch.fnmatch(path, pattern) for path in changed for pattern in patterns)


def plan(commit: int, changed: Collection[str], table: Mapping[str, costs.FileCosts]) -> Plan:
    """The largest plan within the budget, with variants before shares; or else the smallest."""
    names = list(VARIANTS)
    names = names[commit % len(names) :] + names[: commit % len(names)]
    required = [name for name in names if _touches(changed, VARIANTS[name].tests)]
    called = [name for name in names if _touches(changed, VARIANTS[name].inputs)]
    variants = tuple(dict.fromkeys([*required, *called, BY_TURNS[commit % len(BY_TURNS)]]))
    of_variants = [pattern for variant in VARIANTS.values() for pattern in variant.tests]
    tests = [
        path for path in sorted(fnmatch.filter(changed, TEST_FILES)) if not _touches([path], of_variants)
    ]
    plans = [
        Plan(commit, tuple(tests), variants[:length], count)
        for length in reversed(range(max(1, len(required)), len(variants) + 1))
        for count in SHARE_COUNTS
    ]
    return next((each for each in plans if each.cost_s(table) <= BUDGET_S), plans[-1])


def _git(root: Path, *arguments: str) -> str:
    return subprocess.run(["git", *arguments], cwd=root, stdout=subprocess.PIPE, text=True, check=True).stdout


def find_base(root: Path) -> str:
    """The commit from which changes count."""
    if base := os.environ.get("SHOAL_BASE"):
        return base
    branch = _git(root, "rev-parse", "--symbolic-full-name", "HEAD").strip()
    upstream = _git(root, "for-each-ref", "--format=%(upstream)", branch).strip()
    if upstream and _git(root, "rev-list", "-1", f"{upstream}..HEAD"):
        return _git(root, "merge-base", upstream, "HEAD")[:8]
    return _git(root, "log", "-1", "--format=%h", "HEAD^", "--", costs.PATH).strip()


def changed_since(root: Path, base: str) -> list[str]:
    """Files that exist, whether they are committed or not."""
    known = _git(root, "diff", "--name-only", "--diff-filter=d", base, "--")
    return (known + _git(root, "ls-files", "--others", "--exclude-standard")).splitlines()


def describe(root: Path) -> Iterator[str]:
    base = find_base(root)
    table = costs.read(root)
    chosen = plan(int(_git(root, "rev-parse", "HEAD"), 16), changed_since(root, base), table)
    yield from chosen.lanes()
    cost_s = chosen.cost_s(table)
    yield f"# {len(chosen.changed_tests)} test files have changed since {base}, and run in full."
    yield f"# Estimated CPU: {cost_s / 60:.0f} minutes, of a budget of {BUDGET_S / 60:.0f}."
    if cost_s > BUDGET_S:
        yield "# To get within it, run make costs, and commit the table."
    yield "# Deferred; .ci/run all runs everything:"
    yield from (f"#   .ci/run {lane:9} {part}" for lane, part in chosen.deferred().items())


if __name__ == "__main__":
    print(*(LANES if sys.argv[1:] == ["all"] else describe(ROOT)), sep="\n")
