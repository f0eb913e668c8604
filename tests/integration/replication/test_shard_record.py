"""Durable shards with a record, on real processes: faults that must lose no write, and stop none."""

import os
import resource
import shutil
import signal
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from itertools import cycle, islice
from pathlib import Path
from threading import Event
from typing import Any

import pytest
import redis

from connections import redis_client
from preloaded import DISK, SLOW_APPENDS, preloaded
from seeded import slow_after
from shoal.testing import Cluster, Error, Node, Server
from waiting import wait_until

CONFIG = {
    "min-replicas-to-acknowledge": 1,
    "cluster-node-timeout": 60_000,
    "enable-debug-command": "yes",
}
"""No stall leads to a failover. A test that needs the node timeout lowers it."""
SYNCED_CACHE = {"appendonly": "yes", "appendfsync": "always", "min-replicas-to-acknowledge": 0}
FAULT_MS = 600_000
eventually = partial(wait_until, not_yet=Error)


def fields(node: Server, *command: str) -> dict[str, str]:
    lines = node.call(*command or ("CLUSTER", "INFO")).decode().splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)


def cut(node: Server, *peers: Server) -> None:
    names = [name for peer in peers for name in (peer.node_id, peer.address)]
    node.call("DEBUG", "FAULT", "CUT-OFF", FAULT_MS, *names)


def stop_replicating(replica: Server, *primaries: Server) -> None:
    replica.call("DEBUG", "FAULT", "CUT-OFF", FAULT_MS, *(each.address for each in primaries))


def increment_of(node: Server) -> Path:
    return max(node.directory.glob("appendonlydir/*.incr.aof"))


def wait_in_sync(*nodes: Server) -> None:
    ids = ",".join(sorted(node.node_id for node in nodes))
    wanted = {"shard_in_sync": ids, "shard_is_in_sync": "1"}.items()
    eventually(lambda: all(wanted <= fields(node).items() for node in nodes), "exactly these are in sync")


