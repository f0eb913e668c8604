"""The time, CPU and memory that ctl needs to import, restore and verify many keys.

    python tests/bench/verify.py [KEYS [DATA ...]]

The source is an idle Shoal node, and the target has three primaries. ctl's CPU includes its start. There are
KEYS short strings, and half as many hashes of ten fields, or keys of five types of which half have a TTL.
"""

import json
import os
import subprocess
import sys
import time
from pathlib import Path

from live_import import cpu_s
from tables import heading, row

from shoal import testing

CONFIG = {"repl-diskless-sync-delay": 0, "cluster-node-timeout": 60_000, "save": "", "appendonly": "no"}
CTL = Path(sys.executable).with_name("ctl")
RSS_UNIT_BYTES = 1 if sys.platform == "darwin" else 1024
STEP_KEYS = 50_000
FILL = """
local types, has_ttls = tonumber(ARGV[3]), ARGV[4] == '1'
for n = tonumber(ARGV[1]), tonumber(ARGV[2]) do
    local key, kind, items = 'key:' .. n, types > 0 and n % types or 1, {}
    for at = 1, kind == 1 and 0 or 10 do
        items[2 * at - 1], items[2 * at] = kind == 4 and at or 'field' .. at, 'value:' .. (n * 7919 + at)
    end
    if kind == 1 then redis.call('SET', key, 'value:' .. n)
    else redis.call(({[0] = 'HSET', '', 'RPUSH', 'SADD', 'ZADD'})[kind], key, unpack(items)) end
    if has_ttls and n % 2 == 0 then redis.call('EXPIRE', key, 3600 + n % 86400) end
end
"""
DATA = {"strings": (1, 0, 0), "hashes": (2, 1, 0), "mixed": (2, 5, 1)}
"""By what KEYS is divided, and the last two arguments of FILL."""


def measure(data: str, keys: int) -> None:
    with testing.Node(config=CONFIG) as source, testing.Cluster(replicas=0, config=CONFIG) as target:
        os.environ["XDG_STATE_HOME"] = str(target.directory)
        pids = [node.pid for node in (source, *target.nodes)]
        for at in range(0, keys, STEP_KEYS):
            source.call("EVAL", FILL, 0, at, min(at + STEP_KEYS, keys) - 1, *DATA[data][1:])
        source.call("SAVE")
        file, backup = source.directory / "dump.rdb", target.directory / "backup"

        def run(title: str, *arguments: str | Path, from_empty: bool = False) -> None:
            for node in target.nodes if from_empty else ():
                node.call("FLUSHALL", "SYNC")
            argv = [CTL, "cluster", *arguments, "--addr", target.nodes[0].address, "--json"]
            before_s, start_s = cpu_s(pids), time.monotonic()
            with subprocess.Popen(argv, stdout=subprocess.PIPE) as ctl:
                output = ctl.stdout.read()
                _, status, usage = os.wait4(ctl.pid, 0)
            assert status == 0, output
            times_s = usage.ru_utime + usage.ru_stime, cpu_s(pids) - before_s, time.monotonic() - start_s
            peak = f"{usage.ru_maxrss * RSS_UNIT_BYTES / 1e6:.0f} MB"
            if (paused_ms := json.loads(output).get("paused_ms")) is not None:
                title += f" (pause: {paused_ms} ms)"
            if title:
                print(
                    row(f"{keys:,} {data}", title, *(f"{each:.2f} s" for each in times_s), peak), flush=True
                )

        run("import of a file", "import", file, "--yes")
        run("verify", "verify", source.address)
        run("", "backup", backup)
        run("restore", "restore", backup, "--yes", from_empty=True)
        run("import with cutover", "import", source.address, "--cutover", "--yes", from_empty=True)


def main(keys: str = "1000000", *chosen: str) -> None:
    print(heading("keys", "task", "ctl's CPU", "nodes' CPU", "duration", "ctl's peak memory"))
    for data in chosen or DATA:
        measure(data, int(keys) // DATA[data][0])


if __name__ == "__main__":
    main(*sys.argv[1:])
