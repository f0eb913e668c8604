"""Measures docs/performance.md again, and rewrites its tables and its chart: `make figures`.

sections.py has the scripts that run, and what the page shows of their output. build/figures keeps each
section's output (NAME.log), and the record of its last successful run (NAME.json). The page is written from
those records, between `<!-- figures: NAME -->` and `<!-- end -->`.
"""

import argparse
import contextlib
import ctypes
import json
import os
import platform
import re
import shlex
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

import psutil
from chart import chart
from lineup import peers
from sections import SECTIONS, blocks, charted
from tables import tables_in

from node.base.version import SHOAL_VERSION

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs" / "performance.md"
RECORDS = ROOT / "build" / "figures"
SCRIPT_TIMEOUT_S = 900
PR_SET_CHILD_SUBREAPER = 36


class Record(NamedTuple):
    setup: str
    commit: str
    took_s: float
    others_s: float  # CPU of other processes meanwhile
    stolen_s: float  # by the hypervisor
    output: str


def setup() -> str:
    model = re.search(r"model name\s*: (.+)", Path("/proc/cpuinfo").read_text())
    return (
        f"Shoal {SHOAL_VERSION} on Python {platform.python_version()}, beside {' and '.join(peers())}, "
        f"on {os.cpu_count()} cores ({model[1] if model else platform.machine()})"
    )


def clocks_s() -> tuple[float, float, float]:
    """The time, the CPU of all other processes and their ended children, and the stolen CPU."""
    others = [
        each.info["cpu_times"] for each in psutil.process_iter(["cpu_times"]) if each.pid != os.getpid()
    ]
    return time.monotonic(), sum(sum(times[:4]) for times in others if times), psutil.cpu_times().steal


def run(script: str, log: Path) -> bool:
    """Returns whether it succeeded. Ends the servers that it leaves, which would disturb the next one."""
    name, *arguments = shlex.split(script)
    command = ["timeout", str(SCRIPT_TIMEOUT_S), sys.executable, "-u", f"tests/bench/{name}", *arguments]
    with log.open("a") as output:
        print(f"$ {script}", file=output, flush=True)
        process = subprocess.Popen(command, cwd=ROOT, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
    try:
        while (pid := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOWAIT).si_pid) != process.pid:
            os.waitpid(pid, 0)
        return process.wait() == 0
    finally:
        while children := psutil.Process().children():
            with contextlib.suppress(psutil.NoSuchProcess):
                children[0].kill()
                children[0].wait()


def measure(name: str) -> bool:
    """Runs a section, and records it if it succeeds."""
    log = RECORDS / f"{name}.log"
    log.write_text("")
    before_s = clocks_s()
    if not all(run(script, log) for script in SECTIONS[name]) or not tables_in(log.read_text()):
        print(f"{name} failed: {log.read_text().splitlines()[-1]} (see {log})", flush=True)
        return False
    took_s, others_s, stolen_s = (now - was for now, was in zip(clocks_s(), before_s, strict=True))
    commit = subprocess.getoutput(shlex.join(["git", "-C", str(ROOT), "describe", "--always", "--dirty"]))
    record = Record(setup(), commit, took_s, others_s, stolen_s, log.read_text())
    log.with_suffix(".json").write_text(json.dumps(record._asdict(), indent=2))
    print(f"{name}: {took_s:.0f} s; other processes took {others_s / took_s:.1%} of a core", flush=True)
    return True


def conditions(records: dict[str, Record]) -> str:
    """Says so if the page mixes versions or machines."""
    groups: dict[str, list[str]] = {}
    for name in SECTIONS:
        groups.setdefault(records[name].setup if name in records else "an earlier run", []).append(name)
    lines = []
    for source, names in groups.items():
        subject = "All figures" if len(groups) == 1 else f"The figures for {', '.join(names)}"
        lines.append(f"{subject} are from {source}.")
    minutes = sum(each.took_s for each in records.values()) / 60
    others = max(each.others_s / each.took_s for each in records.values())
    stolen = max(each.stolen_s / each.took_s for each in records.values())
    load = (
        f"In any section, other processes took up to {others:.1%} of a core, and the hypervisor {stolen:.1%}."
    )
    return "\n".join([*lines, f"Measuring took {minutes:.0f} minutes. {load.replace('%', ' %')}"])


def write_page() -> None:
    paths = [RECORDS / f"{name}.json" for name in SECTIONS]
    records = {path.stem: Record(**json.loads(path.read_text())) for path in paths if path.exists()}
    if not records:
        raise SystemExit(f"bench: {RECORDS} has no results")
    results = {name: tables_in(record.output) for name, record in records.items()}
    page = PAGE.read_text()
    for name, block in [*blocks(results), ("conditions", conditions(records))]:
        before, mark, rest = page.partition(f"<!-- figures: {name} -->")
        if not mark:
            raise SystemExit(f"bench: {PAGE} has no place for {name}")
        text = re.sub(r"\b(shoal|valkey|redis)(-server)?\b", lambda found: found[1].title(), block)
        page = f"{before}{mark}\n\n{text}\n\n{rest[rest.index('<!-- end -->') :]}"
    PAGE.write_text(page)
    if "requests" in results:
        PAGE.with_suffix(".svg").write_text(chart(charted(*results["requests"])))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("sections", nargs="*", help=f"default: {' '.join(SECTIONS)}")
    parser.add_argument("--page-only", action="store_true", help="measure nothing, and use the last results")
    options = parser.parse_args()
    if unknown := [name for name in options.sections if name not in SECTIONS]:
        parser.error(f"no section {unknown[0]}; choose from {', '.join(SECTIONS)}")
    if options.page_only and options.sections:
        parser.error("--page-only takes no sections")
    # Detached nodes then remain our descendants, so their CPU does not count as that of other processes.
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    RECORDS.mkdir(parents=True, exist_ok=True)
    failed = [] if options.page_only else [name for name in options.sections or SECTIONS if not measure(name)]
    write_page()
    if failed:
        raise SystemExit(
            f"bench: some sections keep their old figures: make figures ONLY='{' '.join(failed)}'"
        )


if __name__ == "__main__":
    main()
