"""A cluster node on a full disk keeps running, and keeps nodes.conf current."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest
import redis

from waiting import wait_until


def answers(client: redis.Redis) -> bool:
    with suppress(redis.ConnectionError):
        return client.ping()
    return False


@pytest.fixture
def node(
    private_network: list[str], free_port: Callable[[], int], tmp_path: Path
) -> Iterator[tuple[redis.Redis, Path]]:
    """A client, and the node's disk of 1 MB. That needs the same right to namespaces as a network."""
    port, mount = free_port(), 'mount -t tmpfs -o size=1m disk "$0" && exec "$@" --dir "$0"'
    command = [sys.executable, "-m", "node", "--port", str(port), "--bind", "127.0.0.1"]
    command += ["--cluster-enabled", "yes"]
    prefix = ["unshare", "--map-root-user", "--mount", "sh", "-c", mount, tmp_path]
    with subprocess.Popen([*prefix, *command]) as process, redis.Redis(port=port) as client:
        try:
            wait_until(lambda: answers(client))
            yield client, Path(f"/proc/{process.pid}/root{tmp_path}")
        finally:
            process.kill()


def test_nodes_conf_changes_and_grows_on_a_full_disk(node: tuple[redis.Redis, Path]) -> None:
    client, disk = node
    for first in range(0, 6000, 200):
        with pytest.raises(OSError, match="No space"), (disk / "filler").open("ab") as filler:
            filler.write(bytes(1 << 20))
        client.execute_command("CLUSTER", "ADDSLOTS", *range(first, first + 200, 2))
        client.execute_command("CLUSTER", "SAVECONFIG")
        assert f" {first + 198}\n" in (disk / "nodes.conf").read_text()
