"""Prints the lanes of a run of CI, a line each: its name, and variables for make. Other lines begin with #.

    python -m suite.plan          # what this commit runs, and what it defers
    python -m suite.plan all      # every lane, whole
    python -m suite.plan unmeasured    # for make costs: the test files that have changed since it last ran

A commit runs the cheap tests, the test files that have changed, one share of the costly tests, and one
variant or more. The plan depends on the commit, the changes and the table of costs, but never on the clock.
The more has changed, the smaller the shares are, so that the estimate stays within `BUDGET_S`.

Changes count from the commit in SHOAL_BASE. By default that is the last one before HEAD that recorded costs.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path

from sanitized import NODE_RUN, RUNS
from suite import costs
from suite.selection import Share

ROOT = Path(__file__).parents[3]
LANES = (
    "check",
    "up",
    "test",
    "slow",
    "extended",
    "threaded",
    "asan",
    "tsan",
    "portable",
    "package",
    "fresh",
    "arm",
)

BUDGET_S = 48 * 60
"""Of CPU, which leaves two cores a fifth of 30 minutes for idle time and slower machines."""
FIXED_S = 14 * 60
"""The build, `check`, `up`, collecting tests, and `asan` without its changed tests."""
ASAN_TESTS = (*NODE_RUN, *RUNS["malloc"], *RUNS["pages"])
ASAN_SLOWDOWN = 3
SHARE_COUNTS = (4, 6, 8, 12, 16)
"""Into how many shares the costly tests may be divided."""
SLOW_FACTOR, ASAN_FACTOR = 8, 2
"""The slow tests, and the extended ones under ASan, have this many times more shares."""

PACKAGE_TESTS = ("tests/shoal/test_installation.py", "tests/shoal/applications/*")


@dataclass(frozen=True)
class Variant:
    """A lane that builds or runs Shoal in another way. A change of one of its `inputs` calls for it."""

    cost_s: float
    inputs: tuple[str, ...]


VARIANTS = {
    "package": Variant(7 * 60, (*PACKAGE_TESTS, "MANIFEST.in", "setup.py", "tools/build/*")),
    "fresh": Variant(8 * 60, ("constraints.txt", "setup.py", "tools/build/*")),
    "portable": Variant(
        6 * 60, ("node/*/platform.*", "node/net/*.h", "node/base/crash.h", ".ci/portable", ".ci/macos")
    ),
    "tsan": Variant(8 * 60, ("node/workers/*.p*", "node/base/parallel.*", "node/net/worker_loops.*")),
}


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
        yield f"asan SHARE={self.share(ASAN_FACTOR)}{changed}"
        yield from self.variants

    def deferred(self) -> dict[str, str]:
        """What is left of each lane."""
        parts = {
            "slow": f"all but share {self.share(SLOW_FACTOR)}",
            "extended": f"the tests from {costs.COSTLY_S} s on, but for share {self.share()}",
            "threaded": f"all but the extended tests that run in half {self.threaded} of its files",
            "asan": f"the extended tests, but for share {self.share(ASAN_FACTOR)}",
        }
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
                total_s += ASAN_SLOWDOWN * sum(file.extended.values()) * path.startswith(ASAN_TESTS)
            else:
                total_s += quick_and_cheap_s + (costly_s + slow_s / SLOW_FACTOR) / self.share_count
        return total_s


def matches(path: str, patterns: Collection[str]) -> bool:
    return any(fnmatch(path, pattern) for pattern in patterns)


def is_test_file(path: str) -> bool:
    """Those of `make package` aside."""
    return fnmatch(path, "tests/*/test_*.py") and not matches(path, PACKAGE_TESTS)


def variants_for(commit: int, changed: Collection[str]) -> list[str]:
    """The most wanted first: one whose own tests have changed, those that changes call for, the commit's."""
    names = list(VARIANTS)
    names = names[commit % len(names) :] + names[: commit % len(names)]
    tested = ["package"] if any(matches(path, PACKAGE_TESTS) for path in changed) else []
    called = [name for name in names if any(matches(path, VARIANTS[name].inputs) for path in changed)]
    return list(dict.fromkeys([*tested, *called, names[0]]))


def plan(commit: int, changed: Collection[str], table: Mapping[str, costs.FileCosts]) -> Plan:
    """The largest plan within the budget, with variants before shares; or else the smallest."""
    variants = variants_for(commit, changed)
    tests = tuple(sorted(path for path in changed if is_test_file(path)))
    plans = [
        Plan(commit, tests, tuple(variants[:length]), count)
        for length in range(len(variants), 0, -1)
        for count in SHARE_COUNTS
    ]
    return next((each for each in plans if each.cost_s(table) <= BUDGET_S), plans[-1])


def _git(root: Path, *arguments: str) -> str:
    return subprocess.run(["git", *arguments], cwd=root, stdout=subprocess.PIPE, text=True, check=True).stdout


def last_recording(root: Path, revision: str) -> str:
    return _git(root, "log", "-1", "--format=%h", revision, "--", costs.PATH).strip() or revision


def changed_since(root: Path, base: str) -> list[str]:
    """Files that exist, whether they are committed or not."""
    known = _git(root, "diff", "--name-only", "--diff-filter=d", base, "--")
    return (known + _git(root, "ls-files", "--others", "--exclude-standard")).splitlines()


def describe(root: Path) -> Iterator[str]:
    base = os.environ.get("SHOAL_BASE") or last_recording(root, "HEAD^")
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


def main(arguments: list[str]) -> None:
    match arguments:
        case ["all"]:
            print(*LANES, sep="\n")
        case ["unmeasured"]:
            changed = changed_since(ROOT, last_recording(ROOT, "HEAD"))
            print(*(path for path in changed if is_test_file(path)))
        case _:
            print(*describe(ROOT), sep="\n")


if __name__ == "__main__":
    main(sys.argv[1:])
