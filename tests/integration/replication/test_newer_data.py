"""Neither a restarted primary nor a stale replica overwrites newer data."""

import json
import random
import re
import shlex
import shutil
from collections.abc import Callable, Iterable
from pathlib import Path

import pytest
import redis
from click.testing import CliRunner

from ctl.cli import cli
from seeded import slow_after
from shoal.testing import Cluster, Server
from waiting import wait_until

pytestmark = pytest.mark.cache_mode  # a durable shard has a record instead: test_shard_record.py

SNAPSHOTS = {"save": "3600 1"}
AOF = {"appendonly": "yes", "save": ""}
DEFAULT_TIMEOUT = {"cluster-node-timeout": "15000"}
DEBUG = {"enable-debug-command": "yes"}


def info(node: Server) -> dict[str, str]:
    return dict(line.split(":", 1) for line in node.call("INFO").decode().splitlines() if ":" in line)


def is_settled(node: Server) -> bool:
    fields = info(node)
    is_busy = "1" in (fields["loading"], fields["aof_rewrite_in_progress"], fields["aof_rewrite_scheduled"])
    is_linked = fields.get("master_link_status") != "down"
    return is_linked and not is_busy and b"cluster_state:ok" in node.call("CLUSTER", "INFO")


def settle(cluster: Cluster) -> None:
    wait_until(lambda: all(map(is_settled, cluster.nodes)), "all nodes serve and are in sync")


def primaries(cluster: Cluster) -> list[Server]:
    return [node for node in cluster.nodes if info(node)["role"] == "master"]


def count_keys(nodes: Iterable[Server]) -> int:
    return sum(node.call("DBSIZE") for node in nodes)


def write(cluster: Cluster, numbers: range) -> None:
    with redis.RedisCluster("127.0.0.1", cluster.nodes[0].port) as client:
        client.mset_nonatomic({f"key:{number}": number for number in numbers})
    copies = len(cluster.nodes) // len(primaries(cluster))
    wait_until(lambda: count_keys(cluster.nodes) == copies * numbers.stop, "the replicas have every key")


def write_around_a_snapshot(cluster: Cluster) -> None:
    write(cluster, range(1_000))
    for node in primaries(cluster):
        node.call("SAVE")
    write(cluster, range(1_000, 2_000))


def shut_down(node: Server) -> None:
    with redis.Redis(port=node.port, retry=None) as client:
        client.shutdown()


def kept(cluster: Cluster) -> list[Path]:
    paths = [path for node in cluster.nodes for path in node.directory.glob("*kept-*")]
    listed = (info(node).get("kept_files", "").split(",") for node in cluster.nodes)
    reported = [Path(path).resolve() for each in listed for path in each if path]
    assert sorted(reported) == sorted(path.resolve() for path in paths)
    return reported


def count_keys_in(path: Path, cluster: Cluster) -> int:
    """What a node has after a start from its kept files."""
    for node in cluster.nodes:
        node.kill()
    [node] = [node for node in cluster.nodes if node.directory.samefile(path.parent)]
    own = path.with_name(path.name.removeprefix("kept-"))
    shutil.rmtree(own, ignore_errors=True)
    path.replace(own)
    node.restart()
    return node.call("DBSIZE")


def test_replicas_replace_primaries_that_restart_from_older_snapshots() -> None:
    with Cluster(config=SNAPSHOTS) as cluster:
        write_around_a_snapshot(cluster)
        old = primaries(cluster)
        for node in old:
            node.pause()  # so that none votes for the successor of another
        for node in old:
            node.kill()
        for node in old:
            node.restart()
        settle(cluster)
        assert count_keys(primaries(cluster)) == 2_000
        assert not kept(cluster)


@pytest.mark.parametrize("between", slow_after(1, ["nothing", "a restart", "failovers"]))
def test_a_restarted_replica_with_a_later_snapshot_takes_over(between: str) -> None:
    with Cluster(shards=1, config=SNAPSHOTS) as cluster:
        primary, replica = cluster.nodes
        write(cluster, range(1_000))
        primary.call("SAVE")
        if between == "a restart":
            for node in (primary, replica):
                shut_down(node)
            for node in (replica, primary):
                node.restart()
        elif between == "failovers":
            for node in (replica, primary):
                cluster.failover(node)
                settle(cluster)
        settle(cluster)
        write(cluster, range(1_000, 2_000))
        replica.call("SAVE")
        for node in (primary, replica):
            node.kill()
        for node in (replica, primary):
            node.restart()
        settle(cluster)
        assert (primaries(cluster), replica.call("DBSIZE"), kept(cluster)) == ([replica], 2_000, [])
        said = (
            CliRunner().invoke(cli, ["cluster", "explain", primary.node_id, "--addr", replica.address]).output
        )
        assert f"{replica.address} has taken over from {primary.address}, which had restarted" in said


