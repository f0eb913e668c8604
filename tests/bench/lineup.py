"""Shoal beside all its peers (peer.py) in one run."""

import functools
import random
import socket
from collections.abc import Mapping

from peer import PEERS, SHOAL, peer_version


@functools.cache
def peers() -> dict[str, str]:
    """The path of each, by its name as people write it: `valkey 9.1.0`."""
    return {peer_version(path): path for path in PEERS}


def lineup() -> dict[str, list[str]]:
    """The command of each server by its name; the first is `shoal`."""
    return {"shoal": SHOAL, **{name: [path] for name, path in peers().items()}}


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
