"""The ways to get a snapshot from a node. Each is a generator: it yields once the snapshot has begun, and
then waits for its end and yields its bytes, or None if it was cancelled.
"""

from collections.abc import Callable, Generator
from functools import partial
from pathlib import Path

from node.formats import aof_manifest
from node.replication.replicas import REPLICA_VERSION
from node.resp.snapshot import SnapshotFrame
from random_commands.copies import wait_for_snapshots
from random_commands.nodes import Node
from wire import Wire

Taking = Generator[bytes | None]


def aof_base(node: Node) -> Path:
    directory = node.server.directory / "appendonlydir"
    return directory / aof_manifest.read(str(directory / "appendonly.aof.manifest")).base.name


def _save(node: Node) -> Taking:
    """FLUSHALL cancels it."""
    (file := node.server.directory / "dump.rdb").unlink(missing_ok=True)
    node.wait_until(lambda: node.ask_unchecked([[b"BGSAVE"]]) == [b"Background saving started"], "it saves")
    yield None
    wait_for_snapshots(node)
    assert node.info(b"persistence")["rdb_last_bgsave_status"] == "ok", node.log_end()
    yield file.read_bytes() if file.exists() else None


def _rewrite(preamble: bytes, node: Node) -> Taking:
    """It starts again, at an unknown instant, if the cron runs before it has written dropped keys."""
    before, count = aof_base(node), int(node.info(b"persistence")["aof_rewrites"])
    node.ask([[b"CONFIG", b"SET", b"aof-use-rdb-preamble", preamble], [b"BGREWRITEAOF"]])
    node.wait_until(lambda: node.info(b"persistence")["aof_rewrite_scheduled"] == "0", "it rewrites")
    yield None
    wait_for_snapshots(node)
    assert aof_base(node) != before, "there is no new base"
    has_restarted = int(node.info(b"persistence")["aof_rewrites"]) > count + 1
    yield None if has_restarted else aof_base(node).read_bytes()


def _sync(node: Node) -> Taking:
    """As a replica that reads nothing until the end. Closing the generator disconnects it."""
    wire = Wire(node.port, node.log)
    with wire.socket, wire.socket.makefile("rb") as stream:
        lines = filter(None, map(bytes.strip, stream))
        wire.call(b"REPLCONF", b"capa", b"eof", b"rdb-only", b"1", b"version", b"%d.%d.%d" % REPLICA_VERSION)
        wire.send([[b"PSYNC", b"?", b"-1"]])
        assert next(lines, b"").startswith(b"+FULLRESYNC"), node.log_end()
        yield None
        frame, pieces = SnapshotFrame(next(lines, b"$1")), []
        while not frame.ended:
            data = stream.read1()
            assert data, f"the sync has ended early:\n{node.log_end()}"
            pieces.append(frame.take(data))
    yield b"".join(pieces)


SAVE, SYNC = b"save", b"sync"
KINDS: dict[bytes, Callable[[Node], Taking]] = {
    SAVE: _save,
    b"rewrite-as-rdb": partial(_rewrite, b"yes"),
    b"rewrite-as-commands": partial(_rewrite, b"no"),
    SYNC: _sync,
}
