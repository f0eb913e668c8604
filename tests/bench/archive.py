"""The lag of `archive` under steady writes, and its cost to a primary beside that of a replica.

    python tests/bench/archive.py [SECONDS [WRITES_PER_SECOND]]

One primary gets all writes: SETs of 32 bytes to random keys. The lag is the age of the last fsynced
checkpoint as the node knows it, so it includes the time between two reports.
"""

import random
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import hiredis
import psutil

sys.path.insert(0, str(Path(__file__).parents[1] / "support"))

from archiving import Archiver, now_ms
from connections import raw_client
from shoal import testing
from waiting import wait_until

PIPELINE = 20
KEYS = 100_000


def cpu_s(pid: int) -> float:
    return sum(psutil.Process(pid).cpu_times()[:2])


def measure(title: str, seconds: int, rate: int, *, replicas: int, archives: bool) -> None:
    with ExitStack() as stack:
        [primary] = stack.enter_context(testing.Cluster(shards=1, replicas=replicas)).primaries
        client = raw_client(primary)

        def archived_until_ms() -> int:
            return int(client.call("CONFIG", "GET", "cluster-archived-until")[1])

        pids = {"primary": primary.pid}
        if archives:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()), "backups")
            pids["ctl"] = stack.enter_context(Archiver(folder, "--addr", primary.address)).process.pid
            wait_until(lambda: now_ms() - archived_until_ms() < 300)
        before, start_s, lags_ms = {name: cpu_s(pid) for name, pid in pids.items()}, time.monotonic(), []
        for sent in range(0, seconds * rate, PIPELINE):
            time.sleep(max(start_s + sent / rate - time.monotonic(), 0))
            keys = (b"key:%d" % random.randrange(KEYS) for _ in range(PIPELINE))
            client.send(b"".join(hiredis.pack_command((b"SET", key, random.randbytes(32))) for key in keys))
            assert all(client.reply() == b"OK" for _ in range(PIPELINE))
            if sent % (50 * PIPELINE) == 0:
                lags_ms.append(now_ms() - archived_until_ms())
        parts = [f"{seconds * rate / (time.monotonic() - start_s):,.0f} writes/s"]
        parts += [
            f"{name} {(cpu_s(pid) - before[name]) / seconds:.1%} of a core" for name, pid in pids.items()
        ]
        if archives:
            parts.append(f"lag median {statistics.median(lags_ms):.0f} ms, max {max(lags_ms)} ms")
        print(f"{title}: {'; '.join(parts)}")


def main(seconds: int = 20, rate: int = 20_000) -> None:
    measure("one replica", seconds, rate, replicas=1, archives=False)
    measure("two replicas", seconds, rate, replicas=2, archives=False)
    measure("one replica and the archiver", seconds, rate, replicas=1, archives=True)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
