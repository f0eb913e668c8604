"""How long the verbs of `ctl` take that only read, on a default cluster of six nodes.

    python tests/bench/verbs.py [--keys 200000] [--tries 5] [--port 15000] [WORD ...]

Each figure is the least of the tries, in seconds, and the slowest verb comes first. `watch` and `hot-keys`
include the time over which they measure. The row `imports` is Python with click, trio and rich alone.
"""

import argparse
import os
import resource
import subprocess
import sys
import tempfile
import time

from bench import encode
from local_cluster import CTL, ctl
from tables import heading, row

VERBS = (
    "--help",
    "cluster status",
    "cluster status --json",
    "cluster nodes",
    "cluster check",
    "cluster doctor",
    "cluster explain key:1",
    "cluster explain --slot 1",
    "cluster logs",
    "cluster voters",
    "cluster call PING",
    "cluster watch --count 1",
    "cluster hot-keys --seconds 1",
    "cluster memory",
    "cluster verify",
    "cluster rebalance --dry-run",
    "cluster fix --dry-run",
    "shell GET key:1",
    "shell DBSIZE",
    "shell --scan",
)
IMPORTS = "import gc, os; gc.disable(); import click, trio, rich.console, rich.table; os._exit(0)"


def cost_s(command: list[str], directory: str) -> tuple[float, float]:
    """The time that passes, and the command's own CPU time."""
    env = {**os.environ, "SHOAL_DIR": directory}
    before, start_s = resource.getrusage(resource.RUSAGE_CHILDREN), time.monotonic()
    done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    passed_s, after = time.monotonic() - start_s, resource.getrusage(resource.RUSAGE_CHILDREN)
    if done.returncode and done.stderr:  # findings are on standard output
        raise SystemExit(f"bench: {' '.join(command)} failed: {done.stderr}")
    return passed_s, after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def fill(directory: str, keys: int) -> None:
    path = os.path.join(os.path.dirname(directory), "keys")
    with open(path, "wb") as file:
        file.writelines(encode([b"SET", b"key:%d" % number, b"v" * 100]) for number in range(keys))
    ctl(directory, "import", path, "--format", "pipe", "--yes")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("words", nargs="*", metavar="WORD", help="only verbs that contain one of these")
    parser.add_argument("--keys", type=int, default=200_000)
    parser.add_argument("--tries", type=int, default=5)
    parser.add_argument("--port", type=int, default=15000)
    asked = parser.parse_args()
    verbs = [verb for verb in VERBS if not asked.words or any(word in verb for word in asked.words)]
    commands = {"imports": [sys.executable, "-c", IMPORTS]} | {verb: [*CTL, *verb.split()] for verb in verbs}
    figures: dict[str, list[float]] = {name: [] for name in commands}
    with tempfile.TemporaryDirectory() as parent:
        directory = os.path.join(parent, "cluster")
        ctl(directory, "create", "--base-port", str(asked.port), "--yes")
        try:
            for keys in (10, asked.keys):
                fill(directory, keys)
                for name, command in commands.items():
                    tries = [cost_s(command, directory) for _ in range(asked.tries)]
                    figures[name] += map(min, zip(*tries, strict=True))
        finally:
            ctl(directory, "destroy", "--yes")
    print(heading("ctl", "10 keys: time", "its CPU", f"{asked.keys:,} keys: time", "its CPU"))
    for name in sorted(figures, key=lambda name: -figures[name][2]):
        print(row(name, *(f"{figure:.2f}" for figure in figures[name])))


if __name__ == "__main__":
    main()
