"""Memory and CPU with string-compression, beside the same node without it and Valkey (lineup.py).

    python tests/bench/compressed_strings.py GEOJSON HTML_FOLDER [--megabytes 100] [--only JSON,HTML]

The values are the features of a GeoJSON file, as JSON and pickled; HTML pages; and random bytes, raw and in
base64. They repeat under different keys, so each source must be much larger than a dictionary's 64 KB.
Requests come in pipelines of 16, to each server in turn; a figure is the median of five rounds.
"""

import argparse
import base64
import json
import pickle
import random
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from dumps import Words, fill, own_cpu_s, running
from lineup import lineup
from memory import resident_bytes
from snapshots import Client, Server
from tables import markdown

ROUNDS, PIPELINE, REQUESTS = 5, 16, 20_000


def kinds(geojson: Path, pages: Path) -> dict[str, list[bytes]]:
    features = json.loads(geojson.read_bytes())["features"]
    return {
        "JSON": [json.dumps(each).encode() for each in features],
        "pickles": [pickle.dumps(each) for each in features],
        "HTML": [path.read_bytes() for path in sorted(pages.glob("*.html"))],
        "random": [random.randbytes(1000) for _ in range(REQUESTS)],
        "base64": [base64.b64encode(random.randbytes(750)) for _ in range(REQUESTS)],
    }


def background_s(client: Client) -> float:
    return int(client.info("memory").get("compression_cpu_milliseconds", 0)) / 1000


def ratios(on: Server, off: Server, requests: list[Words]) -> tuple[float, float]:
    """The ratio of all CPU time, and that without the work in the background."""

    def cpu_s(server: Server) -> tuple[float, float]:
        client = Client(server.port)
        before = own_cpu_s(server), background_s(client)
        for at in range(0, len(requests), PIPELINE):
            fill([client], iter(requests[at : at + PIPELINE]))
        return own_cpu_s(server) - before[0], background_s(client) - before[1]

    rounds = [(*cpu_s(on), cpu_s(off)[0]) for _ in range(ROUNDS)]
    return median(all_s / off_s for all_s, _, off_s in rounds), median((a - b) / c for a, b, c in rounds)


def settle(client: Client) -> None:
    """Waits until nothing more shrinks."""
    saved = None
    while saved != (saved := client.info("memory")["compression_saved_bytes"]):
        time.sleep(2)
    shrinks = int(saved) > 1 << 20  # else the walk is throttled, and takes minutes
    while shrinks and client.info("memory")["compression_running"] != "0":  # a trial saves nothing
        time.sleep(0.1)
    while client.info("memory")["active_defrag_running"] != "0":
        time.sleep(0.1)


def load_s(server: Server) -> float:
    client = Client(server.port)
    client.call("SAVE")
    before_s = own_cpu_s(server)
    assert client.call("DEBUG", "RELOAD", "NOSAVE") == b"OK"
    return own_cpu_s(server) - before_s


def measure(values: list[bytes], size_bytes: int) -> dict[str, str]:
    mean_bytes = sum(map(len, values)) // len(values)
    writes = [("SET", f"key:{at}", values[at % len(values)]) for at in range(size_bytes // mean_bytes)]
    shoal = [*lineup()["shoal"], "--enable-debug-command", "yes"]
    valkey = next(command for name, command in lineup().items() if "valkey" in name)
    with ExitStack() as stack:
        commands = ([*shoal, "--string-compression", "yes"], shoal, valkey)
        on, off, _ = servers = [stack.enter_context(running("server", each)) for each in commands]
        clients, empty = [Client(each.port) for each in servers], list(map(resident_bytes, servers))
        fill(clients, iter(writes))
        settle(clients[0])
        grown = [resident_bytes(server) - before for server, before in zip(servers, empty, strict=True)]
        used = [int(client.info("memory")["used_memory"]) for client in clients]
        work_s = background_s(clients[0])
        some = random.choices(writes, k=REQUESTS)
        cold = ratios(on, off, [("GET", key) for _, key, _ in some])[0]
        hot = ratios(on, off, [("GET", key) for _, key, _ in some[:10]] * (REQUESTS // 10))[0]
        whole, own = ratios(on, off, some)
        return {
            "mean size, bytes": f"{mean_bytes:,}",
            "used memory, ratio to Valkey": f"{used[0] / used[2]:.2f}",
            "resident memory, ratio to Valkey": f"{grown[0] / grown[2]:.2f}",
            "CPU of GET": f"{cold:.2f}",
            "CPU of GET, ten hot keys": f"{hot:.2f}",
            "CPU of SET": f"{own:.2f}",
            "CPU of SET, with the background work": f"{whole:.2f}",
            "seconds to compress all": f"{work_s:.1f}",
            "longest slice, µs": clients[0].info("memory")["compression_longest_slice_usec"],
            "seconds to load; without compression": f"{load_s(on):.1f}; {load_s(off):.1f}",
        }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("geojson", type=Path)
    parser.add_argument("pages", type=Path)
    parser.add_argument("--megabytes", type=int, default=100)
    parser.add_argument("--only", default="JSON,pickles,HTML,random,base64")
    arguments = parser.parse_args()
    values, names = kinds(arguments.geojson, arguments.pages), arguments.only.split(",")
    if not values["HTML"]:
        raise SystemExit(f"bench: {arguments.pages} has no HTML pages")
    columns = [measure(values[name], arguments.megabytes << 20) for name in names]
    print(markdown([["", *names], *([what, *(each[what] for each in columns)] for what in columns[0])]))


if __name__ == "__main__":
    main()
