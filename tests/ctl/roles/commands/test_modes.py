"""Without options, a cluster keeps every acknowledged write. `--cache` is the way out, and no restart is."""

import signal
import subprocess
from itertools import count

import psutil
import pytest
from redis import Redis, RedisCluster, RedisError
from redis.backoff import NoBackoff
from redis.retry import Retry

from ctl.snapshot import parse_info
from programs import program
from small_clusters import send
from waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.guarantee

REDIS = "redis-8/redis-server"
KEYS = [f"key:{number}" for number in range(50)]
SUFFIXES = count()


@pytest.fixture
def start(ctl, free_run):
    def make(nodes, replicas, *options):
        port = free_run(nodes + 4)
        ctl("create", *f"--nodes {nodes} --replicas {replicas} --base-port {port}".split(), *options)
        return port

    return make


def process_of(ctl, port):
    return next(psutil.Process(node.process.pid) for node in ctl.cluster.nodes if node.port == port)


def kill(ctl, *ports):
    processes = [process_of(ctl, port) for port in ports]
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for process in processes:
            process.send_signal(number)


def on_all_keys(port, request):
    def attempt():
        with RedisCluster(host="127.0.0.1", port=port, retry=Retry(NoBackoff(), 0)) as client:
            return [[request(client, key) for key in KEYS]]

    return wait_until(attempt, "the cluster serves", not_yet=(RedisError, ExceptionGroup, OSError))[0]


def write(port):
    value = b"%d" % next(SUFFIXES)
    on_all_keys(port, lambda client, key: client.set(key, value))
    return value


def values(port):
    return set(on_all_keys(port, lambda client, key: client.get(key)))


def nodes(ctl, role):
    return [each for each in ctl.json("status", status=None)["nodes"] if each["role"] == role]


def port_of(node):
    return int(node["address"].rpartition(":")[2])


def minimum(port):
    return int(parse_info(send(port, "CLUSTER INFO"))["shard_min_copies"])


def mode(ctl):
    return ctl.json("status")["mode"]


@pytest.mark.parametrize(
    ("count", "replicas"),
    [(1, 0), (2, 0), (2, 1), *(pytest.param(*each, marks=pytest.mark.slow) for each in ((3, 0), (6, 1)))],
)
def test_all_nodes_are_killed(ctl, start, count, replicas):
    port = start(count, replicas)
    assert ctl("status").splitlines()[0].endswith(" · durable")
    value = write(port)
    kill(ctl, *range(port, port + count))
    ctl("start")
    assert values(port) == {value}
    assert "no-record" not in ctl("check", "--json", status=None)


@pytest.mark.parametrize(("count", "replicas"), [(2, 0), pytest.param(6, 1, marks=pytest.mark.slow)])
def test_all_nodes_are_killed_after_a_slot_move(ctl, start, count, replicas):
    port = start(count, replicas)
    value = write(port)
    ctl("reshard", "--from", str(port), "--to", str(port + 1), "--slots", "3000", "--yes")
    kill(ctl, *range(port, port + count))
    ctl("start")
    assert values(port) == {value}


def test_a_replica_stalls_and_its_primary_dies(ctl, start):
    port = start(6, 1)
    replica = next(each for each in nodes(ctl, "replica") if send(port_of(each), "ROLE")[2] == port)
    (stalled := process_of(ctl, port_of(replica))).suspend()
    try:
        value = write(port)
        kill(ctl, port)
    finally:
        stalled.resume()
    wait_until(lambda: "election_wait_code:not-in-sync" in send(port_of(replica), "CLUSTER INFO"))
    ctl("start")
    assert values(port) == {value}


def test_six_nodes_take_writes_after_one_has_died(ctl, start):
    port = start(6, 1)
    value = write(port)
    kill(ctl, port)
    assert values(port + 1) == {value}
    write(port + 1)


def test_the_minimum_follows_the_shard_as_one_node_grows_and_shrinks(ctl, start):
    port = start(1, 0)
    value = write(port)
    ctl("add-node", "--replica", "--yes")
    ctl("add-node", "--replica", "--yes")
    wait_until(lambda: minimum(port) == 2, "a write needs two of three")
    ctl("add-node", "--yes")
    ctl("rebalance", "--use-empty", "--yes")
    assert (minimum(port + 3), mode(ctl)) == (1, "durable")
    ctl("remove-node", str(port + 2), "--yes")
    wait_until(lambda: minimum(port) == 1, "the survivor of two may write alone")
    ctl("remove-node", str(port + 3), "--yes")
    assert (values(port), mode(ctl)) == ({value}, "durable")


@pytest.mark.parametrize("first", [0, pytest.param(1, marks=pytest.mark.slow)], ids=["primary", "replica"])
def test_the_last_of_three_nodes_does_not_write_alone(ctl, start, first):
    port = start(3, 2, "--witness")
    ctl("add-node", "--witness", "--yes")
    ctl("voters", *(str(port + each) for each in (2 - 2 * first, 3, 4)), "--yes")
    kill(ctl, port + first)
    write(port + 2)
    left = {port, port + 1, port + 2} - {port + first}
    [primary] = [each for each in left if send(each, "INFO")["role"] == "master"]
    assert minimum(primary) == 2
    kill(ctl, *left - {primary})
    with pytest.raises(RedisError, match=r"NOREPLICAS|UNCONFIRMED"):
        send(primary, "SET a 1")


