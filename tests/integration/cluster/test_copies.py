"""Copies of a running cluster's files, started elsewhere: the original and its clients go on as before."""

import json
import os
import shutil
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from itertools import count
from pathlib import Path
from typing import Any

import pytest
import redis
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode, RedisCluster
from redis.retry import Retry

from connections import RawClient
from modes import WITH_A_REPLICA
from seeded import slow_after
from waiting import PACE_S, freeze, wait_until

DIRECTIVES = (
    "cluster-ping-interval=750",
    "cluster-node-timeout=15000",
    "min-replicas-acknowledge-timeout=60000",
)
"""An original that is silent for the node timeout is replaced by its copy."""
MODES = {"default": (), "with a replica": WITH_A_REPLICA, "cache": ("--cache",)}
CLIENT_WRITES = 10
"""Then another client begins, which asks for the map of slots."""


class Original:
    """A cluster made by ctl, and clients that write to it."""

    def __init__(self, directory: Path, ports: list[int]) -> None:
        self.directory = directory
        self.ports = ports
        self.written: list[str] = []  # keys of acknowledged writes
        self._ended = threading.Event()
        self._writer = threading.Thread(target=self._write)

    def _write(self) -> None:
        for number in count():
            first = self.ports[number % len(self.ports)]
            with (
                suppress(redis.RedisError, redis.exceptions.RedisClusterException),
                RedisCluster(startup_nodes=[ClusterNode("127.0.0.1", first)], socket_timeout=5) as client,
            ):
                for key in (f"new:{number}:{position}" for position in range(CLIENT_WRITES)):
                    if self._ended.wait(PACE_S):
                        return
                    client.set(key, number)
                    self.written.append(key)

    def __enter__(self) -> Original:
        self._writer.start()
        return self

    def __exit__(self, *_exception: object) -> None:
        self._ended.set()
        self._writer.join()

    def wait_for_writes(self) -> None:
        """Through clients of each node."""
        enough = len(self.written) + CLIENT_WRITES * (len(self.ports) + 1)
        wait_until(lambda: len(self.written) >= enough, "clients write")


def ask(port: int, *args: str) -> Any:
    with redis.Redis(port=port, decode_responses=True, retry=Retry(NoBackoff(), 0)) as node:
        return node.execute_command(*args)


def copy_whole(directory: Path, copied: Path) -> Path:
    """Raises shutil.Error when the node replaces a file meanwhile."""
    shutil.rmtree(copied, ignore_errors=True)
    return Path(shutil.copytree(directory, copied, ignore=shutil.ignore_patterns("*.tmp")))


def new_keys(ports: list[int]) -> set[str]:
    return {key for port in ports for key in ask(port, "KEYS", "new:*")}


def stored_new_keys(ports: list[int]) -> set[str]:
    """Like `new_keys`. A durable primary that does not lead refuses KEYS, as its data may be stale."""
    keys = set()
    for port in ports:
        with closing(RawClient(("127.0.0.1", port))) as node:
            node.send(b"".join(b"CLUSTER GETKEYSINSLOT %d 1000000\r\n" % slot for slot in range(16384)))
            keys.update(key.decode() for _ in range(16384) for key in node.reply())
    return {key for key in keys if key.startswith("new:")}


def members(port: int) -> set[str]:
    """The addresses that a node knows, its own included."""
    return set(ask(port, "CLUSTER NODES"))


def wait_until_refused(copies: list[int]) -> None:
    """All say whose copies they are."""
    wait_until(
        lambda: all(ask(port, "INFO", "cluster").get("cluster_copy_of") for port in copies),
        "the copies say what they are",
        not_yet=(redis.ConnectionError, redis.exceptions.BusyLoadingError),
    )


@pytest.fixture
def original(
    request: pytest.FixtureRequest, free_port: Callable[[], int], tmp_path: Path, ctl: Callable[..., str]
) -> Iterator[Original]:
    directory = tmp_path / "original"
    position = ["--dir", str(directory)]
    options = [f"--base-port={free_port()}", *(f"--node-option={each}" for each in DIRECTIVES)]
    made = json.loads(ctl("create", "--json", "--timeout", "120", *options, *MODES[request.param], *position))
    yield Original(directory, [int(each["address"].rsplit(":", 1)[1]) for each in made["nodes"]])
    ctl("destroy", "--yes", "--timeout", "0.5", *position)


@pytest.fixture
def start_copy(
    original: Original, start_node: Callable[..., object], free_port: Callable[[], int], tmp_path: Path
) -> Callable[[int], int]:
    """Starts a copy of a node's files at another port, which it returns."""

    def start(port: int) -> int:
        copied = tmp_path / f"copy-{port}"
        wait_until(
            lambda: copy_whole(original.directory / str(port), copied),
            "no file goes while all are copied",
            not_yet=(shutil.Error,),
        )
        own = free_port()
        options = ("--logfile", "", "--cluster-node-timeout", "1500")  # after which it stands aside for good
        start_node(str(copied / "node.conf"), "--dir", str(copied), *options, port=own)
        return own

    return start


