"""A primary that is restarted without its data: its replicas have them."""

import signal
from collections.abc import Callable

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from connections import wait_for_log
from seeded import slow_after
from shoal.testing import Cluster, Server
from waiting import freeze, wait_until

pytestmark = pytest.mark.cache_mode  # test_shard_record.py has the durable shards that lose their files

DEADLINE_S = 30.0


def client_of(port: int) -> redis.Redis:
    return redis.Redis(port=port, socket_timeout=DEADLINE_S, retry=Retry(NoBackoff(), 0))


def linked(client: redis.Redis) -> bool:
    role = client.execute_command("ROLE")
    return role[0] == b"slave" and role[3] == b"connected"


def fill(client: redis.Redis) -> None:
    client.mset({f"key:{n}": n for n in range(500)})


@pytest.mark.parametrize(
    ("chosen", "kept"), [("yes", True), pytest.param("auto", False, marks=pytest.mark.slow)]
)
def test_outside_a_cluster_it_has_to_be_asked_for(ready_node, chosen: str, kept: bool) -> None:
    primary = ready_node("--save", "")
    replica = ready_node(
        "--save", "", "--replicaof", f"127.0.0.1 {primary.port}", "--replica-refuse-empty-primary", chosen
    )
    ours, theirs = client_of(replica.port), client_of(primary.port)
    fill(theirs)
    wait_until(lambda: linked(ours) and ours.dbsize() == 500)
    primary.process.kill()
    primary.process.wait()
    again = ready_node("--save", "", port=primary.port)
    client_of(again.port).set("written", "since")
    if kept:
        replica.wait_for_log("was restarted without its data: it has")
        assert ours.dbsize() == 500
        assert ours.get("key:7") == b"7"
        ours.execute_command("REPLICAOF", "NO", "ONE")
        ours.execute_command("REPLICAOF", "127.0.0.1", primary.port)  # an order to follow it is obeyed
    wait_until(lambda: linked(ours) and ours.dbsize() == 1, not_yet=redis.BusyLoadingError)


@pytest.mark.slow
def test_data_that_were_deleted_are_gone(ready_node) -> None:
    """FLUSHALL belongs to the history, also when the replica was away and gets all anew."""
    primary = ready_node("--save", "", "--repl-backlog-size", "16kb")
    follow = ("--replicaof", f"127.0.0.1 {primary.port}", "--replica-refuse-empty-primary", "yes")
    replica = ready_node("--save", "", *follow)
    ours, theirs = client_of(replica.port), client_of(primary.port)
    fill(theirs)
    wait_until(lambda: linked(ours) and ours.dbsize() == 500)
    freeze(replica.process.pid)
    theirs.execute_command("CLIENT", "KILL", "TYPE", "replica")
    theirs.flushall()
    for _ in range(40):
        theirs.set("filler", "x" * 1000)
    theirs.delete("filler")
    replica.process.send_signal(signal.SIGCONT)
    wait_until(lambda: linked(ours) and ours.dbsize() == 0, not_yet=redis.BusyLoadingError)


class Shards:
    """Three primaries, of which the first has a replica with 300 keys; nodes keep nothing on disk."""

    KEYS = [f"{{06S}}{n}" for n in range(300)]  # a tag of the first node's

    def __init__(self, cluster: Cluster) -> None:
        cluster.join(cluster.start_node(), replica_of=cluster.nodes[0])
        self.nodes = cluster.nodes
        self.replica = client_of(self.nodes[3].port)

    def fill(self) -> None:
        client_of(self.nodes[0].port).mset(dict.fromkeys(self.KEYS, 1))
        wait_until(lambda: self.replica.dbsize() == 300)

    def restart_first(self) -> Server:
        """The other primaries are paused meanwhile, so that they cannot vote it out."""
        first, *others, _ = self.nodes
        for node in others:
            node.pause()
        first.kill()
        first.restart()
        for node in others:
            node.resume()
        return first


def test_in_a_cluster_its_replica_takes_its_place(new_cluster: Callable[..., Cluster]) -> None:
    """Even when it is back before anybody could notice that it was away, and serves no client meanwhile."""
    shards = Shards(new_cluster(3))
    shards.fill()
    sleeper = shards.nodes[3]
    sleeper.pause()
    again = shards.restart_first()
    wait_for_log(again, "This master was restarted without its data")  # nothing else keeps it from serving
    back = client_of(again.port)
    for args in (("SET", "{06S}7", "lost"), ("GET", "{06S}7")):
        with pytest.raises(redis.exceptions.ClusterDownError):
            back.execute_command(*args)
    sleeper.resume()
    wait_until(lambda: shards.replica.execute_command("ROLE")[0] == b"master", "the replica takes over")
    assert "was restarted without its data: it has" in shards.nodes[3].log
    wait_until(lambda: linked(back) and back.dbsize() == 300, "the data are back")
    assert shards.replica.get("{06S}7") == b"1"


