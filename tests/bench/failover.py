"""The table of ordinary failures (tests/support/failures), for Shoal and Valkey with default timeouts.

    python tests/bench/failover.py [--only 'six nodes, primary'] [--side-by-side 4] [--report-only]

Beside Shoal's default mode, Valkey syncs every write. It fails if a cell misses its bound, or is worse than
Valkey's. The nodes' logs stay in build/failures.
"""

import argparse
import math
import shutil
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from peer import PEER, demand
from tables import Table, heading, markdown, row

from failures.cells import (
    CELLS,
    CLUSTER_CLIENT,
    IN_FLIGHT_S,
    PROXY_CLIENT,
    UNNOTICED_S,
    Cell,
    Event,
    Outcome,
    Target,
    misses,
)
from failures.measuring import measure

LOGS = Path(__file__).resolve().parents[2] / "build" / "failures"


class Pair(NamedTuple):
    shoal: Outcome
    valkey: Outcome


def run(cell: Cell, peer: str | None) -> Outcome:
    server = "valkey" if peer else "shoal"
    directory = LOGS / server / "-".join(cell).replace(" ", "-")
    directory.mkdir(parents=True)
    outcome = measure(cell, directory, peer)
    clients = [
        f"{name}: {seconds(outcome.longest_call_s[name])} {' '.join(sorted(errors))}".strip()
        for name, errors in outcome.errors.items()
    ]
    times = outage(outcome), seconds(outcome.start_s), seconds(outcome.others_s), loss(outcome)
    print(row(cell, server, *times, "; ".join(clients)) + "\n", end="", flush=True)
    return outcome


def worse(ours: Outcome, theirs: Outcome) -> Iterator[str]:
    if ours.outage_s > theirs.outage_s + UNNOTICED_S:
        yield "a longer outage"
    if ours.others_s > theirs.others_s + UNNOTICED_S:
        yield "other shards stop for longer"
    if ours.lost_s > theirs.lost_s + IN_FLIGHT_S and not theirs.lost_replicated:
        yield "more lost writes"
    if ours.errors[CLUSTER_CLIENT] and not theirs.errors[CLUSTER_CLIENT]:
        yield f"{CLUSTER_CLIENT} raises {' and '.join(sorted(ours.errors[CLUSTER_CLIENT]))}"


def seconds(time_s: float) -> str:
    return "never" if math.isinf(time_s) else f"{time_s:.1f}"


def outage(outcome: Outcome) -> str:
    return f"+{seconds(outcome.after_return_s)}" if outcome.awaited_return else seconds(outcome.outage_s)


def loss(outcome: Outcome) -> str:
    if outcome.lost_replicated:
        return "unsaved"
    return seconds(max(outcome.lost_s, 0.1)) if outcome.lost_s else "0"


def grid(results: dict[Cell, Pair], show: Callable[[Outcome], str]) -> Table:
    rows: dict[str, dict[Event, str]] = defaultdict(dict)
    for cell, pair in results.items():
        rows[f"{cell.setup}: {cell.target}"][cell.event] = " / ".join(map(show, pair))
    return [["", *Event], *([name, *(cells.get(each, "") for each in Event)] for name, cells in rows.items())]


def outages(results: dict[Cell, Pair]) -> Table:
    others = []
    for event in Event:
        pairs = [pair for cell, pair in results.items() if cell.event is event]
        others.append(" / ".join(seconds(max(e.others_s for e in side)) for side in zip(*pairs, strict=True)))
    return [*grid(results, outage), ["the other shards, at worst", *others]]


def losses(results: dict[Cell, Pair]) -> Table:
    head, *body = grid(results, loss)
    return [head, *(cells for cells in body if set(cells[1:]) - {"", "0 / 0"})]


def errors(results: dict[Cell, Pair]) -> Table:
    groups: dict[str, list[Pair]] = {"a replica": [], "a primary": [], "a cache's primary": []}
    for cell, pair in results.items():
        if cell.target is Target.REPLICA:
            name = "a replica"
        elif cell.has_successor:
            name = "a cache's primary" if cell.setup.cache else "a primary"
        else:
            name = "a whole shard, or all"
        groups.setdefault(name, []).append(pair)
    table = [["what fails (cases)", CLUSTER_CLIENT, PROXY_CLIENT, f"{CLUSTER_CLIENT} with Valkey"]]
    for name, pairs in groups.items():
        columns = [
            Counter(error for pair in pairs for error in sorted(pair[side].errors[client]))
            for side, client in ((0, CLUSTER_CLIENT), (0, PROXY_CLIENT), (1, CLUSTER_CLIENT))
        ]
        texts = [", ".join(f"{error} ({count})" for error, count in each.most_common()) for each in columns]
        table.append([f"{name} ({len(pairs)})", *(text or "none" for text in texts)])
    return table


def findings(results: dict[Cell, Pair]) -> Table:
    rows = [
        [str(cell), "; ".join(misses(cell, pair.shoal)), "; ".join(worse(*pair))]
        for cell, pair in results.items()
    ]
    return [
        ["case", "misses its bound", "is worse than in Valkey"],
        *(each for each in rows if any(each[1:])),
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--only", default="", help="the cells whose names contain this")
    parser.add_argument("--side-by-side", type=int, default=4, help="more disturb each other's times")
    parser.add_argument("--report-only", action="store_true", help="succeed whatever the cells show")
    options = parser.parse_args()
    demand("ip", "unshare", "nsenter")
    shutil.rmtree(LOGS, ignore_errors=True)
    print(heading("case", "server", "outage", "start", "others", "lost", "longest call, and errors"))
    with ThreadPoolExecutor(options.side_by_side) as pool:
        cells = [cell for cell in CELLS if options.only in str(cell)]
        runs = {cell: [pool.submit(run, cell, peer) for peer in (None, *PEER)] for cell in cells}
    results = {cell: Pair(*(each.result() for each in both)) for cell, both in runs.items()}
    for table in (outages, losses, errors, findings):
        print(f"\n{markdown(table(results))}")
    if findings(results)[1:] and not options.report_only:
        raise SystemExit("bench: some cells miss their bounds, or are worse than Valkey's")


if __name__ == "__main__":
    main()
