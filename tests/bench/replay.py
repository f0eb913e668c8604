"""How fast `restore --at` replays an archive, before it writes anything.

    python tests/bench/replay.py [KEYS [WRITES]]

Writes are SETs of 32 bytes to random keys of three primaries. CPU time includes the temporary node's.
"""

import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

import psutil

sys.path.insert(0, str(Path(__file__).parents[1] / "support"))

from archiving import Archiver
from shoal.testing import Cluster


def measure(title: str, folder: Path, address: str, *options: str) -> None:
    command = ["cluster", "restore", str(folder), "--addr", address, "--replace", "--dry-run", *options]
    ctl = psutil.Popen([Path(sys.executable).with_name("ctl"), *command], stdout=subprocess.DEVNULL)
    start_s, cpu_s, peak_bytes = time.monotonic(), {}, 0
    while ctl.poll() is None:
        with suppress(psutil.NoSuchProcess):
            peak_bytes = max(peak_bytes, ctl.memory_info().rss)
            cpu_s |= {each.pid: sum(each.cpu_times()[:2]) for each in (ctl, *ctl.children(recursive=True))}
        time.sleep(0.05)
    assert ctl.returncode == 0
    print(
        f"{title}: {time.monotonic() - start_s:.1f} s, {sum(cpu_s.values()):.1f} s of CPU "
        f"({cpu_s[ctl.pid]:.1f} s and {peak_bytes >> 20} MB in ctl)"
    )


def main(keys: int = 100_000, writes: int = 3_000_000) -> None:
    cluster = Cluster(replicas=0, config={"cluster-node-timeout": 60_000})
    with cluster, tempfile.TemporaryDirectory() as home:
        folder, node = Path(home, "backups"), cluster.nodes[0]
        with Archiver(folder, "--addr", node.address) as archiver:
            measure("no writes", folder, node.address, "--at", "latest")
            for tag in "abc":  # one on each shard
                options = f"-p {cluster.primary_of(tag).port} -c 1 -P 100 -r {keys // 3} -n {writes // 3}"
                load = ["redis-benchmark", *options.split(), "SET", f"{{{tag}}}:__rand_int__", "x" * 32]
                subprocess.run(load, check=True, capture_output=True)
            moment = archiver.moment()
            for each in cluster.primaries:
                each.call("FLUSHALL")
            archiver.moment()
        measure(f"--at after {writes:,} writes", folder, node.address, "--at", str(moment))
        measure("--before-flush", folder, node.address, "--before-flush")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
