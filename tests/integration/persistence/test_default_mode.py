"""A node without directives for persistence syncs its AOF. Redis's directives keep their meaning."""

import os
import shutil
import subprocess
import sys
from contextlib import ExitStack
from signal import SIGCONT, SIGSTOP
from socket import create_connection

import pytest
from redis import Redis, RedisError

from ctl.local.execute.prefork import OWN_SERVER
from programs import program
from shoal import testing
from waiting import TIMEOUT_S, wait_until

CHECK = [sys.executable, "-m", "ctl.cli", "cluster", "check", "--json", "--addr"]


class Bare:
    def __init__(self, stack, fork_node, port, home, options):
        home.mkdir(exist_ok=True)
        self.port, self.home, self._stack, self._fork_node = port, home, stack, fork_node
        self.arguments = [*options, "--port", str(port), "--dir", str(home)]
        self.client = stack.enter_context(Redis(port=port, decode_responses=True))
        self.start()

    def start(self):
        with open(os.devnull, "wb") as output:
            self._process = self._fork_node(self.arguments, output=output.fileno(), directory=self.home)
        self._stack.callback(self.kill)
        wait_until(lambda: create_connection(("127.0.0.1", self.port)), "it listens", not_yet=OSError).close()
        wait_until(lambda: not self.client.info()["loading"], "it serves", not_yet=RedisError)

    def kill(self):
        self._process.kill()
        self._process.wait()

    def signal(self, number):
        self._process.send_signal(number)

    def name(self):
        return self.client.execute_command("CLUSTER", "MYID")

    def cluster_info(self):
        return self.client.execute_command("CLUSTER", "INFO")

    def persistence(self):
        values = self.client.config_get("appendonly", "appendfsync")
        return self.client.info()["durability_mode"], values["appendonly"], values["appendfsync"]


@pytest.fixture
def bare(tmp_path, free_port, fork_node):
    with ExitStack() as stack:
        yield lambda *options: Bare(stack, fork_node, port := free_port(), tmp_path / str(port), options)


@pytest.mark.quick
@pytest.mark.parametrize(
    ("options", "wanted"),
    [
        ((), ("durable", "yes", "always")),
        (("--cache",), ("cache", "no", "everysec")),
        (("--save", "60 1"), ("cache", "no", "everysec")),
        (("--appendonly", "yes"), ("cache", "yes", "everysec")),
        (("--cache", "no", "--save", "60 1"), ("durable", "yes", "always")),
    ],
)
def test_the_mode_of_a_new_node(bare, options, wanted):
    assert bare(*options).persistence() == wanted


def test_a_killed_primary_and_its_replica_keep_their_keys(bare):
    primary = bare()
    replica = bare("--replicaof", f"127.0.0.1 {primary.port}")
    primary.client.mset({f"key:{number}": number for number in range(1000)})
    wait_until(lambda: replica.client.dbsize() == 1000, not_yet=RedisError)
    assert primary.persistence() == replica.persistence() == ("cache", "yes", "always"), "in a failover"
    primary.kill()
    primary.start()
    primary.client.set("later", 1)
    wait_until(lambda: replica.client.get("later"), not_yet=RedisError)
    assert replica.client.dbsize() == 1001


def test_a_rewritten_file_keeps_the_mode_and_suits_redis(bare, tmp_path):
    (conf := tmp_path / "node.conf").write_text("")
    node = bare(str(conf))
    for value, wanted in (("yes", ("cache", "no", "everysec")), ("no", ("durable", "yes", "always"))):
        node.client.config_set("cache", value)
        wait_until(lambda wanted=wanted: node.persistence() == wanted)
        node.client.config_rewrite()
        node.kill()
        node.start()
        assert node.persistence() == wanted
        assert "\ncache " not in conf.read_text()
        assert "\nsave " not in conf.read_text(), "the default points would then count as given"


def test_a_node_is_a_cache_until_its_first_aof_is_written(bare):
    node = bare("--rdb-key-save-delay", "100000")
    node.client.config_set("cache", "yes")
    node.client.mset({f"key:{number}": number for number in range(1000)})
    node.client.config_set("cache", "no")
    assert node.persistence() == ("cache", "yes", "always")
    node.client.config_set("rdb-key-save-delay", 0)
    wait_until(lambda: node.persistence()[0] == "durable")
    node.kill()
    node.start()
    assert node.client.dbsize() == 1000


def test_a_snapshot_that_was_put_beside_the_aof_is_not_ignored(bare):
    node, other = bare(), bare()
    for each, key in ((node, "own"), (other, "restored")):
        each.client.set(key, 1)
        each.client.save()
        each.kill()
    node.start()  # beside its own snapshot
    node.kill()
    later_s = (node.home / "appendonlydir").stat().st_mtime + 60
    os.utime(shutil.copy(other.home / "dump.rdb", node.home), (later_s, later_s))
    command = [*OWN_SERVER, *node.arguments]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert (ended.returncode, "Move away the one that you do not want" in ended.stdout) == (1, True)
    shutil.rmtree(node.home / "appendonlydir")
    node.start()
    assert node.client.keys() == ["restored"]


@pytest.mark.parametrize("first", ["yes", "no", "true"])
def test_a_member_keeps_its_mode_whatever_the_variable_says(bare, monkeypatch, first):
    monkeypatch.setenv("SHOAL_CACHE", first)
    node = bare("--cluster-enabled", "yes")
    before = node.persistence()
    node.kill()
    monkeypatch.setenv("SHOAL_CACHE", "yes" if first == "no" else "no")
    node.start()
    assert node.persistence() == before
    assert before[0] == ("durable" if first == "no" else "cache")


