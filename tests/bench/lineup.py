"""Shoal beside both peers in one run: the Redis and the Valkey that `make peers` installs.

Where SHOAL_BENCH_PEER names a server, or those are not installed, there is one peer: that of peer.py.
"""

from __future__ import annotations

import os
import random
import socket
import subprocess
from collections.abc import Mapping

from peer import PEER, SHOAL, find


def peers() -> dict[str, str]:
    """The path of each, by its name as people write it: `valkey 9.1.0`."""
    newest = [path for name in ("redis-8/redis-server", "valkey-9/valkey-server") if (path := find(name))]
    paths = PEER if os.environ.get("SHOAL_BENCH_PEER") or not newest else newest
    return {_name(path): path for path in paths}


def lineup() -> dict[str, list[str]]:
    """The command of each server by its name; the first is `shoal`."""
    return {"shoal": SHOAL, **{name: [path] for name, path in peers().items()}}


def _name(path: str) -> str:
    told = subprocess.run([path, "--version"], capture_output=True, text=True, check=True).stdout
    name, _, rest = told.partition(" server v=")
    return f"{name.split()[0].lower()} {rest.split()[0]}"


def best_peer(figures: Mapping[str, float]) -> str:
    """The name of the peer with the lowest figure."""
    return min((name for name in figures if name != "shoal"), key=figures.__getitem__)


def free_port() -> int:
    """A client port below 22000 whose bus port (10000 above) is free too.

    Any of them, since other benchmarks may look for one at the same time.
    """
    for port in random.sample(range(18000, 22000), 4000):
        try:
            for number in (port, port + 10000):
                with socket.socket() as probe:
                    probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                    probe.bind(("127.0.0.1", number))
        except OSError:
            continue
        return port
    raise SystemExit("bench: no free port between 18000 and 22000")
