"""The time and memory that ctl needs to import and verify many keys, and the pause of a cut-over.

    python tests/bench/verify.py [KEYS]

The source is an idle Shoal node with short strings, and the target has three primaries.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from pathlib import Path

from live_import import cpu_s
from tables import heading, row

from shoal import testing

CONFIG = {"repl-diskless-sync-delay": 0, "enable-debug-command": "yes", "cluster-node-timeout": 60_000}
CTL = Path(sys.executable).with_name("ctl")
RSS_UNIT_BYTES = 1 if sys.platform == "darwin" else 1024
STEP_KEYS = 500_000


def main(keys: int = 1_000_000) -> None:
    with testing.Node(config=CONFIG) as source, testing.Cluster(replicas=0, config=CONFIG) as target:
        os.environ["XDG_STATE_HOME"] = str(target.directory)
        pids = [node.pid for node in (source, *target.nodes)]
        for at in range(0, keys, STEP_KEYS):
            source.call("DEBUG", "POPULATE", min(STEP_KEYS, keys - at), f"key{at // STEP_KEYS}")

        def measure(verb: str, *options: str) -> None:
            argv = ["cluster", verb, source.address, "--addr", target.nodes[0].address, "--json", *options]
            before_s, start_s = cpu_s(pids), time.monotonic()
            with subprocess.Popen([CTL, *argv], stdout=subprocess.PIPE) as ctl:
                output = ctl.stdout.read()
                _, status, usage = os.wait4(ctl.pid, 0)
            assert status == 0, output
            times_s = time.monotonic() - start_s, usage.ru_utime + usage.ru_stime, cpu_s(pids) - before_s
            peak = f"{usage.ru_maxrss * RSS_UNIT_BYTES / 1e6:.0f} MB"
            pause = f"{json.loads(output)['paused_ms']} ms" if verb == "import" else ""
            print(row(verb, *(f"{each:.1f} s" for each in times_s), peak, pause))

        print(heading(f"{keys:,} keys", "duration", "ctl's CPU", "nodes' CPU", "ctl's peak memory", "pause"))
        measure("import", "--cutover", "--yes")
        measure("verify")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