@pytest.mark.parametrize(("config", "state"), [({}, b"active"), ({"cache": "yes"}, b"off")])
def test_the_clusters_of_shoal_testing(config, state):
    with testing.Cluster(shards=3, replicas=0, config=config) as cluster:
        assert all(b"cluster_shard_record:" + state in node.call("INFO") for node in cluster.nodes)


@pytest.mark.needs("redis-cli")
def test_a_cluster_that_redis_cli_creates_loses_nothing_and_can_shrink(bare):
    patient = ("--min-replicas-acknowledge-timeout", "60000")  # the voters may be slow to drop a replica
    nodes = {node.port: node for node in [bare("--cluster-enabled", "yes", *patient) for _ in range(6)]}
    addresses = [f"127.0.0.1:{port}" for port in nodes]
    create = [
        program("redis-cli"),
        "--cluster",
        "create",
        *addresses,
        "--cluster-replicas",
        "1",
        "--cluster-yes",
    ]
    subprocess.run(create, check=True, capture_output=True, timeout=TIMEOUT_S)
    wait_until(lambda: all("shard_is_in_sync:1" in node.cluster_info() for node in nodes.values()))
    assert {node.persistence()[0] for node in nodes.values()} == {"durable"}
    primary = next(iter(nodes.values()))
    replica = nodes[primary.client.info()["slave0"]["port"]]
    replica.signal(SIGSTOP)
    for number in range(100):
        primary.client.set(f"{{b}}:{number}", "x" * 100_000)
    primary.kill()
    replica.signal(SIGCONT)
    wait_until(
        lambda: "election_wait_code:not-in-sync" in replica.cluster_info(),
        "it knows that it may not take over",
    )
    primary.start()
    wait_until(lambda: primary.client.get("{b}:99") and replica.client.dbsize() == 100, not_yet=RedisError)
    voters = primary.client.info()["cluster_voters"]
    leaver = next(
        node for node in nodes.values() if node.client.role()[0] == "slave" and node.name() in voters
    )
    name = leaver.name()
    subprocess.run([*create[:2], "del-node", addresses[0], name], check=True, timeout=TIMEOUT_S)
    assert name not in primary.client.execute_command("CLUSTER", "NODES")
    assert len(primary.client.info()["cluster_voters"]) == 5


@pytest.mark.needs("redis-cli")
@pytest.mark.parametrize("aof", ["yes", "no"])
def test_a_cache_that_joins_a_durable_shard_becomes_durable(bare, aof):
    with testing.Cluster(shards=1, replicas=2) as cluster:
        primary = cluster.nodes[0]
        node = bare("--cluster-enabled", "yes", "--appendonly", aof, "--appendfsync", "everysec")
        assert node.persistence() == ("cache", aof, "everysec")
        join = ["add-node", f"127.0.0.1:{node.port}", primary.address, "--cluster-slave"]
        subprocess.run([program("redis-cli"), "--cluster", *join], check=True, timeout=TIMEOUT_S)
        wait_until(lambda: "shard_is_in_sync:1" in node.cluster_info())
        wait_until(lambda: node.persistence() == ("durable", "yes", "always"))
        primary.call("SET", "k", 1)
        for each in (node, *cluster.nodes):
            each.kill()
        node.start()
        assert (node.persistence(), node.client.dbsize()) == (("durable", "yes", "always"), 1)


def test_no_node_is_durable_before_its_primary_has_an_aof():
    with testing.Cluster(shards=1, replicas=2, voters=True, config={"cache": "yes"}) as cluster:
        primary, *replicas = cluster.nodes

        def have(field):
            return [field in node.call("INFO") for node in cluster.nodes]

        primary.call("SET", "a", 1)
        primary.call("CONFIG", "SET", "rdb-key-save-delay", 600_000_000, "cache", "no")
        for replica in replicas:
            replica.call("CONFIG", "SET", "cache", "no")
        wait_until(lambda: have(b"aof_rewrite_in_progress:0") == [False, True, True])
        report = subprocess.run([*CHECK, primary.address], capture_output=True, check=False).stdout
        assert b"no-record" in report
        assert all(have(b"durability_mode:cache"))
        primary.call("CONFIG", "SET", "rdb-key-save-delay", 0)
        wait_until(lambda: all(have(b"durability_mode:durable")))
        replicas[0].call("CONFIG", "SET", "appendfsync", "everysec")
        assert (
            b"cache-node"
            in subprocess.run([*CHECK, primary.address], capture_output=True, check=False).stdout
        )


@pytest.mark.parametrize(
    ("options", "refuses"), [((), False), (("--cache", "no", "--save", "3600 1 300 100 60 10000"), True)]
)
def test_a_failed_snapshot_stops_writes_only_if_save_is_given(bare, options, refuses):
    node = bare(*options)
    (node.home / "dump.rdb").mkdir()
    node.client.bgsave()
    wait_until(lambda: node.client.info()["rdb_last_bgsave_status"] == "err")
    [reply] = node.client.pipeline(transaction=False).set("a", 1).execute(raise_on_error=False)
    assert ("MISCONF" in str(reply)) == refuses
    node.client.config_set("cache", "yes")
    with pytest.raises(RedisError, match="MISCONF"):
        node.client.set("a", 1)


def test_the_aof_of_an_earlier_durable_time_replaces_no_newer_data(bare):
    node = bare()
    node.client.set("a", "durable")
    node.client.config_set("cache", "yes")
    node.client.set("a", "cached")
    node.client.save()
    node.client.config_set("rdb-key-save-delay", 600_000_000, "cache", "no")
    node.kill()  # before the new AOF is complete
    node.start()
    assert node.client.get("a") == "cached"
    node.client.set("a", "durable again")
    node.kill()
    node.start()
    assert node.client.get("a") == "durable again"