def test_a_new_snapshot_of_old_data_does_not_win() -> None:
    """The replica has the greater offset, and the later file."""
    with Cluster(shards=1, config=SNAPSHOTS) as cluster:
        write_around_a_snapshot(cluster)
        primary, replica = cluster.nodes
        shut_down(replica)
        primary.kill()
        primary.restart()
        wait_until(lambda: is_settled(primary), "it serves")
        primary.call("SET", "acknowledged", "yes")
        shut_down(primary)
        replica.restart()
        shut_down(replica)
        for node in (replica, primary):
            node.restart()
        settle(cluster)
        assert (primaries(cluster), primary.call("DBSIZE")) == ([primary], 1_001)
        [path] = kept(cluster)
        assert count_keys_in(path, cluster) == 2_000


@pytest.mark.slow
def test_a_replica_keeps_its_files_if_a_sibling_has_won_with_older_ones() -> None:
    with Cluster(shards=1, replicas=2, config=SNAPSHOTS) as cluster:
        primary, early, late = cluster.nodes
        for number, node in enumerate(cluster.nodes):
            write(cluster, range(100 * number, 100 * number + 100))
            node.call("SAVE")
        for node in (late, early, primary):
            node.kill()
        for node in (early, primary):
            node.restart()
        wait_until(lambda: info(early)["role"] == "master" and is_settled(early), "it has taken over")
        late.restart()
        settle(cluster)
        [path] = kept(cluster)
        assert count_keys_in(path, cluster) == 300


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_the_newest_files_are_served_or_kept(seed: int) -> None:
    rng = random.Random(seed)
    with Cluster(shards=1, replicas=2, config=AOF if seed % 3 == 2 else SNAPSHOTS) as cluster:
        for number, event in enumerate(rng.choices(["failover", "restart", "nothing"], k=4)):
            if event == "failover":
                cluster.failover(rng.choice([n for n in cluster.nodes if n not in primaries(cluster)]))
            elif event == "restart":
                for node in sorted(cluster.nodes, key=lambda node: info(node)["role"] == "master"):
                    shut_down(node)
                for node in rng.sample(cluster.nodes, 3):
                    node.restart()
            settle(cluster)
            write(cluster, range(100 * number, 100 * number + 100))
            cluster.nodes[(seed + number) % 3].call("SAVE")
        [primary] = primaries(cluster)
        early, late = rng.sample([node for node in cluster.nodes if node != primary], 2)
        for node in (early, late, primary):
            node.kill()
        for node in rng.sample([primary, early], 2):
            node.restart()
        if rng.random() < 0.5:
            wait_until(lambda: is_settled(primary) and is_settled(early), "they serve")
        late.restart()
        settle(cluster)
        assert count_keys(primaries(cluster)) == 400 or any(
            count_keys_in(path, cluster) == 400 for path in kept(cluster)
        )


@pytest.mark.parametrize("why", slow_after(1, ["it is late", "it may not fail over"]))
def test_a_replica_that_cannot_take_over_keeps_its_data(why: str) -> None:
    with Cluster(shards=1, config=SNAPSHOTS) as cluster:
        write_around_a_snapshot(cluster)
        primary, replica = cluster.nodes
        if why == "it is late":
            replica.call("SAVE")
            replica.kill()
        else:
            replica.call("CONFIG", "SET", "cluster-replica-no-failover", "yes")
        primary.kill()
        primary.restart()
        wait_until(lambda: is_settled(primary), "it serves")
        primary.call("SET", "acknowledged", "yes")
        if why == "it is late":
            replica.restart()
        settle(cluster)
        assert (primaries(cluster), primary.call("DBSIZE")) == ([primary], 1_001)
        [path] = kept(cluster)
        assert count_keys_in(path, cluster) == 2_000


