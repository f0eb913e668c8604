"""Tests a backup by restoring it into temporary, isolated nodes on this machine.

Shards are tested one at a time, with two nodes each. One node loads the file at start-up, as any server does.
The other receives what `ctl cluster restore` sends. Every key of the file must then be equal on both: short
strings are compared directly, all else by DEBUG DIGEST-VALUE. `restore` has already checked the key count.

    $TMPDIR/shoal-trial-…/    removed at the end with the nodes, or by the next trial if ctl was killed

The nodes hold production data, so the folder is private and they have their own password.
"""

import fcntl
import os
import secrets
import shutil
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import aclosing, asynccontextmanager, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import trio

from ctl.backup.execute.filters import served, without_ctl_keys
from ctl.backup.execute.restore.memory import loaded_bytes
from ctl.backup.execute.restore.run import RestoreTarget, pieces_of, restore
from ctl.backup.execute.take import TransferMeter
from ctl.backup.plan.backup import BackupError, Manifest, ShardFile, TransferProgress
from ctl.backup.plan.restore import backup_source
from ctl.core.execute.connect.fleet import Credentials, Fleet, concurrently, primary_exception
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.keys.rdb import Cutter, Entry, entries_in
from ctl.errors import CtlError, StoppedByUserError, UnreachableError
from ctl.local.execute import cluster as local
from ctl.local.execute.cluster import LocalCluster, LocalNode
from ctl.local.execute.node_conf import Directive, render
from ctl.local.execute.ports import PORT_MAX, reserved
from ctl.local.execute.prefork import OWN_SERVER
from ctl.snapshot import Address
from ctl.text import count, name_of
from gossip.slots import SLOT_COUNT
from node.base.free_memory import free_bytes
from node.formats.batches.keys import KeyBatch
from node.formats.rdb.errors import RdbError
from node.resp.client import LinkError, Reply, ReplyError

HOST = "127.0.0.1"
PREFIX = "shoal-trial-"
FIRST_PORT = 20_000
"""Away from the usual node ports, since other nodes may be about to start there."""
START_TIMEOUT_S = 60.0
ANSWER_TIMEOUT_S = 600.0
EXPIRY_GRACE_S = 5.0
"""Hash fields may expire on one node a moment earlier than on the other."""
BATCH_KEYS = 500
STRING_BYTES = 1 << 14


@dataclass(frozen=True, slots=True)
class TrialNodes:
    """The two nodes of a test restore.

    `loaded` is the node that loaded the file itself; `restored` is the target of the restore.
    """

    loaded: Address
    restored: Address
    credentials: Credentials


async def try_restore(
    directory: Path,
    manifest: Manifest,
    server: tuple[str, ...],
    on_progress: Callable[[TransferProgress], None],
) -> int:
    """Returns the number of keys compared. Raises BackupError if the backup is at fault, or another CtlError
    if the test cannot run here.
    """
    _require_memory(directory, manifest)
    compared = 0
    for number, shard in enumerate(manifest.shards, 1):
        shard_of = f"shard {number} of {len(manifest.shards)}"
        part = replace(manifest, shards=(shard,), notes=())
        async with temporary_home() as home:
            with reserved(HOST, 2, range(FIRST_PORT, PORT_MAX - 1, 2)) as port:
                pair = await _start(home, port, directory / shard.file, shard, server)
            await _restore(pair, directory, part, _titled(on_progress, f"testing {shard_of}"))
            meter = TransferMeter(on_progress, f"comparing {shard_of}", shard.size_bytes)
            compared += await _compare(directory / shard.file, shard, pair, meter)
    return compared


async def _restore(
    pair: TrialNodes, directory: Path, part: Manifest, on_progress: Callable[[TransferProgress], None]
) -> None:
    """Restores as `ctl cluster restore` does. Raises BackupError unless everything was restored."""
    [shard] = part.shards
    into = RestoreTarget((pair.restored,), pair.credentials, "refuse")
    try:
        try:
            outcome = await restore(into, backup_source(directory, part), on_progress)
        except BaseExceptionGroup as group:
            raise primary_exception(group) from None
    except UnreachableError, StoppedByUserError:
        raise
    except CtlError as error:
        raise BackupError(f"{shard.file} cannot be restored: {error.text}") from error
    if refused := next(iter(outcome.refused.items()), None):
        raise BackupError(f"{shard.file} cannot be restored: key {name_of(refused[0])!r}: {refused[1]}")
    if library := next(iter(outcome.libraries.items()), None):
        raise BackupError(f"{shard.file} cannot be restored: functions {library[0]}: {library[1]}")
    if definition := next(iter(outcome.definitions.items()), None):
        raise BackupError(f"{shard.file} cannot be restored: {definition[0]}: {definition[1]}")


def _titled(
    on_progress: Callable[[TransferProgress], None], title: str
) -> Callable[[TransferProgress], None]:
    return lambda transfer: on_progress(replace(transfer, title=title))


