"""The servers that Shoal is measured beside: the newest Valkey and Redis (`make peers`), else what is on the
PATH. A benchmark with one peer takes the first. SHOAL_BENCH_PEER names another one by its path.
"""

import os
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).parents[1] / "support"))

from programs import find, missing


def _peers() -> list[str]:
    if named := os.environ.get("SHOAL_BENCH_PEER"):
        return [named]
    newest = filter(None, map(find, ("valkey-9/valkey-server", "redis-8/redis-server")))
    return list(newest) or [find("valkey-server") or "redis-server"]


SHOAL = [sys.executable, "-m", "node"]
PEERS = _peers()
PEER = PEERS[:1]
COMMANDS = {"shoal": SHOAL, "peer": PEER}


def demand(*programs: str) -> None:
    """Ends the benchmark where one of them is not installed."""
    if reason := missing(*programs):
        raise SystemExit(f"bench: {reason}")


def peer_version(peer: str = PEERS[0]) -> str:
    """As people write it: `valkey 8.0.1`."""
    told = subprocess.run([peer, "--version"], capture_output=True, text=True, check=True).stdout
    name, _, rest = told.partition(" server v=")
    return f"{name.split()[0].lower()} {rest.split()[0]}"