@pytest.mark.parametrize("config", slow_after(1, [AOF, SNAPSHOTS]), ids=["AOF", "RDB"])
def test_clean_restarts_and_crashes_of_a_replica_leave_no_trace(config: dict[str, str]) -> None:
    with Cluster(shards=1, config=config) as cluster:
        write(cluster, range(1_000))
        primary, replica = cluster.nodes
        for nodes in ([primary], [primary, replica]):
            settle(cluster)
            for node in nodes:
                shut_down(node)
            for node in nodes:
                node.restart()
        settle(cluster)
        replica.kill()
        replica.restart()
        settle(cluster)
        assert (primaries(cluster), replica.call("DBSIZE"), kept(cluster)) == ([primary], 1_000, [])


def test_a_replica_keeps_what_a_crash_has_cut_from_the_aof_of_its_primary() -> None:
    with Cluster(shards=1, config=AOF) as cluster:
        primary, _ = cluster.nodes
        write(cluster, range(1_000))
        settle(cluster)
        [increment] = primary.directory.glob("appendonlydir/*.incr.aof")
        earlier = increment.read_bytes()
        write(cluster, range(1_000, 2_000))
        primary.kill()
        increment.write_bytes(earlier)
        primary.restart()
        wait_until(lambda: info(primary)["connected_slaves"] == "1", "the replica follows")
        settle(cluster)
        assert (primaries(cluster), primary.call("DBSIZE")) == ([primary], 1_000)
        [path] = kept(cluster)
        assert count_keys_in(path, cluster) == 2_000


def leave_behind(primary: Server, replica: Server) -> None:
    """Gives the list `jobs` 100 more items, which the replica lacks. It keeps its bus links."""
    replica.call("DEBUG", "FAULT", "CUT-OFF", 600_000, primary.address)
    primary.call("CLIENT", "KILL", "TYPE", "replica")
    wait_until(lambda: info(replica)["master_link_status"] == "down", "the replica has no link")
    primary.call("RPUSH", "jobs", *range(100))


def check(node: Server) -> tuple[int, list[str]]:
    """The exit status, and the actions for kept files."""
    result = CliRunner().invoke(cli, ["cluster", "check", node.address, "--json"])
    findings = json.loads(result.output)["findings"]
    return result.exit_code, [each["action"] for each in findings if each["code"] == "kept-files"]


def test_a_primary_that_returns_in_time_is_not_replaced_by_a_stale_replica() -> None:
    with Cluster(config={**AOF, **DEFAULT_TIMEOUT, **DEBUG}) as cluster:
        primary, [replica] = cluster.primary_of("jobs"), cluster.replicas_of("jobs")
        primary.call("RPUSH", "jobs", "first")
        wait_until(lambda: replica.call("DBSIZE") == 1, "the replica has the list")
        leave_behind(primary, replica)
        shut_down(primary)
        wait_until(lambda: b"is behind" in replica.call("CLUSTER", "INFO"), "the replica waits")
        replica.call("DEBUG", "FAULT", "HEAL")
        primary.restart()
        settle(cluster)
        assert (primary.call("LLEN", "jobs"), kept(cluster)) == (101, [])


@pytest.mark.parametrize(
    ("config", "end"),
    [
        (AOF, Server.kill),
        pytest.param(AOF, None, marks=pytest.mark.slow),
        pytest.param(SNAPSHOTS, shut_down, marks=pytest.mark.slow),
        (SNAPSHOTS, None),
    ],
    ids=["AOF, killed", "AOF, running", "RDB, stopped", "RDB, running"],
)
def test_a_replaced_primary_keeps_the_writes_that_its_successor_lacks(
    config: dict[str, str], end: Callable[[Server], None] | None
) -> None:
    with Cluster(shards=1, config={**config, **DEBUG}) as cluster:
        write(cluster, range(10))
        primary, replica = cluster.nodes
        leave_behind(primary, replica)
        if end:
            end(primary)
        replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
        if end:
            primary.restart()
        wait_until(lambda: primaries(cluster) == [replica], "the old primary follows")
        settle(cluster)
        [path], (status, [action]) = kept(cluster), check(replica)
        assert (status, replica.call("LLEN", "jobs")) == (1, 0)
        result = CliRunner().invoke(cli, [*shlex.split(action)[1:], "--addr", replica.address, "--yes"])
        assert (result.exit_code, replica.call("LLEN", "jobs")) == (0, 100)
        (shutil.rmtree if path.is_dir() else Path.unlink)(path)
        assert check(replica)[1] == []


