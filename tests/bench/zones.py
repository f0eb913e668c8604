"""What a durable cluster serves after it loses a whole zone under load, and whether it loses writes.

    python tests/bench/zones.py

Each zone of each layout is killed with SIGKILL in a new cluster, while one client per shard adds numbers to a
set. Times run from the signal until every shard has served a read, and a write.
"""

import json
import os
import signal
import tempfile
import threading
import time
from itertools import compress, count

from local_cluster import PERIOD_S, Link, ctl, key_of, wait_for

LAYOUTS = {
    "--nodes 3 --replicas 2 --zones a,b,c": "abc",
    "--nodes 6 --replicas 2 --zones a,b,c": "abc",
    "--nodes 9 --replicas 2 --zones a,b,c": "abc",
    "--nodes 4 --replicas 1 --zones a,b --witness": "ab",
}
WRITES_BEFORE = 200
WATCH_S = 6.0


class Writer(threading.Thread):
    """Adds numbers to one key, on whichever node accepts them."""

    def __init__(self, key: str, ports: list[int]) -> None:
        super().__init__(daemon=True)
        self.key, self._ports = key, ports
        self.acknowledged: list[tuple[int, float, float]] = []  # number, sent, answered
        self.stop = threading.Event()

    def run(self) -> None:
        links = [Link(port) for port in self._ports]
        for number in count():
            sent_s = time.monotonic()
            if ask_any(links, "SADD", self.key, str(number)) is not None:
                self.acknowledged.append((number, sent_s, time.monotonic()))
            if self.stop.wait(PERIOD_S):
                return

    def first_write_s(self, since_s: float) -> float | None:
        return next((at_s for _, sent_s, at_s in self.acknowledged if sent_s > since_s), None)


def ask_any(links: list[Link], *args: str) -> int | None:
    """The first integer reply. The node that gave it is asked first next time."""
    for at, link in enumerate(links):
        if (reply := link.ask(*args) or "").startswith(":"):
            links.insert(0, links.pop(at))
            return int(reply[1:])
    return None


def lose_zone(directory: str, layout: str, zone: str) -> str:
    made = ctl(
        directory,
        "create",
        "--node-option=cache=no",
        "--node-option=min-replicas-to-acknowledge=1",
        "--json",
        *layout.split(),
    )
    nodes = json.loads(made)["nodes"]
    ports = [int(node["address"].rpartition(":")[2]) for node in nodes]
    writers = [Writer(key_of(*node["slots"][0]), ports) for node in nodes if node["slots"]]
    for writer in writers:
        writer.start()
    wait_for(lambda: all(len(each.acknowledged) >= WRITES_BEFORE for each in writers), "all shards write")
    is_there = [f"availability_zone:{zone}\r" in (Link(port).ask("INFO", "server") or "") for port in ports]
    assert any(is_there)
    for node in compress(nodes, is_there):
        os.kill(node["pid"], signal.SIGKILL)
    killed_s = time.monotonic()
    links = [Link(port) for port in ports]
    wait_for(lambda: all(ask_any(links, "SCARD", each.key) for each in writers), "all shards serve reads")
    read_s = time.monotonic() - killed_s
    while time.monotonic() < killed_s + WATCH_S and not all(w.first_write_s(killed_s) for w in writers):
        time.sleep(0.05)
    for writer in writers:
        writer.stop.set()
        writer.join()
    times = [at_s - killed_s for each in writers if (at_s := each.first_write_s(killed_s))]
    writes = f"after {max(times):.2f} s" if len(times) == len(writers) else "refused"
    kept = [
        ask_any(links, "SISMEMBER", w.key, str(number)) for w in writers for number, _, _ in w.acknowledged
    ]
    return f"reads after {read_s:.2f} s, writes {writes}, {len(kept) - kept.count(1)} of {len(kept)} lost"


def main() -> None:
    for layout, zones in LAYOUTS.items():
        for zone in zones:
            with tempfile.TemporaryDirectory(prefix="shoal-zones-") as directory:
                try:
                    print(f"{layout}, without {zone}: {lose_zone(directory, layout, zone)}", flush=True)
                finally:
                    ctl(directory, "destroy", "--yes")


if __name__ == "__main__":
    main()
