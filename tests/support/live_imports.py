"""Imports in processes of their own, which a test can kill, and the data of both sides."""

import json
import signal
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import hiredis

from ctl.changes.execute.journal.lock import KEY as LOCK_KEY
from random_commands.copies import compare_alive
from random_commands.data_set import DataSet, read_data_set
from random_commands.nodes import Node
from shoal import testing
from shoal.testing.forks import Fork, ctl_server
from waiting import wait_until

SYNC_AT_ONCE = {"repl-diskless-sync-delay": 0, "enable-debug-command": "yes"}
DEADLINE_S = 120.0


class Side:
    """A server or a cluster, with a connection to each node."""

    def __init__(self, setup: testing.Node | testing.Cluster) -> None:
        self.setup = setup
        servers = setup.nodes if isinstance(setup, testing.Cluster) else [setup]
        self.nodes = [Node(server.address, server) for server in servers]
        self.address = servers[0].address

    def close(self) -> None:
        for node in self.nodes:
            node.close()

    def primaries(self) -> list[Node]:
        return [node for node in self.nodes if not node.has_ended() and node.call("ROLE")[0] == b"master"]

    def owner(self, key: bytes | str) -> Node:
        return wait_until(lambda: next((node for node in self.primaries() if _serves(node, key)), None))

    def call(self, name: str, key: bytes | str, *arguments: Any) -> Any:
        return self.owner(key).call(name, key, *arguments)

    def clear(self) -> None:
        for node in self.primaries():
            node.ask([["CONFIG", "SET", "min-replicas-to-write", 0], ["FLUSHALL"], ["FUNCTION", "FLUSH"]])

    def data(self) -> DataSet:
        """A read fails if a key expires meanwhile, and is repeated."""
        found: DataSet = {}
        for node in self.primaries():
            found |= wait_until(lambda node=node: [read_data_set(node)], not_yet=(AssertionError, KeyError))[
                0
            ]
            node.call("SELECT", 0)
        return found


def _serves(node: Node, key: bytes | str) -> bool:
    return not isinstance(node.ask_unchecked([["EXISTS", key]])[0], hiredis.ReplyError)


@contextmanager
def started(setup: testing.Node | testing.Cluster) -> Iterator[Side]:
    with setup, closing(Side(setup)) as side:
        yield side


def compare_sides(source: Side, target: Side, *, is_verified: bool = False) -> None:
    """A copy that `is_verified` by a cut-over has even the vectors that were not propagated."""
    original, copy = source.data(), target.data()
    server = source.nodes[0].info("server").get("server_name", "redis")
    for key in (*original.values(), *copy.values()):
        if key.kind == b"string" and key.content[0].startswith(b"HYLL") and is_verified:
            # PFCOUNT caches its estimate there, even once the source refuses writes.
            key.content[0] = key.content[0][:8] + key.content[0][16:]
        elif key.kind == b"vectorset" and server == "redis":
            del key.content[b"attributes-count"]  # Redis misses those of VADD with CAS; its replica does not
            for vector in (each for each in key.content[b"vectors"] if isinstance(each, list)):
                vector[2:] = [float(text).hex() for text in vector[2:]]  # the 17th digit may be a tie
            if not is_verified:
                del key.content[b"vectors"]  # a VADD that replaces a vector is not propagated
        elif key.kind == b"stream" and server != "shoal":
            for group in key.content[b"groups"]:
                _drop_unreplicated(group)
                if server == "valkey":
                    del group[b"lag"]  # it is derived, and after a trim not as in Redis and Shoal
    for at in original.keys() & copy.keys() if server != "shoal" else ():
        if original[at].kind in (b"stream", b"vectorset"):
            copy[at] = copy[at]._replace(content=_as_reported_by(original[at].content, copy[at].content))
    compare_alive(original, copy)


def _drop_unreplicated(group: dict[bytes, Any]) -> None:
    """Redis and Valkey do not propagate a consumer that has claimed nothing, or that pending entries were
    read again. The other consumers are compared as the owners of entries.
    """
    del group[b"consumers"]
    group[b"pending"] = [(id, consumer) for id, consumer, *_ in group[b"pending"]]


def _as_reported_by(original: Any, copy: Any) -> Any:
    """Drops the fields of XINFO and VINFO that the source's server does not have."""
    if isinstance(original, dict) and isinstance(copy, dict):
        return {name: _as_reported_by(original[name], copy[name]) for name in copy if name in original}
    if isinstance(original, list) and isinstance(copy, list) and len(original) == len(copy):
        return list(map(_as_reported_by, original, copy, strict=False))
    return copy


class Import:
    """A running `ctl cluster import --json`. Set XDG_STATE_HOME first."""

    def __init__(self, source: str | Path, target: Side, *options: str) -> None:
        self._target = target
        directory = target.setup.directory
        self._out, self._err = directory / "import.out", directory / "import.err"
        command = ["cluster", "import", str(source), "--addr", target.address, "--yes", "--json", *options]
        with self._out.open("w") as out, self._err.open("w") as err:
            self.process = Fork(ctl_server(), command, [out.fileno(), err.fileno()], str(directory))

    def __enter__(self) -> Import:
        return self

    def __exit__(self, *_: object) -> None:
        """Kills it. Its lock is removed, so that the next one need not wait for the lease."""
        if self.is_running:
            self.process.kill()
            self.process.wait()
            self._target.call("DEL", LOCK_KEY)
        assert "Traceback" not in self.output, self.output

    @property
    def is_running(self) -> bool:
        return self.process.poll() is None

    @property
    def output(self) -> str:
        return self._out.read_text() + self._err.read_text()

    def result(self, status: int = 0) -> Any:
        assert self.process.wait(DEADLINE_S) == status, self.output
        return json.loads(self._out.read_text())

    def stop(self) -> Any:
        self.process.send_signal(signal.SIGINT)
        return self.result()

    def catch_up(self, source: Side, keys: tuple[bytes, ...] = (b"mark",)) -> None:
        """Waits until the import follows the shards of `keys`, and has applied their writes.

        That takes two writes in one sync, since the first may arrive with the snapshot.
        """

        def has_arrived() -> bool:
            assert self.is_running, self.output
            return all(self._target.call("GET", key) == source.call("GET", key) for key in keys)

        notices = None
        while notices != (notices := self.output):
            for _ in range(2):
                for key in keys:
                    source.call("SET", key, time.time_ns())
                wait_until(has_arrived, "the import has caught up", timeout_s=DEADLINE_S)
