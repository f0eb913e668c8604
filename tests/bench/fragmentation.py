"""Resident memory above the empty process after keys have come and gone, beside the peers (lineup.py).

    python tests/bench/fragmentation.py [--only deletion,churn] [--seconds 600] [--alone]

deletion  80 % of the keys are deleted at random. Peers get `activedefrag yes` and eager thresholds.
churn     a full cache is overwritten for `--seconds`: value sizes drift from about 60 bytes to 4 KB and
          back once, half of the keys expire, and some clients read their replies late.

The peak in ten minutes of churn should be at most 1.15 times `maxmemory`. A shorter run drifts faster.
"""

import argparse
import math
import random
import time
from collections.abc import Iterator
from contextlib import closing

import hiredis
from dumps import Words, fill, own_cpu_s, running
from lineup import lineup
from memory import resident_bytes
from snapshots import Client, Server

MB = 1 << 20
KEYS = 1_000_000
SETTLED_S = 4  # without a further fall
EAGER = ("activedefrag", "yes", "active-defrag-ignore-bytes", "4mb", "active-defrag-threshold-lower", "5")
MAXMEMORY_BYTES = 100 * MB
BATCH = 500
SLOW_READERS = 5


def defragmenting_client(server: Server) -> Client:
    """A peer without jemalloc refuses the directives, and is measured without them."""
    client = Client(server.port)
    if server.name != "shoal":
        client.call("CONFIG", "SET", *EAGER)
    return client


def deletion(server: Server, _arguments: argparse.Namespace) -> str:
    client, empty_bytes = defragmenting_client(server), resident_bytes(server)
    fill([client], (("SET", f"key:{number}", "v" * 100) for number in range(KEYS)))
    full_bytes = resident_bytes(server)
    fill(
        [client], (("DEL", f"key:{number}") for number in random.Random(1).sample(range(KEYS), KEYS * 4 // 5))
    )
    least_bytes, start_s, start_cpu_s = full_bytes, time.monotonic(), own_cpu_s(server)
    fell_s = start_s
    while time.monotonic() - fell_s < SETTLED_S:
        time.sleep(0.1)
        if (now_bytes := resident_bytes(server)) < least_bytes - MB // 4:
            least_bytes, fell_s = now_bytes, time.monotonic()
    return (
        f"{(full_bytes - empty_bytes) / MB:.0f} → {(resident_bytes(server) - empty_bytes) / MB:.0f} MB "
        f"after {fell_s - start_s:.1f} s and {own_cpu_s(server) - start_cpu_s:.2f} s of CPU"
    )


def _writes(rng: random.Random, progress: float) -> Iterator[Words]:
    typical_bytes = 60 * 2 ** (3 - 3 * math.cos(2 * math.pi * progress))
    for _ in range(BATCH):
        write = "SET", f"key:{rng.randrange(4 * KEYS)}", "v" * int(typical_bytes * (0.5 + 1.5 * rng.random()))
        yield (*write, "PX", str(rng.randrange(1000, 30_000))) if rng.random() < 0.5 else write


def churn(server: Server, arguments: argparse.Namespace) -> str:
    client, empty_bytes, rng = defragmenting_client(server), resident_bytes(server), random.Random(1)
    client.call("CONFIG", "SET", "maxmemory", MAXMEMORY_BYTES, "maxmemory-policy", "allkeys-lru")
    readers: list[Client] = []
    peak_bytes = batches = 0
    start_s = time.monotonic()
    while (passed_s := time.monotonic() - start_s) < arguments.seconds:
        fill([client], _writes(rng, passed_s / arguments.seconds))
        batches += 1
        if batches % 100 == 0:
            client.call("SET", "page", "p" * 10_000)
            readers.append(Client(server.port))
            readers[-1].socket.sendall(hiredis.pack_command(("GET", "page")) * 500)
        if len(readers) > SLOW_READERS:
            with closing(readers[0].socket):
                for _ in range(500):
                    readers[0].reply()
            del readers[0]
        peak_bytes = max(peak_bytes, resident_bytes(server) - empty_bytes)
        time.sleep(max(0.0, batches * BATCH / arguments.rate - passed_s))
    ratio = peak_bytes / MAXMEMORY_BYTES
    return f"peak {ratio:.2f} times maxmemory at {batches * BATCH / passed_s:,.0f} writes a second"


ROWS = {"deletion": deletion, "churn": churn}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--only", default=",".join(ROWS), help="of: " + ", ".join(ROWS))
    parser.add_argument("--seconds", type=float, default=120, help="of churn")
    parser.add_argument("--rate", type=float, default=50_000, help="writes a second in the churn, at most")
    parser.add_argument("--alone", action="store_true", help="without the peers")
    arguments = parser.parse_args()
    for row in arguments.only.split(","):
        for name, command in lineup().items():
            if name == "shoal" or not arguments.alone:
                with running(name, command) as server:
                    print(f"{row}, {name}: {ROWS[row](server, arguments)}", flush=True)


if __name__ == "__main__":
    main()
