"""How fast `ctl cluster history` reads an archive, and in how much memory.

    python tests/bench/history.py [WRITES [VALUE_BYTES]]

The writes are SETs on one shard. One in a hundred goes to the key `hot`. The times include ctl's start.
"""

import os
import socket
import subprocess
import sys
from pathlib import Path

from verify import CONFIG, CTL, RSS_UNIT_BYTES

from node.resp.client import encode_command
from shoal import testing

sys.path.append(str(Path(__file__).parents[1] / "support"))

from archiving import Archiver

BATCH = 100
STEP_BYTES = 20_000_000


def main(writes: int = 3_000_000, value_bytes: int = 100) -> None:
    keys = ["hot", *(f"key:{number}" for number in range(1, BATCH))]
    batch = b"".join(encode_command(["SET", key, "x" * value_bytes]) for key in keys)
    with testing.Cluster(shards=1, replicas=0, config=CONFIG) as cluster:
        [node], folder = cluster.nodes, cluster.directory / "backups"
        with (
            Archiver(folder, "--addr", node.address) as archiver,
            socket.create_connection((node.host, node.port)) as connection,
        ):
            for number in range(writes // BATCH):
                connection.sendall(batch)
                assert connection.recv(5 * BATCH, socket.MSG_WAITALL) == b"+OK\r\n" * BATCH
                if number % max(1, STEP_BYTES // len(batch)) == 0:
                    archiver.moment()
            node.call("FLUSHALL")
            archiver.moment()
        for options in (["--flushes"], ["--key", "cold"], ["--key", "hot"]):
            measure(folder, options, writes // BATCH * len(batch) / 1e6)


def measure(folder: Path, options: list[str], size_mb: float) -> None:
    with subprocess.Popen([CTL, "cluster", "history", folder, *options], stdout=subprocess.PIPE) as ctl:
        lines = sum(1 for _ in ctl.stdout)
        _, status, usage = os.wait4(ctl.pid, 0)
    assert status == 0
    cpu_s = usage.ru_utime + usage.ru_stime
    print(
        f"{' '.join(options)}: {size_mb:.0f} MB in {cpu_s:.1f} s of CPU, {size_mb / cpu_s:.0f} MB/s; "
        f"{lines:,} lines; peak memory {usage.ru_maxrss * RSS_UNIT_BYTES / 1e6:.0f} MB"
    )


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
