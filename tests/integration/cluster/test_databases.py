"""Clusters with several databases, from outside: with redis-py, ctl, valkey-cli, and nodes of Valkey 9.1."""

import subprocess
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
import redis
from redis.cluster import ClusterNode, RedisCluster

from connections import shut_down
from gossip.slots import key_slot
from programs import program
from shoal.testing import Cluster
from waiting import wait_until

pytestmark = pytest.mark.costly

DATABASES = (0, 1, 3)
KEYS = [f"k{number}" for number in range(300)]
CONFIG = {"cluster-databases": 4, "cluster-node-timeout": 10_000}
VALKEY = "valkey-9/valkey-server"
SLOT = key_slot(b"{b}")
eventually = partial(wait_until, not_yet=redis.RedisError)


def client(port: int, db: int = 0) -> redis.Redis:
    return redis.Redis(port=port, db=db, protocol=2, decode_responses=True)


def order(port: int, *args: object) -> Any:
    with client(port) as node:
        return node.execute_command(f"CLUSTER {args[0]}", *args[1:])


def owners(port: int) -> dict[int, int]:
    """The port of each slot's primary, as a node says."""
    reported = order(port, "SLOTS")
    return {slot: primary[1] for first, last, primary, *_ in reported for slot in range(first, last + 1)}


def by_node(port: int) -> dict[int, list[str]]:
    """The names of KEYS, by the port of the primary that has their slot."""
    where = owners(port)
    found: dict[int, list[str]] = {node: [] for node in where.values()}
    for name in KEYS:
        found[where[key_slot(name.encode())]].append(name)
    return found


def fill(port: int) -> None:
    """Each key has another value in each database."""
    for node, names in by_node(port).items():
        for db in DATABASES:
            with client(node, db) as there, there.pipeline(transaction=False) as pipe:
                for name in names:
                    pipe.set(name, f"{name} of {db}")
                pipe.execute()


def is_whole(port: int) -> bool:
    """Whether all keys are with those who own their slots, and nowhere else."""
    for node, names in by_node(port).items():
        for db in range(4):
            mine = names if db in DATABASES else []
            with client(node, db) as there, there.pipeline(transaction=False) as pipe:
                pipe.dbsize()
                for name in mine:
                    pipe.get(name)
                if pipe.execute() != [len(mine), *(f"{name} of {db}" for name in mine)]:
                    return False
    return True


@pytest.fixture
def cluster(new_cluster: Callable[..., Cluster]) -> Cluster:
    """Three primaries, each with a replica."""
    return new_cluster(3, CONFIG, replicas=1)


@pytest.mark.guarantee
def test_all_databases_move_fail_over_and_come_back(
    cluster: Cluster, ctl: Callable[..., str], tmp_path: Any
) -> None:
    """With the slots, by each way; with the role, when a primary is killed; and from a backup."""
    first = cluster.nodes[0].port
    fill(first)
    one, two, three = sorted(set(owners(first).values()))
    for ways in ([], ["--no-atomic"]):
        slots = ",".join({str(key_slot(name.encode())) for name in by_node(first)[one][:10]})
        move = ["--slot", slots, "--to", str(two), "--yes", *ways]
        ctl("reshard", "--addr", f"127.0.0.1:{first}", *move)
        assert eventually(partial(is_whole, first), "all keys are where they belong")
    assert "holds" not in ctl("check", f"127.0.0.1:{first}")

    ctl("backup", str(tmp_path / "backup"), "--addr", f"127.0.0.1:{first}")
    with client(two, 1) as node:
        eventually(partial(node.wait, 1, 1000), "its replica has all")
    next(node for node in cluster.nodes if node.port == two).kill()
    alive = three
    eventually(lambda: two not in owners(alive).values(), "the replica has taken over")
    cluster.settle()
    eventually(partial(is_whole, alive), "nothing is missing")

    entry = [ClusterNode("127.0.0.1", alive)]
    with RedisCluster(startup_nodes=entry, decode_responses=True) as everywhere:
        assert everywhere.get(KEYS[0]) == f"{KEYS[0]} of 0"
        everywhere.flushall()
    assert not is_whole(alive)
    ctl("restore", str(tmp_path / "backup"), "--addr", f"127.0.0.1:{alive}", "--yes")
    assert is_whole(alive)