def test_a_replica_that_has_nothing_either_lets_it_serve(new_cluster: Callable[..., Cluster]) -> None:
    shards = Shards(new_cluster(3))
    again = shards.restart_first()
    wait_for_log(again, "No replica has more data than this master")
    back = client_of(again.port)
    wait_until(lambda: back.cluster("INFO")["cluster_state"] == "ok")
    back.set("{06S}7", "new")
    wait_until(lambda: shards.replica.dbsize() == 1)


@pytest.mark.slow
def test_not_so_if_replicas_are_to_copy_the_loss(new_cluster: Callable[..., Cluster]) -> None:
    """replica-refuse-empty-primary no: what Redis does."""
    shards = Shards(new_cluster(3, {"replica-refuse-empty-primary": "no"}))
    shards.fill()
    again = shards.restart_first()
    back = client_of(again.port)
    wait_until(lambda: back.cluster("INFO")["cluster_state"] == "ok")
    wait_until(lambda: linked(shards.replica) and shards.replica.dbsize() == 0)
    assert "restarted without its data" not in again.log


@pytest.mark.slow
def test_a_restarted_replica_does_not_copy_another_node_at_its_primarys_address() -> None:
    """The primary's volume is lost while all nodes are stopped."""
    with Cluster(config={"save": "3600 1"}) as cluster:
        lost, [replica] = cluster.primary_of("key"), cluster.replicas_of("key")
        lost.call("SET", "key", "value")
        wait_until(lambda: replica.call("DBSIZE"), "the replica has the key")
        replica.call("SAVE")
        others = [node for node in cluster.nodes if node not in (lost, replica)]
        for node in (replica, lost, *others):
            node.kill()
        (lost.directory / "nodes.conf").unlink()
        for node in (lost, replica, *others):
            node.restart()
        wait_until(
            lambda: "is not our primary" in replica.log or not replica.call("DBSIZE"), "it has connected"
        )
        assert replica.call("DBSIZE") == 1
        wait_until(lambda: b"master,fail," in replica.call("CLUSTER", "NODES"), "the primary has failed")
        replica.call("CLUSTER", "FAILOVER", "FORCE")
        wait_until(lambda: replica.call("ROLE")[0] == b"master", "the replica takes over")
        assert replica.call("DBSIZE") == 1


def wait_for_files(node: Server) -> None:
    """A replica's AOF is complete only once the rewrite after its full sync has ended."""
    idle = (b"aof_rewrite_in_progress:0", b"aof_rewrite_scheduled:0", b"master_link_status:up")
    wait_until(lambda: set(idle) <= set(node.call("INFO").split()))
    node.call("SAVE")


def lose_data_files(node: Server) -> None:
    node.kill()
    for path in [*node.directory.glob("*.rdb"), *node.directory.glob("appendonlydir/*")]:
        path.unlink()


@pytest.mark.parametrize(
    "config", [{"save": "3600 1"}, {"appendonly": "yes", "appendfsync": "always"}], ids=["RDB", "AOF"]
)
def test_a_restarted_replica_replaces_a_primary_without_files(new_cluster, config: dict[str, str]) -> None:
    shards = Shards(new_cluster(3, config))
    shards.fill()
    first, replica = shards.nodes[0], shards.nodes[3]
    wait_for_files(replica)
    replica.kill()
    lose_data_files(first)
    first.restart()
    replica.restart()
    wait_until(lambda: replica.call("ROLE")[0] == b"master" or not replica.call("DBSIZE"), "it has decided")
    assert replica.call("DBSIZE") == 300
    back = client_of(first.port)
    wait_until(lambda: linked(back) and back.dbsize() == 300, not_yet=redis.BusyLoadingError)


@pytest.mark.parametrize(
    "reason", slow_after(1, ["flush before the restart", "flush after it", "no persistence"])
)
def test_a_restarted_replica_copies_a_primary_that_is_meant_to_be_empty(new_cluster, reason: str) -> None:
    shards = Shards(new_cluster(3, {} if reason == "no persistence" else {"appendonly": "yes"}))
    shards.fill()
    first, replica = shards.nodes[0], shards.nodes[3]
    wait_for_files(replica)
    replica.kill()
    if reason == "flush before the restart":
        first.call("FLUSHALL")
        first.kill()
    else:
        lose_data_files(first)
    first.restart()
    if reason == "flush after it":
        wait_until(lambda: b"cluster_state:ok" in first.call("CLUSTER", "INFO"))
        first.call("FLUSHALL")
    replica.restart()
    ours = client_of(replica.port)
    wait_until(lambda: linked(ours) and ours.dbsize() == 0, not_yet=redis.BusyLoadingError)
