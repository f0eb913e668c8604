"""maxmemory on real processes: memory stays at the limit, replicas stay equal, hit rates are Redis's."""

import importlib.util
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

import hiredis
import pytest

from programs import program
from seeded import slow_after
from shoal.testing import Node
from waiting import wait_until

pytestmark = pytest.mark.cache_mode

MB = 1 << 20
BATCH = 200


def info(client, name: str) -> str:
    text = client.call("INFO", "everything").decode()
    return next(line.split(":", 1)[1] for line in text.split("\r\n") if line.startswith(f"{name}:"))


def write(client, first: int, count: int, size: int) -> None:
    """Keys of different sizes, up to twice `size` bytes, in pipelines."""
    pack = hiredis.pack_command
    for start in range(first, first + count, BATCH):
        numbers = range(start, start + BATCH)
        client.send(b"".join(pack(("SET", f"k{n}", "v" * (n * 7919 % (2 * size)))) for n in numbers))
        for _ in numbers:
            assert client.reply() == b"OK"


def counted(client, field):
    """Without the backlog and the output for replicas."""
    fields = dict(line.split(":") for line in client.call("INFO", "memory").decode().splitlines()[1:] if line)
    return int(fields[field]) - int(fields["mem_not_counted_for_evict"])


@pytest.mark.parametrize("served_by", ["main thread", "threads"])
def test_memory_stays_at_the_limit_and_the_replica_equal(ready_node, served_by, request):
    """A writer of four times what fits, and then a limit that is lowered."""
    debug = ["--enable-debug-command", "local", "--save", ""]
    if served_by == "threads":
        debug += request.getfixturevalue("threaded")
    primary = ready_node(*debug, "--maxmemory-policy", "allkeys-lru", "--repl-diskless-sync-delay", "0")
    client = primary.connect()
    replica = ready_node(*debug, "--replicaof", f"127.0.0.1 {primary.port}")
    copy = replica.connect()
    limit = int(info(client, "used_memory")) + 12 * MB
    program = int(info(client, "used_memory_rss"))
    client.call("CONFIG", "SET", "maxmemory", limit)
    most = 0
    for part in range(10):
        write(client, part * 8000, 8000, 250)
        most = max(most, counted(client, "used_memory"))
    assert limit * 0.9 < most < limit * 1.05
    assert counted(client, "used_memory_rss") < program + limit * 1.6
    assert int(info(client, "evicted_keys")) > 20_000
    client.call("CONFIG", "SET", "maxmemory", limit - 6 * MB)
    wait_until(lambda: counted(client, "used_memory") <= limit - 6 * MB, "the lower limit is kept")
    client.call("CONFIG", "SET", "maxmemory", 0)  # to be asked takes memory too, and would evict more
    assert client.call("WAIT", 1, 20_000) == 1
    assert client.call("DBSIZE") == copy.call("DBSIZE") > 3000
    assert client.call("DEBUG", "DIGEST") == copy.call("DEBUG", "DIGEST")
    assert info(copy, "evicted_keys") == "0"
    client.close()
    copy.close()


@pytest.fixture(scope="module")
def bench() -> Iterator[ModuleType]:
    path = Path(__file__).parents[2] / "bench" / "eviction.py"
    spec = importlib.util.spec_from_file_location("bench_eviction", path)
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(path.parent)  # as it is when the file is run
        spec.loader.exec_module(module)
        yield module


@pytest.mark.slow
@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu"])
def test_hit_rates_are_those_of_redis_or_better(bench, ready_node, start_redis, policy):
    """At most one point less, with as many keys."""
    ours = bench.measure(ready_node().port, policy, 10_000, 200_000)
    theirs = bench.measure(start_redis().port, policy, 10_000, 200_000)
    assert 0.9 < ours.keys / theirs.keys < 1.1
    assert ours.hit_rate > theirs.hit_rate - 0.01


@pytest.mark.slow
def test_a_limit_of_100_mb(ready_node):
    node = ready_node("--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru")
    client = node.connect()
    empty = int(info(client, "used_memory_rss"))
    for part in range(15):
        write(client, part * 20_000, 20_000, 350)
        assert int(info(client, "used_memory")) < 104 * MB
    assert int(info(client, "used_memory")) > 95 * MB
    assert int(info(client, "used_memory_rss")) < empty + 110 * MB
    client.close()


