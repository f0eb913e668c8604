"""Prints the lanes that `.ci/run` runs, one on each line, with their arguments.

The lanes in `ALWAYS` run for every change. The changed paths, and nothing else, decide on the others: the
costly tests that mirror them, and the sanitizers if compiled code is among them.

Changes count from the commit in SHOAL_BASE, or else from where this branch has left origin/main. If no
tracked file differs from that, as in a fresh clone, the change is unknown, and everything counts as changed.
"""

import os
import subprocess
from collections.abc import Collection, Iterator
from fnmatch import fnmatch
from pathlib import Path

ROOT = Path(__file__).parents[3]
MAIN = "refs/remotes/origin/main"
ALWAYS = ("check", "test", "guarantees")
MIRRORS = {
    "*.md": ["tests/docs"],
    "node/*": ["tests/node/{1}", "tests/integration/{1}", "tests/compat", "tests/random", "tests/whole"],
    "gossip/sentinel/*": ["tests/gossip/sentinel", "tests/integration/sentinel", "tests/ctl/sentinel"],
    "gossip/*": ["tests/gossip", "tests/integration/cluster", "tests/ctl/simulate", "tests/whole"],
    "ctl/*": ["tests/ctl/{1}"],
    "shoal/*": ["tests/shoal"],
    "deploy/*": ["tests/deploy"],
    "docker-compose.yml": ["tests/deploy"],
    "docs/*": ["tests/docs"],
    "tools/docs/*": ["tests/docs"],
    "examples/*": ["tests/examples"],
    "tests/*/test_*.py": ["{path}"],
    "tests/support/*": ["tests"],
    "tests/fixtures/*": ["tests"],
    "tests/*": ["tests/{1}"],
    "*": ["tests"],
}
"""The tests for a path, by the first pattern that matches it. {1} is the second part of the path.

Where a mirror does not exist, the folder above it takes its place. So a change to `node/base`, which has no
integration tests of its own, runs all of them.
"""
COMPILED = ("*.pyx", "*.pxd", "*.h", "setup.py", "tools/build/*.py", "constraints.txt", "*/sanitized.py")


def mirrors(root: Path, path: str) -> Iterator[Path]:
    templates = next(MIRRORS[pattern] for pattern in MIRRORS if fnmatch(path, pattern))
    for template in templates:
        mirror = Path(template.format(*Path(path).parts, path=path))
        yield next(each for each in (mirror, *mirror.parents) if _has_tests(root / each))


def _has_tests(path: Path) -> bool:
    return any(path.rglob("test_*.py")) or (path.match("test_*.py") and path.exists())


def lanes(root: Path, changed: Collection[str]) -> list[str]:
    if not changed:
        return [*ALWAYS, "costly tests", "sanitize"]
    tests = {mirror for path in changed for mirror in mirrors(root, path)}
    outermost = sorted(str(each) for each in tests if tests.isdisjoint(each.parents))
    planned = [*ALWAYS, f"costly {' '.join(outermost)}"]
    if any(fnmatch(path, pattern) for path in changed for pattern in COMPILED):
        planned.append("sanitize")
    return planned


def changed_paths(root: Path) -> list[str]:
    """What was added, edited or deleted, whether it is committed or not; empty if that is unknown."""

    def git(*arguments: str) -> str:
        return subprocess.check_output(["git", *arguments], cwd=root, text=True)

    base = os.environ.get("SHOAL_BASE") or git("for-each-ref", "--format=%(refname)", MAIN).strip()
    tracked = base and git("diff", "-z", "--name-only", "--no-renames", "--merge-base", base, "--")
    if not tracked:
        return []
    return (tracked + git("ls-files", "-z", "--others", "--exclude-standard")).split("\0")[:-1]


if __name__ == "__main__":
    print(*lanes(ROOT, changed_paths(ROOT)), sep="\n")