@pytest.mark.slow
def test_shards_that_are_added_to_two_nodes_get_records(ctl, start):
    port = start(2, 1)
    value = write(port)
    ctl("add-node", "--yes")
    ctl("rebalance", "--use-empty", "--yes")
    assert (minimum(port), minimum(port + 2), mode(ctl)) == (1, 1, "durable")
    assert values(port) == {value}


@pytest.mark.costly
@pytest.mark.parametrize(
    ("options", "cause"),
    [
        (["--cache"], None),
        (["--", "--save", ""], "save is given"),
        (["--", "--appendonly", "yes"], "appendonly is given"),
    ],
)
def test_what_makes_a_cache_says_so(ctl, free_run, options, cause):
    port = free_run(1)
    made = ctl.json("create", "--nodes", "1", "--replicas", "0", "--base-port", str(port), *options)
    assert made["mode"] == "cache"
    assert [note.partition(", so")[0] for note in made["notes"] if "cache" in note] == [cause] * bool(cause)
    with Redis(port=port) as client:
        wanted = {"appendonly": "yes" if "--appendonly" in options else "no", "appendfsync": "everysec"}
        assert client.config_get("appendonly", "appendfsync") == wanted


def test_a_replica_that_was_stopped_resumes_its_stream(ctl, start):
    port = start(3, 2)
    write(port)
    syncs = send(port, "INFO stats")["sync_full"]
    ctl("stop", str(port + 1))
    value = write(port)
    ctl("start")
    wait_until(lambda: parse_info(send(port + 1, "CLUSTER INFO"))["shard_is_in_sync"] == "1")
    assert send(port, "INFO stats")["sync_full"] == syncs
    ctl("failover", str(port + 1))
    kill(ctl, port, port + 1, port + 2)
    ctl("start")
    assert values(port) == {value}
    ctl("verify")


def test_only_set_config_makes_a_cache_and_says_so(ctl, start, tmp_path):
    port = start(1, 0)
    assert "becomes a cache" in ctl("set-config", "cache", "yes", "--yes")
    value = write(port)
    ctl("backup", str(tmp_path / "backup"))
    assert "becomes a cache" not in ctl("set-config", "cache", "no", "--yes")
    send(port, "FLUSHALL")
    ctl("restore", str(tmp_path / "backup"), "--users-and-settings", "--yes")
    assert (values(port), mode(ctl)) == ({value}, "durable")


@pytest.mark.slow
@pytest.mark.needs("redis-cli")
def test_three_nodes_fail_over_again_after_redis_cli_has_replaced_one(ctl, start):
    port = start(3, 2)
    value, cli = write(port), [program("redis-cli"), "--cluster"]
    for words in (
        ["del-node", f"127.0.0.1:{port}", send(port + 2, "CLUSTER MYID")],
        ["add-node", f"127.0.0.1:{port + 2}", f"127.0.0.1:{port}", "--cluster-slave"],
    ):
        if words[0] == "add-node":  # a forgotten ID is refused for a minute
            send(port + 2, "CLUSTER RESET HARD")
        subprocess.run([*cli, *words], check=True, capture_output=True, timeout=TIMEOUT_S)
    wait_until(lambda: parse_info(send(port, "CLUSTER INFO")).get("shard_in_sync", "").count(",") == 2)
    kill(ctl, port)
    assert values(port + 1) == {value}


@pytest.mark.costly
def test_a_cache_is_not_converted_while_a_node_is_down(ctl, start):
    port = start(4, 0, "--cache")
    kill(ctl, port + 3)
    assert "all nodes must agree" in ctl("set-config", "cache", "no", "--yes", status=None)
    assert send(port, "INFO")["aof_enabled"] == 0


@pytest.mark.costly
def test_a_cache_is_converted_and_back_and_restarts_keep_the_mode(ctl, start):
    port = start(3, 0, "--cache")
    for conf in ctl.directory.glob("*/node.conf"):  # as 0.14 wrote it
        conf.write_text(conf.read_text().replace("appendonly no\n", ""))
    value = write(port)
    for wanted, change in (("cache", "no"), ("durable", "yes"), ("cache", None)):
        ctl("stop")
        ctl("start")
        ctl("add-node", "--replica", "--yes")
        assert (mode(ctl), values(port)) == (wanted, {value})
        ctl("check", "--fail-on", "error")
        if change:
            ctl("set-config", "cache", change, "--yes")
        if change == "no":
            value = write(port)
            kill(ctl, *(node.port for node in ctl.cluster.nodes))
            ctl("start")


@pytest.mark.slow
@pytest.mark.needs(REDIS)
def test_moving_out_converts_the_cluster_and_says_so(ctl, start):
    port = start(3, 2)
    value = write(port)
    said = ctl("upgrade", "--server", program(REDIS), "--yes")
    assert "The cluster becomes a cache" in " ".join(said.split())
    assert (mode(ctl), values(port)) == ("cache", {value})