def test_redis_cli_finds_big_keys_by_memory(ready_node):
    cli = program("redis-cli")
    node = ready_node()
    client = node.connect()
    client.call("SET", "small", "v")
    client.call("SET", "big", "v" * 100_000)
    found = subprocess.run(
        [cli, "-p", str(node.port), "--memkeys"], capture_output=True, text=True, check=True
    ).stdout
    assert re.search(r"Biggest +string found .*big.* has 100\d{3} bytes", found), found
    client.close()


def test_a_large_request_that_was_served_is_not_counted_beside_its_value(ready_node):
    client = ready_node("--maxmemory", "6mb", "--save", "").connect()
    client.send(
        hiredis.pack_command(("SET", "k", b"x" * 4 * MB)) + hiredis.pack_command(("SET", "small", "v"))
    )
    assert [client.reply(), client.reply()] == [b"OK", b"OK"]


def test_reading_an_imported_key_takes_no_memory(new_cluster):
    cluster = new_cluster(2, {"maxmemory-policy": "allkeys-lru"})
    source, target = cluster.primaries
    source.call("SET", "b", "a short value")
    cluster.reshard([source.call("CLUSTER", "KEYSLOT", "b")], to=target)
    size = target.call("MEMORY", "USAGE", "b")
    target.call("GET", "b")
    assert target.call("MEMORY", "USAGE", "b") == size


def allocated_bytes(node) -> int:
    stats = node.call("MEMORY", "STATS")
    return stats[stats.index(b"total.allocated") + 1]


def test_finished_saves_and_syncs_keep_no_memory():
    config = {"enable-debug-command": "yes", "repl-diskless-sync-delay": 0}
    with Node(config=config) as primary, Node() as replica:
        primary.call("DEBUG", "POPULATE", 30_000)
        limit_bytes = allocated_bytes(primary) + MB
        for _ in range(6):
            replica.call("REPLICAOF", "127.0.0.1", primary.port)
            wait_until(lambda: b"master_link_status:up" in replica.call("INFO"))
            replica.call("REPLICAOF", "NO", "ONE")
            wait_until(lambda: b"rdb_bgsave_in_progress:0" in primary.call("INFO"))
            primary.call("BGSAVE")
        wait_until(lambda: allocated_bytes(primary) < limit_bytes, "the primary has freed its buffers")
        wait_until(lambda: allocated_bytes(replica) < limit_bytes, "the replica has freed its buffers")


@pytest.mark.slow
def test_finished_slot_moves_keep_little_memory(new_cluster):
    cluster = new_cluster(2, {"cluster-databases": 16})
    source, target = cluster.nodes
    for slot in range(10):  # the first moves import modules and fill caches
        cluster.reshard([slot], to=target)
    limits = {node: allocated_bytes(node) + MB // 2 for node in (source, target)}
    for slot in range(10, 30):
        cluster.reshard([slot], to=target)
    wait_until(lambda: all(allocated_bytes(node) < limit for node, limit in limits.items()))


def test_info_shows_at_once_what_is_freed_without_a_change(ready_node):
    client = ready_node().connect()
    client.call("SCRIPT", "LOAD", "--" + "x" * MB)
    client.send(b"INFO memory\r\nSCRIPT FLUSH SYNC\r\nINFO memory\r\n")
    before, after = map(int, re.findall(rb"used_memory:(\d+)", b"".join(client.reply() for _ in range(3))))
    assert after < before - MB // 2


@pytest.mark.parametrize("appendonly", slow_after(1, ["no", "yes"]))
def test_keys_from_before_an_lru_policy_survive_a_restart(ready_node, tmp_path, appendonly):
    files = ("--dir", str(tmp_path), "--appendonly", appendonly)
    fill = "for i = 1, 1e4 do redis.call('SET', ARGV[1]..i, 1) end"
    node = ready_node(*files)
    client = node.connect()
    for prefix in range(10, 40):
        client.call("EVAL", fill, 0, prefix)
    written_bytes = int(info(client, "used_memory"))  # on a busy machine, with buffers of the last writes
    client.call("SAVE")
    node.process.terminate()
    node.process.wait(60)
    node = ready_node(*files)
    limit = int(min(written_bytes, int(info(node.connect(), "used_memory"))) / 0.95)
    node.process.terminate()
    node.process.wait(60)
    client = ready_node(*files, "--maxmemory", str(limit), "--maxmemory-policy", "allkeys-lru").connect()
    assert client.call("DBSIZE") == 300_000
    assert int(info(client, "used_memory")) > limit
    for prefix in range(40, 50):
        client.call("EVAL", fill, 0, prefix)
    wait_until(lambda: client.call("SET", "new", 1) and int(info(client, "used_memory")) <= limit)