@pytest.mark.parametrize("original", slow_after(1, MODES), indirect=True)
def test_clients_of_the_original_write_to_no_copy(
    original: Original, start_copy: Callable[[int], int]
) -> None:
    addresses = members(original.ports[0])
    with original:
        original.wait_for_writes()
        copies = [start_copy(port) for port in original.ports]
        known = new_keys(original.ports)
        wait_until_refused(copies)
        original.wait_for_writes()
        wait_until(
            lambda: all(ask(port, "CLUSTER INFO").get("cluster_refused_copies") for port in original.ports),
            "the originals tell of copies",
        )
    assert all(members(port) == addresses for port in original.ports)
    assert new_keys(original.ports) == set(original.written)
    assert stored_new_keys(copies) <= known  # those that were copied
    for port, copied in zip(original.ports, copies, strict=True):
        of = f"127.0.0.1:{port}"
        assert ask(copied, "INFO", "cluster")["cluster_copy_of"] == of
        assert ask(copied, "CLUSTER INFO")["cluster_state"] == "fail"
        for args in (["CLUSTER SLOTS"], ["GET", "new:0:0"]):  # which would lead to the original
            with pytest.raises(redis.RedisError, match=f"This node is a copy of the one at {of}"):
                ask(copied, *args)
        with pytest.raises(redis.RedisError, match="Can't SYNC with the copy of another node"):
            ask(copied, "PSYNC ? -1")
        assert {address for address in members(copied) if address != ":0"} == {f"127.0.0.1:{copied}"}


@pytest.mark.parametrize("original", slow_after(1, ["default", "with a replica"]), indirect=True)
def test_what_was_acknowledged_outlives_a_primary_whose_copy_runs(
    original: Original, start_copy: Callable[[int], int], ctl: Callable[..., str]
) -> None:
    """The copies of its replica have no say in what is acknowledged, and its own copy does not replace it."""
    first, *others = original.ports
    with original:
        wait_until_refused([start_copy(port) for port in original.ports])
        original.wait_for_writes()
        os.kill(ask(first, "INFO", "server")["process_id"], signal.SIGKILL)
        wait_until(
            lambda: any(int(ask(port, "CLUSTER INFO")["cluster_my_epoch"]) > 6 for port in others),
            "its replica takes over",
        )
        ctl("start", "--timeout", "120", "--dir", str(original.directory))
        original.wait_for_writes()
    assert set(original.written) <= new_keys(others)


@pytest.mark.parametrize(
    ("original", "in_place"),
    [
        ("cache", False),
        ("default", True),
        pytest.param("default", False, marks=pytest.mark.slow),
        pytest.param("with a replica", True, marks=pytest.mark.slow),
        pytest.param("with a replica", False, marks=pytest.mark.slow),
    ],
    indirect=["original"],
)
def test_a_primary_started_from_old_files_overwrites_no_replica(
    original: Original,
    start_node: Callable[..., object],
    free_port: Callable[[], int],
    tmp_path: Path,
    in_place: bool,
) -> None:
    """The replica is stopped until the others have taken the new process for its primary."""
    first, *others = original.ports
    copied = tmp_path / "copy"
    for port in original.ports:
        ask(port, "CONFIG SET", "cluster-node-timeout", "600000")
    with original:
        original.wait_for_writes()
        ask(first, "SAVE")
        wait_until(
            lambda: copy_whole(original.directory / str(first), copied), "copied", not_yet=(shutil.Error,)
        )
        original.wait_for_writes()
    (replica,) = (port for port in others if ask(port, "INFO", "replication").get("master_port") == first)
    wait_until(lambda: new_keys([replica]) == new_keys([first]), "the replica has every key")
    second = next(port for port in others if port != replica)
    replica_pid = ask(replica, "INFO", "server")["process_id"]
    freeze(replica_pid)
    try:
        os.kill(ask(first, "INFO", "server")["process_id"], signal.SIGKILL)
        wait_until(lambda: int(ask(second, "CLUSTER INFO")["cluster_slots_fail"]), "the primary has failed")
        own = first if in_place else free_port()
        start_node(str(copied / "node.conf"), "--dir", str(copied), "--logfile", "", port=own)
        wait_until(
            lambda: ask(second, "CLUSTER NODES").get(f"127.0.0.1:{own}", {}).get("connected"),
            "it is accepted",
        )
    finally:
        os.kill(replica_pid, signal.SIGCONT)
    wait_until(lambda: ask(replica, "ROLE")[0] == "master", "the replica takes over")
    assert set(original.written) <= new_keys(others)