def _require_memory(directory: Path, manifest: Manifest) -> None:
    """Raises CtlError if memory is short: running out could kill a node that others depend on."""
    sizes = (loaded_bytes(directory / each.file, each.keys, each.server) for each in manifest.shards)
    needed = 2 * max(sizes, default=0)
    free = free_bytes()
    if free is not None and needed > free:
        raise CtlError(
            f"a restore cannot be tested here: it needs about {needed >> 20:,} MB of memory, and "
            f"{free >> 20:,} MB are free",
            "Test the backup on another machine: `ctl cluster backup --verify DIR --test-restore`.",
        )


@asynccontextmanager
async def temporary_home() -> AsyncIterator[Path]:
    """A folder for the nodes, locked while they are needed."""
    await _sweep()
    with temporary_folder() as home:
        try:
            yield home
        finally:
            with trio.CancelScope(shield=True):
                await _end(home)


@contextmanager
def temporary_folder() -> Iterator[Path]:
    """A private folder in TMPDIR. If ctl is killed, the next `temporary_home` removes it."""
    try:
        hidden = Path(tempfile.mkdtemp(prefix=f".{PREFIX}"))  # from another ctl's sweep, until it is locked
        lock = os.open(hidden, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        fcntl.flock(lock, fcntl.LOCK_EX)
        home = hidden.rename(hidden.with_name(hidden.name[1:]))
    except OSError as error:
        raise CtlError(f"cannot write to {tempfile.gettempdir()}: {error.strerror}") from error
    try:
        yield home
    finally:
        shutil.rmtree(home, ignore_errors=True)
        os.close(lock)


async def start_temporary_node(
    home: Path, directives: Sequence[Directive], rdb: Path | None = None
) -> LocalCluster:
    """Starts a Shoal node in a `temporary_home`, and waits until it has loaded `rdb`. Raises CtlError."""
    password = secrets.token_hex(16)
    credentials, given = Credentials(None, password), dict(directives)
    extra = [*(each for each in _directives(password) if each[0] not in given), *directives]
    with reserved(HOST, 1, range(FIRST_PORT, PORT_MAX)) as port:
        cluster = LocalCluster(home, HOST, OWN_SERVER, (LocalNode(port),), "creating", False, credentials)
        directory = cluster.node_directory(cluster.nodes[0])
        local.lay_out(cluster, lambda _: render(HOST, port, directory, extra, None))
        if rdb is not None:
            (directory / "dump.rdb").symlink_to(rdb.absolute())
        cluster = local.launch(cluster, cluster.nodes)
        async with Fleet(credentials) as fleet:
            await local.wait_ready(cluster, cluster.nodes, fleet, timeout_s=START_TIMEOUT_S)
    return cluster


async def _sweep() -> None:
    """Cleans up after trials whose ctl was killed."""
    for home in Path(tempfile.gettempdir()).glob(f"{PREFIX}*"):
        try:
            lock = os.open(home, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
        except OSError:
            continue
        try:
            if os.fstat(lock).st_uid == os.geteuid():
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                await _end(home)
        except BlockingIOError:
            continue
        finally:
            os.close(lock)


async def _end(home: Path) -> None:
    if (left := local.load(home)) is not None:
        await local.stop(left.nodes, timeout_s=0, kill=True)
    shutil.rmtree(home, ignore_errors=True)


async def _start(home: Path, port: int, file: Path, shard: ShardFile, server: tuple[str, ...]) -> TrialNodes:
    """Starts the nodes for one shard's file. Raises BackupError when the file cannot be loaded."""
    password = secrets.token_hex(16)
    credentials = Credentials(None, password)
    nodes = (LocalNode(port), LocalNode(port + 1))
    cluster = LocalCluster(home, HOST, server, nodes, "creating", False, credentials)
    databases = 1 + max(map(int, shard.databases), default=0)

    def text_of(node: LocalNode) -> str:
        extra = [*_directives(password), *(_alone(databases) if node.port == port else _clustered(databases))]
        if local.is_own(server):
            extra += shard.memory_settings.items()
        return render(HOST, node.port, cluster.node_directory(node), extra, None)

    local.lay_out(cluster, text_of)
    (cluster.node_directory(nodes[0]) / "dump.rdb").symlink_to(file.absolute())
    loaded, restored = cluster.addresses
    cluster = local.launch(cluster, cluster.nodes)
    async with Fleet(credentials) as fleet:
        await local.wait_ready(cluster, cluster.nodes[1:], fleet, timeout_s=START_TIMEOUT_S)
        await serve_all_slots(fleet, restored)
        try:
            await local.wait_ready(cluster, cluster.nodes[:1], fleet, timeout_s=START_TIMEOUT_S)
        except CtlError as error:
            why = error.text.rpartition("cannot be loaded: ")[2].partition(". ")[0]
            raise BackupError(f"{shard.file} cannot be loaded: {why}") from error
    return TrialNodes(loaded, restored, credentials)


def _directives(password: str) -> list[Directive]:
    return [
        ("requirepass", password),
        ("masterauth", password),
        ("save", '""'),
        ("appendonly", "no"),
        ("dbfilename", "dump.rdb"),
        ("enable-debug-command", "local"),
    ]


def _alone(databases: int) -> list[Directive]:
    return [("cluster-enabled", "no"), ("databases", str(max(databases, 16)))]


def _clustered(databases: int) -> list[Directive]:
    return [("cluster-databases", str(databases))] if databases > 1 else []


async def serve_all_slots(fleet: Fleet, node: Address) -> None:
    await fleet.call(node, "CLUSTER", "ADDSLOTSRANGE", 0, SLOT_COUNT - 1)
    with trio.move_on_after(START_TIMEOUT_S):
        async for _ in Polling():
            if b"cluster_state:ok" in _bytes(await fleet.call(node, "CLUSTER", "INFO")):
                return
    raise CtlError(f"the temporary node is not ready {START_TIMEOUT_S:g} s after its start")


def _bytes(reply: Reply) -> bytes:
    return reply if isinstance(reply, bytes) else b""


async def _compare(path: Path, shard: ShardFile, pair: TrialNodes, meter: TransferMeter) -> int:
    """Compares the shard's keys on both nodes and returns their count. Raises BackupError if one differs."""
    owned, compared = shard.ownership, 0
    cutter = Cutter(payloads=True)
    async with Fleet(pair.credentials) as fleet, aclosing(pieces_of(path, meter)) as pieces:
        try:
            async for piece in pieces:
                entries = [
                    entry
                    for item in cutter.feed(piece)
                    if type(item) is KeyBatch
                    for entry in entries_in(served(without_ctl_keys(item), owned))
                ]
                for at in range(0, len(entries), BATCH_KEYS):
                    batch = entries[at : at + BATCH_KEYS]
                    await _compare_batch(fleet, pair, batch)
                    compared += len(_unexpired(batch))
                    meter.add(0, len(batch))
        except RdbError as error:
            raise BackupError(f"{path.name} is damaged: {error}") from error
        except (LinkError, ReplyError) as error:
            raise CtlError(f"a node of the restore test failed: {error}") from error
    return compared


async def _compare_batch(fleet: Fleet, pair: TrialNodes, entries: Sequence[Entry]) -> None:
    async for _ in Polling(EXPIRY_GRACE_S):
        if not (entries := await _different(fleet, pair, entries)):
            return
    more = f", and {count(len(entries) - 1, 'other key', 'does')} too" if len(entries) > 1 else ""
    raise BackupError(f"key {name_of(entries[0].key)!r} differs after it was restored{more}")


async def _different(fleet: Fleet, pair: TrialNodes, entries: Sequence[Entry]) -> list[Entry]:
    """The entries that differ between the two nodes, except expired ones."""
    different: list[Entry] = []
    for db in {entry.db for entry in entries}:
        asked = [entry for entry in entries if entry.db == db]
        strings = [entry for entry in asked if _is_short_string(entry)]
        others = [entry for entry in asked if not _is_short_string(entry)]
        different += await _unlike(partial(_values, fleet, db, strings), pair, strings)
        different += await _unlike(partial(_digests, fleet, db, others), pair, others)
    return _unexpired(different)


def _unexpired(entries: Sequence[Entry]) -> list[Entry]:
    now_ms = time.time() * 1000
    return [each for each in entries if each.expire_at_ms is None or each.expire_at_ms > now_ms]


async def _unlike(
    ask: Callable[[Address], Awaitable[Sequence[Reply]]], pair: TrialNodes, entries: Sequence[Entry]
) -> list[Entry]:
    if not entries:
        return []
    replies: dict[Address, Sequence[Reply]] = {}

    async def one(node: Address) -> None:
        replies[node] = await ask(node)

    await concurrently(partial(one, node) for node in (pair.loaded, pair.restored))
    pairs = zip(entries, replies[pair.loaded], replies[pair.restored], strict=True)
    return [entry for entry, loaded, restored in pairs if loaded != restored]


def _is_short_string(entry: Entry) -> bool:
    """Short strings are compared directly, which takes a fifth of the time of a digest."""
    return entry.string is not None and len(entry.string) <= STRING_BYTES and entry.expire_at_ms is None


async def _values(fleet: Fleet, db: int, entries: Sequence[Entry], node: Address) -> Sequence[Reply]:
    commands = [("GET", entry.key) for entry in entries]
    return await fleet.pipeline(node, commands, db=db, timeout_s=ANSWER_TIMEOUT_S)


async def _digests(fleet: Fleet, db: int, entries: Sequence[Entry], node: Address) -> Sequence[Reply]:
    command: list[str | bytes] = ["DEBUG", "DIGEST-VALUE", *(entry.key for entry in entries)]
    reply = await fleet.call(node, *command, db=db, timeout_s=ANSWER_TIMEOUT_S)
    assert isinstance(reply, list)
    return reply