@pytest.mark.slow
def test_valkey_cli_moves_all_databases(cluster: Cluster) -> None:
    first = cluster.nodes[0].port
    fill(first)
    one, two, _ = sorted(set(owners(first).values()))
    args = [
        "--cluster-from",
        order(one, "MYID"),
        "--cluster-to",
        order(two, "MYID"),
        "--cluster-slots",
        "40",
    ]
    command = [program("valkey-9/valkey-cli"), "--cluster", "reshard", f"127.0.0.1:{first}", *args]
    done = subprocess.run(
        [*command, "--cluster-yes"], capture_output=True, text=True, check=False, timeout=300
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert eventually(partial(is_whole, first), "all keys are where they belong")


# With Valkey


@pytest.fixture
def mixed(new_cluster: Callable[..., Cluster]) -> Cluster:
    """Two primaries: Valkey has the slots up to 8191, Shoal the others."""
    return new_cluster(2, CONFIG, server=[program(VALKEY), None])


@pytest.fixture
def pair(mixed: Cluster) -> tuple[int, int]:
    valkey, shoal = mixed.nodes
    return valkey.port, shoal.port


def contents(port: int) -> dict[int, dict[str, str]]:
    """All that a node has, strings alone, by database."""
    found = {}
    for db in range(4):
        with client(port, db) as node:
            found[db] = {name: node.get(name) for name in sorted(node.keys())}
    return {db: there for db, there in found.items() if there}


@pytest.mark.cache_mode
def test_a_slot_goes_to_valkey_and_back_with_all_databases(pair: tuple[int, int]) -> None:
    """Writes go on meanwhile, each in its own database."""
    valkey, shoal = pair
    expected = {db: {"{b}": f"of {db}", "{b}later": "0"} for db in DATABASES}
    for db, there in expected.items():
        with client(valkey, db) as node:
            node.mset(there)
    for source, target in ((valkey, shoal), (shoal, valkey)):
        with client(source) as node:
            node.execute_command("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
        order(source, "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", order(target, "MYID"))
        state = partial(lambda of: str(order(of, "GETSLOTMIGRATIONS")[0]), source)
        wait_until(lambda state=state: "waiting-to-pause" in state(), "the snapshot is there")
        for db in (3, 0, 1, 3):
            with client(source, db) as node:
                expected[db]["{b}later"] = str(node.incr("{b}later"))
        with client(source) as node:
            node.execute_command("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 0)
        wait_until(lambda state=state: "success" in state(), "the slot has moved")
        assert contents(target) == expected
        eventually(lambda source=source: contents(source) == {}, "the source has deleted its keys")


@pytest.mark.cache_mode
def test_keys_of_an_open_slot_are_looked_for_in_their_database(pair: tuple[int, int]) -> None:
    """A transaction's where its SELECTs lead. MOVE and COPY to another database have to wait."""
    replies = []
    for source, target, tag in ((pair[0], pair[1], "{b}"), (pair[1], pair[0], "{a}")):
        slot = key_slot(tag.encode())
        with client(source, 1) as one, client(source) as zero:
            one.set(tag, "of 1")
            order(target, "SETSLOT", slot, "IMPORTING", order(source, "MYID"))
            order(source, "SETSLOT", slot, "MIGRATING", order(target, "MYID"))
            seen: list[object] = []
            for node, *args in (
                (one, "GET", tag),
                (zero, "GET", tag),
                (one, "MOVE", tag, 0),
                (one, "COPY", tag, tag, "DB", 2),
            ):
                try:
                    seen.append(node.execute_command(*args))
                except redis.ResponseError as error:
                    seen.append(type(error).__name__)
            with zero.pipeline() as pipe:
                pipe.execute_command("SELECT", 1)
                pipe.get(tag)
                seen.append(pipe.execute()[1])
        replies.append(seen)
    assert replies[0] == replies[1] == ["of 1", "AskError", "TryAgainError", "TryAgainError", "of 1"]


@pytest.mark.slow
@pytest.mark.cache_mode
@pytest.mark.parametrize("ours_follows", [True, False])
def test_replicas_of_each_other_have_all_databases(mixed: Cluster, ours_follows: bool) -> None:
    """From the snapshot and from the stream behind it."""
    valkey, shoal = mixed.nodes
    primary, key = (valkey, "{b}") if ours_follows else (shoal, "{a}")
    replica = mixed.start_node(server=None if ours_follows else program(VALKEY))
    for db in DATABASES:
        with client(primary.port, db) as node:
            node.set(f"{key}{db}", f"of {db}")
    mixed.join(replica, replica_of=primary)
    for db in (3, 0, 2):
        with client(primary.port, db) as node:
            node.set(f"{key}later", f"of {db}")
            node.copy(f"{key}later", f"{key}copy", destination_db=1)

    def seen() -> dict[int, dict[str, str]]:
        found = {}
        for db in range(4):
            with client(replica.port, db) as node:
                node.execute_command("READONLY")
                with node.pipeline(transaction=False) as pipe:
                    pipe.execute_command("READONLY")
                    names = sorted(node.keys())
                    for name in names:
                        pipe.get(name)
                    found[db] = dict(zip(names, pipe.execute()[1:], strict=True))
        return {db: there for db, there in found.items() if there}

    eventually(lambda: seen() == contents(primary.port), "it has the same")
    assert set(contents(primary.port)) == {0, 1, 2, 3}


@pytest.mark.cache_mode  # it loads a snapshot
def test_a_file_with_more_databases_than_there_are_is_refused(ready_node: Any, start_node: Any) -> None:
    alone = ready_node()
    with client(alone.port, 3) as node:
        node.set("k", "v")
        shut_down(node, save=True)
    assert alone.exit_status() == 0
    clustered = ("--cluster-enabled", "yes", "--cluster-databases")
    few = start_node(*clustered, "3", "--dir", str(alone.directory))
    assert few.exit_status() == 1
    assert "database 3 is out of range (this node has 3)" in few.logged()
    enough = ready_node(*clustered, "4", "--dir", str(alone.directory))
    with client(enough.port, 3) as node:
        assert node.dbsize() == 1
