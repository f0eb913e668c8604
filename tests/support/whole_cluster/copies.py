"""Checks of a cluster at rest: each key is at its owner, all copies are equal, and memory is bounded."""

import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import product

from gossip.slots import database_slot, key_slot
from random_commands.copies import compare, compare_alive
from random_commands.data_set import DataSet, read_data_set
from random_commands.nodes import Inspector
from waiting import wait_until
from whole_cluster.deployment import MAXMEMORY_BYTES, Deployment, Shard
from whole_cluster.operator import Operator

_ZERO_COUNTERS = ("evicted_keys", "internal_errors", "unexpected_error_replies")
_SNAPSHOT_FIELDS = ("aof_rewrite_in_progress", "aof_rewrite_scheduled", "rdb_bgsave_in_progress")
_RESIDENT_BYTES_MAX = 4 * MAXMEMORY_BYTES
_CONNECTIONS_MAX = 300


@contextmanager
def about(what: str) -> Iterator[None]:
    try:
        yield
    except AssertionError as failed:
        raise AssertionError(f"{what}: {failed}") from failed


@contextmanager
def _frozen(deployment: Deployment, port: int) -> Iterator[Inspector]:
    with deployment.connect(port, ("READONLY",)) as connection:
        node = Inspector(f"port {port}", connection.ask)
        node.freeze()
        yield node
        node.thaw()


def read_cluster(deployment: Deployment, *, reload: bool = False) -> DataSet:
    """The keys of all primaries, once the checks have passed. With `reload`, each node loads its files."""
    data: DataSet = {}
    for shard in deployment.shards():
        with ExitStack() as stack:
            servers = shard.primary, *shard.replicas
            nodes = [stack.enter_context(_frozen(deployment, server.port)) for server in servers]
            data |= (original := _read_shard(shard, *nodes))
            for node in reversed(nodes):
                if reload:
                    _compare_files(node, original)
                _check_statistics(node)
    return data


def verify_replicas(operator: Operator) -> None:
    deployment = operator.deployment
    if "SCAN" not in deployment.setup.renamed and any(shard.replicas for shard in deployment.shards()):
        operator.ctl("verify")


def compare_imported_files(operator: Operator, original: DataSet) -> None:
    """Empties the cluster and imports its RDBs, then the same with its AOFs. Call it after a `reload`.

    It takes one node of each shard, primaries and replicas in turn; a soak run goes through all nodes. An AOF
    with renamed commands can be read only by a server that knows their names.
    """
    deployment, setup = operator.deployment, operator.deployment.setup
    temporary = shutil.ignore_patterns("*.tmp", "temp-*")  # a node may save its nodes.conf at any time
    shards = [
        [
            shutil.copytree(each.directory, operator.directory / f"files-{each.port}", ignore=temporary)
            for each in (primary, *replicas)
        ]
        for primary, replicas, _ in deployment.shards()
    ]
    turns = max(map(len, shards)) if "SHOAL_SOAK_S" in os.environ else 1
    has_aof = (setup.aof or not deployment.is_cache) and not setup.renamed
    existing = "--skip-existing" if setup.indexes else "--replace"  # each file has all the indexes
    for turn, name in product(range(turns), ("dump.rdb", "appendonlydir") if has_aof else ("dump.rdb",)):
        with about(f"the import of {name}"):
            with deployment.connect(deployment.proxy_port) as cluster:
                cluster.call("FLUSHALL")
            for number, folders in enumerate(shards, turn):
                operator.ctl("import", folders[number % len(folders)] / name, existing, "--yes")
            compare_refilled(deployment, original)


def compare_refilled(deployment: Deployment, original: DataSet) -> None:
    """For a cluster that ctl has filled again. Its lock does not count."""
    both = original, read_cluster(deployment)
    compare_alive(*({at: key for at, key in each.items() if b"shoal-ctl" not in at[1]} for each in both))


def _read_shard(shard: Shard, primary: Inspector, *replicas: Inspector) -> DataSet:
    """Writes are paused, because those of a client that has hung up may still be on their way."""
    primary.call("CLIENT", "PAUSE", 60_000, "WRITE")
    with about(f"the primary at {primary.name}"):
        original, offset = read_data_set(primary), primary.offset()
        for database, key in original:
            slot = database_slot(database) if database else key_slot(key)
            assert slot in shard.slots, f"it has {key!r} in database {database}, but not slot {slot}"
    for replica in replicas:
        with about(f"the replica at {replica.name}"):
            wait_until(lambda replica=replica: replica.offset() >= offset, "it has caught up")
            compare(original, read_data_set(replica))
    primary.call("CLIENT", "UNPAUSE")
    return original


def _compare_files(node: Inspector, original: DataSet) -> None:
    wait_until(lambda: {*map(node.info("persistence").get, _SNAPSHOT_FIELDS)} == {"0"}, "no snapshot runs")
    node.call("SAVE")
    if node.info("persistence")["aof_enabled"] == "1":
        with about(f"the AOF of {node.name}"):
            node.call("DEBUG", "LOADAOF")
            compare_alive(original, read_data_set(node))
    with about(f"the RDB of {node.name}"):
        node.call("DEBUG", "RELOAD", "NOSAVE")
        compare_alive(original, read_data_set(node))


def _check_statistics(node: Inspector) -> None:
    """The data of all workloads is a small part of `maxmemory`."""
    info = node.info("stats", "memory", "clients")
    limits = dict.fromkeys(_ZERO_COUNTERS, 0) | {
        "used_memory_peak": MAXMEMORY_BYTES,
        "used_memory_rss": _RESIDENT_BYTES_MAX,
        "connected_clients": _CONNECTIONS_MAX,
    }
    excess = {name: info[name] for name, limit in limits.items() if int(info[name]) > limit}
    assert not excess, f"{node.name} reports {excess}"