@pytest.mark.slow
def test_later_copies_spare_the_first_two() -> None:
    with Cluster(shards=1, config={**SNAPSHOTS, **DEBUG}) as cluster:
        write(cluster, range(10))
        primary, replica = cluster.nodes
        for number in range(4):
            leave_behind(primary, replica)
            primary.call("SET", "event", f"number {number}")
            replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
            wait_until(lambda: primaries(cluster) == [replica], "the old primary follows")
            settle(cluster)
            replica.call("DEBUG", "FAULT", "HEAL")
            cluster.failover(primary)
            settle(cluster)
        events = [re.findall(rb"number (\d)", path.read_bytes()) for path in kept(cluster)]
        assert (events, len(check(primary)[1])) == ([[b"0"], [b"1"], [b"3"]], 3)


@pytest.mark.slow
def test_a_sibling_that_was_ahead_of_the_winner_keeps_its_data() -> None:
    with Cluster(shards=1, replicas=2, config={**SNAPSHOTS, **DEBUG}) as cluster:
        write(cluster, range(10))
        primary, winner, sibling = cluster.nodes
        leave_behind(primary, winner)
        wait_until(lambda: sibling.call("DBSIZE") == 11, "the sibling has the list")
        primary.kill()
        winner.call("CLUSTER", "FAILOVER", "TAKEOVER")
        primary.restart()
        wait_until(lambda: primaries(cluster) == [winner], "the old primary follows")
        settle(cluster)
        [path] = kept(cluster)
        assert (path.parent, count_keys_in(path, cluster)) == (sibling.directory, 11)


@pytest.mark.slow
@pytest.mark.parametrize("config", [SNAPSHOTS, AOF], ids=["RDB", "AOF"])
def test_kills_of_idle_primaries_leave_no_trace(config: dict[str, str]) -> None:
    with Cluster(shards=1, replicas=2, voters=True, config=config) as cluster:
        write(cluster, range(10))
        for node in cluster.nodes:
            node.call("SAVE")
        for _ in range(2):
            [primary] = primaries(cluster)
            history = info(primary)["master_replid"].encode()
            files = primary.directory.glob
            wait_until(
                lambda: all(history in file.read_bytes() for file in files("append*/*.incr.aof")),  # noqa: B023
                "an AOF has its position",
            )
            primary.kill()
            others = [node for node in cluster.nodes if node != primary]
            wait_until(lambda: any(info(node)["role"] == "master" for node in others), "it is replaced")  # noqa: B023
            primary.restart()
            settle(cluster)
        assert (count_keys(primaries(cluster)), kept(cluster)) == (10, [])


@pytest.mark.slow
def test_a_primary_killed_amid_writes_keeps_its_aof_only_for_a_lost_write() -> None:
    """No fsync postpones a write, and no PING can be marked without being sent."""
    config = {**AOF, **DEBUG, "appendfsync": "no", "repl-ping-replica-period": "3600"}
    with Cluster(shards=1, config=config) as cluster:
        write(cluster, range(10))
        primary, replica = cluster.nodes
        for is_lost in (False, False, True):
            settle(cluster)
            with redis.Redis(port=primary.port) as client:
                client.bgrewriteaof()
                for number in range(200):
                    client.set("count", number)
                for _ in range(30):  # the stream gains more on the file than the lost write's size
                    client.pipeline().incr("count").incr("count").execute()
                    assert client.wait(1, 0) == 1
                if is_lost:
                    leave_behind(primary, replica)
                else:
                    client.set("count", "last")
                    wait_until(lambda: replica.call("DEBUG", "DIGEST") == primary.call("DEBUG", "DIGEST"))  # noqa: B023
            primary.kill()
            increment = max(primary.directory.glob("appendonlydir/*.incr.aof"))
            written = increment.read_bytes()
            assert written.count(b"#AT:") < 50
            increment.write_bytes(re.sub(rb"(#AT:.*\n)+\Z", b"", written))  # as if the kill had come sooner
            replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
            primary.restart()
            wait_until(lambda: primaries(cluster) == [replica], "the old primary follows")  # noqa: B023
            settle(cluster)
            assert [len(kept(cluster)), len(check(replica)[1])] == [is_lost, is_lost]
            primary, replica = replica, primary