class Shard:
    """The shard of the tag {k}, and the keys that it has confirmed."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.nodes = (cluster.primary_of("k"), *cluster.replicas_of("k"))
        self.confirmed: list[str] = []

    def configure(self, name: str, value: str | int) -> None:
        for node in self.cluster.nodes:
            node.call("CONFIG", "SET", name, value)

    def write(self, *nodes: Server) -> Server:
        """Waits until one of these confirms a new key, and has all earlier ones. Returns that node."""
        key = f"{{k}}{len(self.confirmed)}"

        def attempt() -> Server | None:
            for node in nodes:
                with suppress(Error):
                    node.call("SET", key, 1)
                    assert node.call("EXISTS", key, *self.confirmed) == len(self.confirmed) + 1
                    return node
            return None

        node = wait_until(attempt, "a write is confirmed")
        self.confirmed.append(key)
        return node


def print_logs(nodes: tuple[Server, ...]) -> None:
    """pytest shows them after a failure."""
    for node in nodes:
        lines = [line for line in node.log.splitlines() if "MASTER" not in line and "SYNC" not in line]
        print(node.address, node.node_id, *lines[-20:], sep="\n")
        with suppress(Error):
            print(node.call("CLUSTER", "NODES").decode(), fields(node).get("election_wait_code"))
        print(
            *(
                line
                for line in (node.directory / "nodes.conf").read_text().splitlines()
                if line.startswith("vars")
            ),
            sep="\n",
        )


NewShard = Callable[..., Shard]


@pytest.fixture
def new_shard() -> Iterator[NewShard]:
    with ExitStack() as stack:

        def start(config: dict[str, Any] | None = None, **options: Any) -> Shard:
            config, options = CONFIG | (config or {}), {"shards": 1, "replicas": 2, "voters": True} | options
            shard = Shard(stack.enter_context(Cluster(config=config, **options)))
            stack.callback(print_logs, shard.nodes)
            if config["min-replicas-to-acknowledge"] and options["voters"]:
                wait_in_sync(*shard.nodes)
            shard.write(shard.nodes[0])
            return shard

        yield start


def test_a_shard_writes_through_the_death_of_each_primary(new_shard: NewShard) -> None:
    shard = new_shard()
    primary = shard.nodes[0]
    assert fields(primary, "INFO", "cluster")["cluster_shard_record"] == "active"
    for _ in range(2):
        dead, others = primary, set(shard.nodes) - {primary}
        dead.kill()
        primary = shard.write(*others)
        wait_in_sync(*others)
        dead.restart()
        wait_in_sync(*shard.nodes)
    with redis_client(primary) as client:
        assert client.execute_command("CLUSTER INFO")["shard_record_primary"] == primary.node_id


# No confirmed write is lost


def test_a_lagging_replica_does_not_succeed_two_dead_primaries(new_shard: NewShard) -> None:
    shard = new_shard(shards=2)
    primary, current, lagging = shard.nodes
    stop_replicating(lagging, primary, current)
    shard.write(primary)
    primary.kill()
    eventually(lambda: fields(lagging)["shard_record_primary"] == current.node_id)
    current.kill()
    eventually(lambda: fields(lagging).get("election_wait_code") == "not-in-sync")
    lagging.call("DEBUG", "FAULT", "HEAL")
    primary.restart()
    current.restart()
    shard.write(*shard.nodes)


@pytest.mark.parametrize("voters", [True, False])
def test_outside_and_forgotten_replicas_confirm_nothing(new_shard: NewShard, voters: bool) -> None:
    shard = new_shard(voters=voters)
    primary, *replicas = shard.nodes
    forgotten = shard.cluster.join(shard.cluster.start_node(), replica_of=primary)
    primary.call("CLUSTER", "FORGET", forgotten.node_id)
    if voters:
        wait_in_sync(*shard.nodes)
    with Node() as outside:
        outside.call("REPLICAOF", primary.host, primary.port)
        eventually(lambda: outside.call("DBSIZE"))
        for replica in replicas:
            stop_replicating(replica, primary)
        with pytest.raises(Error, match=r"NOREPLICAS|UNCONFIRMED"):
            primary.call("SET", "k", 1)


@pytest.mark.slow
def test_no_replica_leaves_for_an_orphaned_shard(new_shard: NewShard) -> None:
    shard = new_shard({"cluster-allow-replica-migration": "yes"}, shards=2)
    primary, *replicas = shard.nodes
    orphan = next(each for each in shard.cluster.primaries if each is not primary)
    for node in set(shard.cluster.nodes) - {orphan, *shard.nodes}:
        node.kill()
    eventually(lambda: all(each.call("CLUSTER", "NODES").count(b"slave,fail ") == 2 for each in replicas))
    since_s = int(primary.call("TIME")[0])  # a replica would migrate after five seconds
    wait_until(lambda: int(shard.write(primary).call("TIME")[0]) > since_s + 6)
    assert [each.call("ROLE")[2] for each in replicas] == [primary.port] * 2


def test_a_higher_minimum_does_not_vouch_for_a_lagging_replica(new_shard: NewShard) -> None:
    shard = new_shard()
    primary, current, lagging = shard.nodes
    stop_replicating(lagging, primary, current)
    shard.write(primary)
    shard.configure("min-replicas-to-acknowledge", 2)
    eventually(lambda: fields(lagging)["shard_min_copies"] == "3")
    current.kill()
    primary.kill()
    lagging.call("DEBUG", "FAULT", "HEAL")
    current.restart()
    primary.restart()
    assert fields(shard.write(*shard.nodes))["shard_min_copies"] == "3"


@pytest.mark.cache_mode  # it begins without a record
def test_a_promoted_spare_inherits_the_minimum(new_shard: NewShard) -> None:
    shard = new_shard(SYNCED_CACHE)
    shard.configure("min-replicas-to-acknowledge", 1)
    spare = shard.cluster.join(shard.cluster.start_node(), replica_of=shard.nodes[0])
    wait_in_sync(spare, *shard.nodes)
    spare.call("CLUSTER", "FAILOVER")
    shard.write(spare)
    assert spare.call("CONFIG", "GET", "min-replicas-to-acknowledge")[1] == b"1"
    shard.cluster.partition(spare)
    with pytest.raises(Error, match=r"NOREPLICAS|UNCONFIRMED"):
        spare.call("SET", "k", 1)


def power_cut(shard: Shard) -> None:
    for node in shard.nodes:
        node.pause()
    for node in shard.nodes:
        node.kill()


def test_a_primary_with_a_short_file_is_not_copied(new_shard: NewShard) -> None:
    shard = new_shard()
    primary = shard.nodes[0]
    size = increment_of(primary).stat().st_size
    shard.write(primary)
    power_cut(shard)
    os.truncate(increment_of(primary), size + 5)
    for node in shard.nodes:
        node.restart()
    assert shard.write(*shard.nodes) is not primary


def test_a_short_increment_is_noticed_although_a_later_one_follows(new_shard: NewShard) -> None:
    shard = new_shard()
    primary = shard.nodes[0]
    earlier = increment_of(primary)
    size = earlier.stat().st_size
    shard.write(primary)
    primary.call("CONFIG", "SET", "rdb-key-save-delay", 60_000_000)
    primary.call("BGREWRITEAOF")
    power_cut(shard)
    os.truncate(earlier, size)
    for node in shard.nodes:
        node.restart()
    assert shard.write(*shard.nodes) is not primary


@pytest.mark.parametrize("as_rdb", slow_after(1, ["yes", "no"]))
def test_a_short_base_is_noticed_although_an_increment_follows(new_shard: NewShard, as_rdb: str) -> None:
    shard = new_shard({"aof-use-rdb-preamble": as_rdb})
    primary = shard.nodes[0]
    primary.call("BGREWRITEAOF")
    eventually(lambda: fields(primary, "INFO", "persistence")["aof_rewrite_in_progress"] == "0")
    shard.write(primary)
    power_cut(shard)
    [base] = primary.directory.glob("appendonlydir/*.base.*")
    os.truncate(base, base.read_bytes().rindex(b"*3\r\n$3\r\nSET") if as_rdb == "no" else 0)
    for node in shard.nodes:
        node.restart()
    assert shard.write(*shard.nodes) is not primary


def restart_alone(node: Server) -> None:
    """Returns once the node has stopped waiting for the others, whether it was elected or not."""
    node.restart()
    node.call("CONFIG", "SET", "cluster-node-timeout", 1000)
    eventually(lambda: "election_wait_code" in fields(node))
    since_s = int(node.call("TIME")[0])
    wait_until(lambda: int(node.call("TIME")[0]) > since_s + 2)


def test_an_old_snapshot_does_not_pass_for_a_complete_aof(new_shard: NewShard) -> None:
    shard = new_shard(replicas=1, witness=True)
    primary, replica = shard.nodes
    replica.call("SAVE")
    shard.write(primary)
    power_cut(shard)
    shutil.rmtree(replica.directory / "appendonlydir")
    restart_alone(replica)
    assert fields(replica).get("election_wait_code") == "unproven-files"
    primary.restart()
    shard.write(*shard.nodes)


def test_files_do_not_pass_for_those_of_a_later_copy(new_shard: NewShard, tmp_path: Path) -> None:
    shard = new_shard(replicas=1, witness=True)
    primary, replica = shard.nodes
    replica.kill()
    shutil.copytree(replica.directory, tmp_path / "image")
    replica.restart()
    wait_in_sync(*shard.nodes)
    shard.write(primary)
    power_cut(shard)
    shutil.copytree(tmp_path / "image", replica.directory, dirs_exist_ok=True)
    restart_alone(replica)
    assert fields(replica).get("election_wait_code") == "unproven-files"
    primary.restart()
    shard.write(*shard.nodes)


def test_a_replica_keeps_its_data_and_replaces_a_reset_primary(new_shard: NewShard) -> None:
    shard = new_shard(replicas=1, witness=True)
    cluster, (primary, replica) = shard.cluster, shard.nodes
    cluster.join(cluster.start_node())
    voters = set(cluster.nodes) - {primary}
    primary.call("CLUSTER", "VOTERS", "SET", 1, *(each.node_id for each in voters))
    wait_until(lambda: all("(version 2)" in each.log for each in cluster.nodes))
    power_cut(shard)
    shutil.rmtree(primary.directory / "appendonlydir")
    primary.restart()
    primary.call("CLUSTER", "RESET")
    replica.restart()
    wait_until(lambda: replica.log.count("Full resync from master") > 3 or not replica.call("DBSIZE"))
    assert replica.call("DBSIZE") == 1
    replica.call("CONFIG", "SET", "cluster-node-timeout", 1000)
    assert eventually(lambda: replica.call("EXISTS", *shard.confirmed)) == 1


def break_off_a_sync(shard: Shard) -> Server:
    """Kills the primary, and returns its replica: without data, but with 21 keys in its files."""
    primary, replica = shard.nodes
    for number in range(20):
        primary.call("SET", f"large{number}", os.urandom(200_000))
    primary.call("CONFIG", "SET", "rdb-key-save-delay", 300_000)
    replica.kill()  # after a clean stop it would resume the stream
    replica.restart()
    eventually(lambda: fields(replica, "INFO", "persistence")["loading"] == "1")
    primary.kill()
    eventually(lambda: replica.call("DBSIZE") == 0)
    return replica


def test_files_are_not_rewritten_while_the_data_is_dropped_for_a_sync(new_shard: NewShard) -> None:
    replica = break_off_a_sync(new_shard({"repl-diskless-load": "flushdb"}, replicas=1, witness=True))
    replica.call("BGREWRITEAOF")
    eventually(lambda: fields(replica, "INFO", "persistence")["aof_rewrite_in_progress"] == "0")
    replica.kill()
    replica.restart()
    assert replica.call("DBSIZE") == 21


@pytest.mark.slow
@pytest.mark.cache_mode  # its only files are snapshots
def test_a_shard_without_a_usable_copy_says_which_restart_helps(new_shard: NewShard) -> None:
    config = {"repl-diskless-load": "flushdb", "appendonly": "no", "save": "3600 1"}
    shard = new_shard(config, replicas=1, witness=True)
    primary, replica = shard.nodes
    for number in range(20):
        primary.call("SET", f"large{number}", os.urandom(200_000))
    primary.call("SAVE")
    primary.call("CONFIG", "SET", "rdb-key-save-delay", 300_000)
    replica.kill()
    replica.restart()
    eventually(lambda: fields(replica, "INFO", "persistence")["loading"] == "1")
    primary.kill()
    primary.restart()
    eventually(lambda: fields(primary).get("election_wait_code") == "unusable-peer")
    assert "Restart that node" in fields(primary)["election_wait_reason"]
    replica.restart()
    assert shard.write(*shard.nodes).call("DBSIZE") == 22


@pytest.mark.slow
def test_replicas_that_never_fail_over_hand_the_shard_back_to_a_restarted_primary(
    new_shard: NewShard,
) -> None:
    shard = new_shard({"cluster-replica-no-failover": "yes", "repl-ping-replica-period": 1})
    primary, replica, _ = shard.nodes
    written = fields(primary, "INFO", "replication")["master_repl_offset"]
    eventually(lambda: int(fields(replica, "INFO", "replication")["master_repl_offset"]) > int(written))
    primary.kill()
    primary.restart()
    shard.write(primary)
    assert "which has stood in" in primary.log


def test_dropped_data_does_not_return_beneath_later_writes(new_shard: NewShard) -> None:
    config = {"repl-diskless-load": "flushdb", "min-replicas-policy": "shrink"}
    node = break_off_a_sync(new_shard(config, replicas=1, witness=True))
    node.call("CLUSTER", "FAILOVER", "TAKEOVER")
    assert eventually(lambda: node.call("INCR", "{k}0")) == 1
    idle = {"aof_rewrite_scheduled": "0", "aof_rewrite_in_progress": "0"}.items()
    wait_until(lambda: idle <= fields(node, "INFO", "persistence").items())
    node.kill()
    node.restart()
    assert eventually(lambda: node.call("GET", "{k}0")) == b"1"


@pytest.mark.cache_mode  # its only files are snapshots
def test_no_resync_starts_from_the_snapshot_of_a_lost_flushall(new_shard: NewShard) -> None:
    shard = new_shard({"appendonly": "no", "save": "3600 1", "min-replicas-acknowledge-timeout": 200})
    primary, *replicas = shard.nodes
    for replica in replicas:
        replica.pause()
    with redis_client(primary) as client, pytest.raises(redis.ResponseError, match="UNCONFIRMED"):
        client.pipeline().client_kill_filter(_type="replica").flushall().execute()
    primary.kill()
    for replica in replicas:
        replica.resume()
    successor = shard.write(*replicas)
    for _ in range(2):  # the first time it is a primary, and so starts a history of its own
        primary.kill()
        wait_in_sync(*replicas)
        primary.restart()
        wait_in_sync(*shard.nodes)
        assert primary.call("DBSIZE") == successor.call("DBSIZE")


def test_a_replica_with_a_record_is_never_writable(new_shard: NewShard) -> None:
    _, replica, _ = new_shard({"replica-read-only": "no"}).nodes
    with pytest.raises(Error, match="READONLY"):
        replica.call("FLUSHALL")


EVICTING = {"replica-ignore-maxmemory": "no", "maxmemory-policy": "allkeys-random"}


def test_a_replica_with_a_record_evicts_nothing(new_shard: NewShard) -> None:
    shard = new_shard(EVICTING)
    primary, replica, _ = shard.nodes
    replica.call("CONFIG", "SET", "maxmemory", 1)
    shard.write(primary)
    assert replica.call("DBSIZE") == 2


@pytest.mark.cache_mode  # it begins without a record
@pytest.mark.parametrize("config", slow_after(1, [{"replica-read-only": "no"}, EVICTING]))
def test_a_replica_that_changed_its_data_before_the_record_gets_a_new_copy(
    new_shard: NewShard, config: dict[str, str]
) -> None:
    shard = new_shard(config | SYNCED_CACHE, replicas=1, witness=True)
    primary, replica = shard.nodes
    eventually(lambda: replica.call("DBSIZE") == 1)
    replica.call(*(("CONFIG", "SET", "maxmemory", 1) if config is EVICTING else ("FLUSHALL",)))
    eventually(lambda: replica.call("DBSIZE") == 0)
    replica.call(
        "CONFIG", "SET", "maxmemory", 0, "replica-ignore-maxmemory", "yes", "replica-read-only", "yes"
    )
    shard.configure("min-replicas-to-acknowledge", 1)
    wait_in_sync(primary, replica)
    eventually(lambda: replica.call("DBSIZE") == 1)
    shard.write(primary)


@pytest.mark.cache_mode  # it begins without a record
@pytest.mark.parametrize("event", slow_after(1, ["restart", "failover"]))
def test_no_partial_resync_hides_a_replicas_own_changes(new_shard: NewShard, event: str) -> None:
    shard = new_shard({"appendonly": "no", "min-replicas-to-acknowledge": 0}, replicas=1, witness=True)
    primary, replica = shard.nodes
    eventually(lambda: replica.call("DBSIZE") == 1)
    replica.call("CONFIG", "SET", "replica-read-only", "no")
    replica.call("FLUSHALL")
    if event == "restart":
        replica.call("SAVE")
        replica.kill()
        replica.restart()
    else:
        shard.cluster.failover(replica)
    shard.configure("min-replicas-to-acknowledge", 1)
    wait_in_sync(primary, replica)
    assert replica.call("DBSIZE") == primary.call("DBSIZE")


def test_a_replica_with_a_record_skips_no_failed_write(new_shard: NewShard) -> None:
    config = {"replica-read-only": "no", "min-replicas-acknowledge-timeout": 60_000}
    primary, replica = new_shard(config, replicas=1, witness=True).nodes
    replica.call("DEBUG", "POPULATE", 1, "list")
    assert primary.call("LPUSH", "list:0", "element") == 1
    primary.kill()
    assert eventually(lambda: replica.call("TYPE", "list:0")) == b"list"


# No reply is stale or unconfirmed


def test_a_replaced_primary_answers_no_read(new_shard: NewShard) -> None:
    shard = new_shard()
    primary, successor, _ = shard.nodes
    wait_in_sync(*shard.nodes)
    primary.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 50)
    shard.cluster.partition(primary)
    successor.call("CLUSTER", "FAILOVER", "FORCE")  # long before the primary would notice
    shard.write(successor)
    for request in (["GET", shard.confirmed[-1]], ["GETEX", shard.confirmed[-1]], ["DBSIZE"]):
        with pytest.raises(Error, match=r"TRYAGAIN|NOREPLICAS|UNCONFIRMED"):
            primary.call(*request)
    assert primary.call("PING") == b"PONG"


def test_a_query_does_not_outlast_its_primary(new_shard: NewShard) -> None:
    shard = new_shard({"cluster-proxy-timeout": 30_000}, shards=2)
    primary, successor, _ = shard.nodes
    other = next(each for each in shard.cluster.primaries if each is not primary)
    primary.call("TS.ADD", "{k}series", 1, 1, "LABELS", "a", "b")
    primary.call("TS.MGET", "FILTER", "a=b")  # opens the link
    for node in set(shard.cluster.nodes) - {primary}:
        cut(node, primary)
    successor.call("CLUSTER", "FAILOVER", "FORCE")
    shard.write(successor).call("TS.ADD", "{k}series", 2, 2)
    other.pause()
    with redis_client(primary) as client, ThreadPoolExecutor(1) as pool:
        query = pool.submit(client.execute_command, "TS.MGET", "FILTER", "a=b")
        eventually(lambda: b" flags=b " in primary.call("CLIENT", "LIST"))
        successor.call("DEBUG", "FAULT", "HEAL")
        eventually(lambda: primary.call("ROLE")[0] == b"slave")
        other.resume()
        with pytest.raises(redis.RedisError, match="cannot confirm"):
            query.result()


def test_an_unconfirmed_lock_is_not_shown_to_its_holder(new_shard: NewShard) -> None:
    shard = new_shard()
    primary, *replicas = shard.nodes
    for replica in replicas:
        replica.pause()
    primary.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 50)
    with pytest.raises(Error, match="UNCONFIRMED"):
        primary.call("SET", "lock", "mine", "NX")
    with pytest.raises(Error, match="TRYAGAIN"):
        primary.call("GET", "lock")


def test_a_lock_that_was_read_below_the_minimum_outlasts_its_primary(new_shard: NewShard) -> None:
    shard = new_shard(replicas=1, witness=True)
    primary, replica = shard.nodes
    replica.pause()
    primary.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 50)
    with pytest.raises(Error, match="UNCONFIRMED"):
        primary.call("SET", "lock", "mine", "NX")
    replica.kill()
    assert eventually(lambda: primary.call("GET", "lock")) == b"mine"
    primary.kill()
    replica.restart()
    replica.call("CONFIG", "SET", "cluster-node-timeout", 1500)
    eventually(lambda: fields(replica).get("election_wait_code"))
    primary.restart()
    assert shard.write(*shard.nodes).call("GET", "lock") == b"mine"


def test_workers_and_proxy_ports_show_each_confirmed_write(new_shard: NewShard) -> None:
    shard = new_shard({"worker-threads": 2, "min-replicas-acknowledge-timeout": 60_000}, proxy=True)

    def count(port: int) -> None:
        with redis.Redis(port=port, host="127.0.0.1") as client:
            for _ in range(50):
                value = client.incr("{k}count")
                read, size = client.pipeline(transaction=False).get("{k}count").dbsize().execute()
                assert (int(read) >= value, size) == (True, 2)

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(count, [shard.nodes[0].port, shard.cluster.proxy_port] * 3))
    assert shard.nodes[0].call("GET", "{k}count") == b"300"


@pytest.mark.parametrize("replicas", slow_after(1, [1, 2]))
def test_planned_failovers_only_redirect_clients(new_shard: NewShard, replicas: int) -> None:
    config = {"min-replicas-acknowledge-timeout": 60_000}
    shard = new_shard(config, replicas=replicas, shards=3 - replicas, proxy=True)
    is_over = Event()

    def repeat(port: int, *command: str) -> None:
        follows_redirects = port != shard.cluster.proxy_port
        while not is_over.is_set():
            with redis.Redis(port=port, host="127.0.0.1", retry=None) as client:
                try:
                    while not is_over.is_set():
                        client.execute_command(*command)
                except redis.exceptions.MovedError as moved:
                    assert follows_redirects
                    port = moved.port

    with ThreadPoolExecutor(4) as pool:
        clients = [
            pool.submit(repeat, port, command, "{k}count")
            for port in (shard.nodes[0].port, shard.cluster.proxy_port)
            for command in ("INCR", "GET")
        ]
        try:
            for node in islice(cycle(shard.nodes), 1, 7):
                node.call("CLUSTER", "FAILOVER")
                wait_until(lambda node=node: fields(node, "INFO")["role"] == "master", "it is promoted")
                shard.write(node)
                wait_in_sync(*shard.nodes)
            count = node.call("GET", "{k}count")
            wait_until(lambda: node.call("GET", "{k}count") != count, "the last primary gets the writes")
        finally:
            is_over.set()
        for client in clients:
            client.result()


def test_a_planned_failover_holds_reads_and_then_redirects_them(new_shard: NewShard) -> None:
    timeouts = dict.fromkeys(("min-replicas-acknowledge-timeout", "cluster-manual-failover-timeout"), 60_000)
    primary, successor, other = new_shard(timeouts | {"min-replicas-to-acknowledge": 2}).nodes

    def call(*command: str) -> Any:
        with redis.Redis(port=primary.port, host="127.0.0.1", retry=None) as client:
            return client.execute_command(*command)

    other.pause()  # the failover waits for this node to confirm the write
    with ThreadPoolExecutor(2) as pool:
        write = pool.submit(call, "INCR", "{k}count")
        wait_until(lambda: "keys=2" in fields(primary, "INFO", "keyspace")["db0"], "the write has run")
        successor.call("CLUSTER", "FAILOVER")
        wait_until(lambda: "Manual failover requested" in primary.log, "the primary is paused")
        read = pool.submit(call, "GET", "another slot")
        wait_until(lambda: read.done() or "cmd=get" in str(primary.call("CLIENT", "LIST")), "it has the read")
        other.resume()
        assert write.result() == 1
        with pytest.raises(redis.exceptions.MovedError, match=successor.address):
            read.result()


# One failure stops no shard


def write_once(ports: list[int]) -> None:
    """Retries only what a cluster client retries."""

    def attempt() -> bool:
        for port in ports:
            with (
                redis.Redis(port=port, host="127.0.0.1", retry=None) as client,
                suppress(redis.exceptions.MovedError, redis.exceptions.ClusterDownError),
            ):
                return client.set("k", 1)
        return False

    wait_until(attempt, "a write is confirmed")


@pytest.mark.parametrize(("end", "proxy"), [(signal.SIGKILL, False), (signal.SIGTERM, True)])
def test_writes_wait_for_the_successors_replica(new_shard: NewShard, end: int, proxy: bool) -> None:
    shard = new_shard({"min-replicas-acknowledge-timeout": 60_000}, proxy=proxy)
    primary, *replicas = shard.nodes
    for replica in replicas:
        replica.call("DEBUG", "FAULT", "SLOW-SYNC", 30, FAULT_MS)  # so that no client misses the gap
    os.kill(primary.pid, end)
    wait_until(lambda: b"fail" in replicas[0].call("CLUSTER", "NODES"))
    write_once([shard.cluster.proxy_port] if proxy else [each.port for each in replicas])


def test_writes_wait_for_a_live_replica_but_not_for_a_dead_one(new_shard: NewShard) -> None:
    primary, replica = new_shard({"min-replicas-acknowledge-timeout": 60_000}, replicas=1, witness=True).nodes
    stop_replicating(replica, primary)
    wait_until(lambda: fields(primary, "INFO")["confirmation_state"] == "waiting")
    replica.kill()
    wait_until(lambda: b"fail" in primary.call("CLUSTER", "NODES"))
    assert fields(primary, "INFO")["confirmation_state"] == "refusing"


def test_a_replica_with_a_slow_disk_leaves_the_record_until_it_is_needed(new_shard: NewShard) -> None:
    shard = new_shard({"min-replicas-acknowledge-timeout": 60_000})
    primary, quick, slow = shard.nodes
    slow.call("DEBUG", "FAULT", "SLOW-SYNC", 300, FAULT_MS)
    wait_until(lambda: shard.write(primary) and f"{slow.node_id} is slow" in primary.log)
    wait_in_sync(primary, quick)
    with redis_client(primary) as client:
        pipeline = client.pipeline(transaction=False)
        for number in range(2_000):  # it must sync these in few pieces
            pipeline.set(f"{{k}}:{number}", bytes(10_000))
        pipeline.execute()
    eventually(lambda: slow.call("DBSIZE") == primary.call("DBSIZE"))
    quick.kill()
    assert primary.call("SET", "k", 1) == b"OK"
    wait_in_sync(primary, slow)


def test_a_replica_that_never_fails_over_stands_in_for_a_lagging_one(new_shard: NewShard) -> None:
    shard = new_shard()
    primary, current, lagging = shard.nodes
    current.call("CONFIG", "SET", "cluster-replica-no-failover", "yes")
    stop_replicating(lagging, primary)
    shard.write(primary)
    primary.kill()
    shard.write(lagging)


def test_a_primary_dies_while_a_replica_joins(new_shard: NewShard) -> None:
    shard = new_shard()
    primary, *replicas = shard.nodes
    joining = shard.cluster.join(shard.cluster.start_node())
    stop_replicating(joining, *shard.nodes)
    joining.call("CLUSTER", "REPLICATE", primary.node_id)
    eventually(lambda: all(len(each.call("CLUSTER", "REPLICAS", primary.node_id)) == 3 for each in replicas))
    primary.kill()
    shard.write(*replicas)


def test_the_primary_stays_off_after_a_power_cut(new_shard: NewShard) -> None:
    shard = new_shard()
    _, *replicas = shard.nodes
    wait_until(lambda: all("shoal-whole" in (each.directory / "nodes.conf").read_text() for each in replicas))
    power_cut(shard)
    for replica in replicas:
        replica.restart()
        replica.call("CONFIG", "SET", "cluster-node-timeout", 1500)
    shard.write(*replicas)


@pytest.mark.slow
def test_a_zone_is_lost_after_a_failover(new_shard: NewShard) -> None:
    """The failover puts both primaries into that zone."""
    shard = new_shard(shards=2, zones=["a", "b", "c"])
    zones = {node: node.call("CONFIG", "GET", "availability-zone")[1] for node in shard.cluster.nodes}
    other = next(each for each in shard.cluster.primaries if each not in shard.nodes)
    successor = next(each for each in shard.nodes if zones[each] == zones[other])
    eventually(lambda: fields(other).get("shard_in_sync", "").count(",") == 2)
    successor.call("CLUSTER", "FAILOVER")
    shard.write(successor)
    successor.kill()
    other.kill()
    shard.write(*set(shard.nodes) - {successor})


def test_a_primary_reaches_the_voters_but_no_replica(new_shard: NewShard) -> None:
    shard = new_shard(shards=2)
    primary, *replicas = shard.nodes
    for replica in replicas:
        cut(replica, primary)
    shard.configure("cluster-node-timeout", 2000)
    shard.write(*replicas)


def test_with_shrink_a_survivor_writes_alone_and_its_partner_waits(new_shard: NewShard) -> None:
    shard = new_shard({"min-replicas-policy": "shrink"}, replicas=1, witness=True)
    outdated, survivor = shard.nodes
    wait_in_sync(*shard.nodes)
    outdated.kill()
    shard.write(survivor)
    survivor.kill()
    outdated.restart()
    outdated.call("CONFIG", "SET", "cluster-node-timeout", 1500)
    eventually(lambda: fields(outdated).get("election_wait_code") == "not-in-sync")
    survivor.restart()
    assert shard.write(*shard.nodes) is survivor


def test_a_primary_with_a_slow_disk_hands_over(new_shard: NewShard) -> None:
    shard = new_shard()
    primary, *replicas = shard.nodes
    primary.call("DEBUG", "FAULT", "SLOW-SYNC", 1100, FAULT_MS)
    wait_until(lambda: shard.write(*replicas, primary) is not primary)


def test_a_primary_whose_sync_hangs_hands_over(
    new_shard: NewShard, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("LD_PRELOAD", preloaded(DISK, tmp_path))
    shard = new_shard()
    primary, *replicas = shard.nodes
    (primary.directory / "gate").touch()
    with pytest.raises(Error, match="UNCONFIRMED"):
        primary.call("SET", "k", 1)
    shard.write(*replicas)


@pytest.mark.slow
@pytest.mark.cache_mode
def test_a_primary_whose_appends_block_hands_over(
    new_shard: NewShard, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("LD_PRELOAD", preloaded(SLOW_APPENDS, tmp_path))
    shard = new_shard({"appendonly": "yes", "appendfsync": "everysec"})
    primary, *replicas = shard.nodes
    increment_of(primary).chmod(0o744)
    wait_until(lambda: shard.write(*replicas, primary) is not primary)


def test_a_primary_with_a_full_disk_hands_over(new_shard: NewShard) -> None:
    shard = new_shard()
    primary, *replicas = shard.nodes
    primary.call("SET", "large", bytes(200_000))  # so that the limit spares its other files
    size = increment_of(primary).stat().st_size
    resource.prlimit(primary.pid, resource.RLIMIT_FSIZE, (size, size))
    with pytest.raises(Error, match="UNCONFIRMED"):
        primary.call("SET", "k", 1)
    shard.write(*replicas)


def limit_files(node: Server, size_bytes: int) -> None:
    resource.prlimit(node.pid, resource.RLIMIT_FSIZE, (size_bytes, resource.RLIM_INFINITY))


def test_a_shard_with_full_disks_serves_reads_and_recovers(new_shard: NewShard) -> None:
    shard = new_shard({"cache": "no", "save": "3600 1", "min-replicas-acknowledge-timeout": 60_000})
    primary, *replicas = shard.nodes
    primary.call("SET", "large", os.urandom(200_000))  # so that the limit spares their other files
    for node in shard.nodes:
        limit_files(node, 100_000)
    with pytest.raises(Error, match="UNCONFIRMED"):
        primary.call("SET", "other", 1)
    with pytest.raises(Error, match="MISCONF"):
        primary.call("SET", "other", 2)
    assert primary.call("GET", shard.confirmed[0]) == b"1"
    for node in replicas:
        node.call("BGSAVE")
        wait_until(lambda node=node: fields(node, "INFO")["rdb_last_bgsave_status"] == "err")
    for node in reversed(shard.nodes):
        limit_files(node, resource.RLIM_INFINITY)
    shard.write(*shard.nodes)
    wait_until(lambda: any("Replica is applying a command" in each.log for each in replicas))
    wait_in_sync(*shard.nodes)
    power_cut(shard)
    for node in shard.nodes:
        node.restart()
    shard.write(*shard.nodes)


@pytest.mark.slow
def test_a_primary_names_the_replicas_whose_disks_are_full_before_its_own(new_shard: NewShard) -> None:
    shard = new_shard()
    primary, *replicas = shard.nodes
    primary.call("SET", "large", bytes(200_000))
    for node in replicas:
        limit_files(node, 100_000)

    def names_both() -> bool:
        with pytest.raises(Error) as refused:
            primary.call("SET", "other", 1)
        error = str(refused.value)
        return error.startswith("MISCONF") and all(each.address in error for each in replicas)

    wait_until(names_both)
    for node in replicas:
        limit_files(node, resource.RLIM_INFINITY)
    shard.write(*shard.nodes)


def test_a_replica_with_a_full_disk_takes_no_stream_until_it_has_space(new_shard: NewShard) -> None:
    shard = new_shard()
    primary, other, full = shard.nodes
    primary.call("SET", "large", bytes(200_000))
    limit_files(full, 100_000)
    shard.write(primary)
    wait_in_sync(primary, other)
    wait_until(lambda: fields(full, "INFO")["master_link_status"] == "down")
    shard.write(primary)
    limit_files(full, resource.RLIM_INFINITY)
    wait_in_sync(*shard.nodes)


@pytest.mark.slow
def test_a_long_script_makes_no_replica_late(new_shard: NewShard) -> None:
    shard = new_shard({"min-replicas-policy": "shrink", "min-replicas-acknowledge-timeout": 60_000})
    primary = shard.nodes[0]
    script = "local start = os.clock() repeat until os.clock() > start + 1"
    changes = primary.log.count("in-sync nodes are now")
    with redis_client(primary) as client:
        client.pipeline(transaction=False).set("k", 1).eval(script, 0).execute()
    assert primary.log.count("in-sync nodes are now") == changes


def test_a_shutdown_hands_over_to_a_replica_in_sync(new_shard: NewShard) -> None:
    shard = new_shard()
    primary, *replicas = shard.nodes
    with suppress(Error):
        primary.call("SHUTDOWN", "FAILOVER")
    assert f"Perform auto failover to replica {shard.write(*replicas).node_id}" in primary.log


def test_moved_slots_outlast_the_target(new_shard: NewShard) -> None:
    shard = new_shard(shards=2)
    source, slot = shard.nodes[0], shard.cluster.slot_of("k")
    target = next(each for each in shard.cluster.primaries if each is not source)
    others = set(shard.cluster.nodes) - {target, *shard.nodes}
    wait_in_sync(target, *others)
    source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.node_id)
    shard.write(target)
    target.kill()
    shard.write(*others)


# Positions in the files


def test_a_position_outlasts_rewrites_but_not_a_reset(new_shard: NewShard) -> None:
    shard = new_shard()
    replica = shard.cluster.join(shard.cluster.start_node(), replica_of=shard.nodes[0])
    wait_in_sync(replica, *shard.nodes)
    replica.kill()
    power_cut(shard)
    replica.restart()
    position = fields(replica)["shard_position"]
    assert position != "0/0"
    replica.call("BGREWRITEAOF")
    eventually(lambda: fields(replica, "INFO", "persistence")["aof_rewrite_in_progress"] == "0")
    replica.restart()
    assert fields(replica)["shard_position"] == position
    replica.kill()
    complete = increment_of(replica).read_bytes()
    higher = complete.splitlines()[-1] + b"0\r\n"
    for tail in (b"*1\r\n$5\r\nMULTI\r\n" + higher, higher[:-2]):
        increment_of(replica).write_bytes(complete + tail)
        replica.restart()
        assert fields(replica)["shard_position"] == position
        replica.kill()
    replica.restart()
    replica.call("CLUSTER", "RESET")
    assert increment_of(replica).read_bytes().rpartition(b"#POS:")[2].startswith(b"\r\n")


@pytest.mark.cache_mode  # its only files are snapshots
def test_the_later_snapshot_wins_although_its_node_knows_a_later_record() -> None:
    with Cluster(
        shards=1, replicas=1, witness=True, config={**CONFIG, "appendonly": "no", "save": ""}
    ) as cluster:
        shard = Shard(cluster)
        first, second = shard.nodes
        for node in shard.nodes:
            shard.write(first)
            node.call("SAVE")
        first.kill()
        eventually(lambda: fields(second)["shard_record_primary"] == second.node_id, "the replica is elected")
        second.kill()
        second.restart()
        first.restart()
        assert shard.write(first, second) == second
