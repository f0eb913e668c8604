"""For the clusters of the `create` fixture in tests/ctl, which have the key `a`."""

from collections.abc import Callable
from typing import Any

from redis import Redis

from gossip.slots import key_slot
from programs import program

Create = Callable[..., int]
SETSLOT = f"CLUSTER SETSLOT {key_slot(b'a')}"


def send(port: int, *lines: str) -> Any:
    """The reply to the last line."""
    with Redis(port=port, decode_responses=True, protocol=2) as client:
        return [client.execute_command(*line.split()) for line in lines][-1]


def kill_command(port: int) -> str:
    """A shell command that kills the node, and waits until its files are closed."""
    pid = f"$({program('redis-cli')} -p {port} INFO server | grep ^process_id: | tr -dc 0-9)"
    return f"pid={pid}; kill -9 $pid; while ls /proc/$pid/task/*/fd/* >/dev/null 2>&1; do :; done"


def half_move(source: int, target: int, *options: str) -> None:
    """Migrates the key, and leaves its slot open."""
    send(target, f"{SETSLOT} IMPORTING {send(source, 'CLUSTER MYID')}")
    send(source, f"{SETSLOT} MIGRATING {send(target, 'CLUSTER MYID')}")
    send(source, f"MIGRATE 127.0.0.1 {target} a 0 60000 {' '.join(options)}")
