"""Atomic slot migration between real processes: what moves, who sees what when, and what a death leaves."""

import math
import threading
import time
from collections.abc import Callable
from typing import Any

import pytest
import redis
from redis.cluster import RedisCluster

from connections import cluster_client, owned_slots, redis_client, wait_for_log
from gossip.slots import key_slot
from shoal.testing import Cluster, Server
from waiting import PACE_S, wait_until

NODE_TIMEOUT_MS = 5000
DEADLINE_S = 60.0
OVER = ("success", "failed", "cancelled")
MOVED_SLOTS = 2000  # slots 0 to this move in these tests


class Member:
    """One node of a cluster."""

    def __init__(self, server: Server) -> None:
        self.server, self.port, self.id = server, server.port, server.node_id
        self.redis = redis_client(server, protocol=2)

    def jobs(self) -> list[dict[str, Any]]:
        found = self.redis.execute_command("CLUSTER GETSLOTMIGRATIONS")
        return [dict(zip(job[::2], job[1::2], strict=True)) for job in found]

    def job(self) -> dict[str, Any]:
        return self.jobs()[0]

    def reaches(self, *states: str, timeout_s: float = DEADLINE_S) -> dict[str, Any]:
        def there() -> dict[str, Any]:
            job = self.job()
            assert job["state"] in states, job
            return job

        # A source that has given all its slots away loads the target's data.
        not_yet = (AssertionError, IndexError, redis.BusyLoadingError)
        return wait_until(there, f"one of {states}", timeout_s=timeout_s, not_yet=not_yet)

    def migrate(self, first: int, last: int, target: Member) -> None:
        self.redis.execute_command("CLUSTER MIGRATESLOTS SLOTSRANGE", first, last, "NODE", target.id)

    def debug(self, switch: str, on: bool) -> None:
        self.redis.execute_command("DEBUG SLOTMIGRATION", switch, int(on))

    def slots(self) -> int:
        """How many slots are its own."""
        return len(owned_slots(self.server))

    def digests(self, keys: list[str]) -> list[str]:
        self.redis.execute_command("READONLY")
        return self.redis.execute_command("DEBUG DIGEST-VALUE", *keys)

    def restart(self) -> None:
        self.server.restart()
        self.redis.connection_pool.disconnect()


def primaries(cluster: Cluster) -> list[Member]:
    return list(map(Member, cluster.primaries))


def replica_of(cluster: Cluster, primary: Member) -> Member:
    """As the cluster was created, with one replica for each primary."""
    nodes = cluster.nodes
    return Member(nodes[nodes.index(primary.server) + len(nodes) // 2])


@pytest.fixture
def make_cluster(new_cluster: Callable[..., Cluster]) -> Callable[..., Cluster]:
    config = {"cluster-node-timeout": NODE_TIMEOUT_MS, "cluster-require-full-coverage": "no"}
    return lambda shards, replicas, more=None: new_cluster(shards, config | (more or {}), replicas=replicas)


def moving_keys(count: int, prefix: str = "k") -> list[str]:
    """Keys of the slots that move, each of another slot if there are enough."""
    found: list[str] = []
    number = 0
    while len(found) < count:
        number += 1
        if key_slot(f"{prefix}{number}".encode()) <= MOVED_SLOTS:
            found.append(f"{prefix}{number}")
    return found


def fill_with_every_type(node: redis.Redis) -> list[str]:
    """One key or more of each type, with what a type has beside its elements."""
    keys = moving_keys(14, "type")
    text, number, changed, small, big, ints, args, scores, hash_, large, entries, empty, due, fields = keys
    node.set(text, "x" * 1000)
    node.set(number, -12345)
    node.setrange(changed, 100, "abc")
    node.rpush(small, *range(20))
    node.rpush(big, *[f"item {each}" * 5 for each in range(2000)])
    node.sadd(ints, *range(300))
    node.sadd(args, *[f"word {each}" for each in range(700)])
    node.zadd(scores, {f"member {each}": each / 3 for each in range(1000)} | {"inf": float("inf")})
    node.hset(hash_, mapping={"a": "1", "b": "2"})
    for start in range(0, 5000, 500):
        node.hset(large, mapping={f"field {each}": "v" * 50 for each in range(start, start + 500)})
    for each in range(300):
        node.xadd(entries, {"n": each, "m": "x"}, id=f"{each + 1}-1")
    node.xdel(entries, "5-1", "300-1")
    node.xgroup_create(entries, "group", "0")
    node.xreadgroup("group", "consumer", {entries: ">"}, count=10)
    node.xack(entries, "group", "1-1", "2-1")
    node.xadd(empty, {"a": "b"})
    node.xtrim(empty, 0)
    node.set(due, "soon over", ex=1000)
    node.hset(fields, mapping={"a": "1", "b": "2"})
    node.execute_command("HPEXPIREAT", fields, int(time.time() * 1000) + 900_000, "FIELDS", 1, "a")
    return keys


def test_every_type_arrives_as_it_was(make_cluster: Callable[..., Cluster]) -> None:
    """Values, expiry times and consumer groups are the same on the target and its replica; the source and its
    replica have them no longer; before the hand-over nobody sees anything on the target.
    """
    cluster = make_cluster(2, 1)
    source, target = primaries(cluster)
    keys = fill_with_every_type(source.redis)
    elsewhere = source.redis
    before = source.digests(keys)
    assert "0" * 40 not in before
    source.debug("PREVENT-PAUSE", True)
    source.migrate(0, MOVED_SLOTS, target)
    source.reaches("waiting-to-pause")
    of_source, of_target = replica_of(cluster, source), replica_of(cluster, target)
    wait_until(lambda: of_target.jobs() and of_target.job()["state"] == "occurring-on-primary", "tracked")
    for node in (target, of_target):
        assert node.redis.dbsize() == 0
        assert node.redis.execute_command("RANDOMKEY") is None
        assert node.redis.scan()[1] == []
        assert node.redis.keys("*") == []
        assert node.redis.execute_command("CLUSTER COUNTKEYSINSLOT", key_slot(keys[0].encode())) == 0
        assert node.redis.execute_command("CLUSTER GETKEYSINSLOT", key_slot(keys[0].encode()), 10) == []
        assert "keys" not in str(node.redis.info("keyspace").get("db0", ""))
    assert elsewhere.dbsize() == len(keys)
    allowed_s = time.monotonic()
    source.debug("PREVENT-PAUSE", False)
    job = source.reaches("success")
    # The pause includes the wait for the target's claim, which has no limit. test_export.py has the limits.
    assert 0 <= job["pause_ms"] <= math.ceil((time.monotonic() - allowed_s) * 1000)
    assert target.reaches("success")["keys"] == len(keys)
    assert target.digests(keys) == before
    wait_until(lambda: of_target.digests(keys) == before, "the target's replica has it all")
    wait_until(lambda: source.redis.dbsize() == of_source.redis.dbsize() == 0, "the source has let go")
    assert target.redis.ttl(keys[12]) > 900
    assert target.redis.execute_command("HPTTL", keys[13], "FIELDS", 1, "a")[0] > 800_000
    assert source.slots() == 8192 - MOVED_SLOTS - 1
    pending = target.redis.xpending(keys[10], "group")
    assert pending["pending"] == 8


class Traffic:
    """Readers and writers of every type through redis-py's cluster client, each in a thread of its own."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._stop = threading.Event()
        self._threads: list[threading.Thread] = []
        self.errors: list[str] = []
        self.counts: dict[str, int] = {}

    def start(self, name: str, work: Callable[[RedisCluster, int], None]) -> None:
        def run() -> None:
            client = cluster_client(self._cluster)
            done = 0
            try:
                while not self._stop.wait(PACE_S):
                    work(client, done)
                    done += 1
                    self.counts[name] = done
            except Exception as failed:  # noqa: BLE001  whatever a client sees is an error
                self.errors.append(f"{name}: {failed!r}")
            client.close()

        self.counts[name] = 0
        thread = threading.Thread(target=run)
        thread.start()
        self._threads.append(thread)

    def stop(self) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()


def test_clients_notice_nothing(make_cluster: Callable[..., Cluster]) -> None:
    """No error for readers and writers of every type, multi-key commands and transactions among them, while
    the slots go there and back again; every acknowledged write is there in the end, and each once.
    """
    cluster = make_cluster(2, 0)
    first, second = primaries(cluster)
    tag = next(key for key in moving_keys(1, "tag"))
    traffic = Traffic(cluster)

    def several(client: RedisCluster, done: int) -> None:
        client.mset_nonatomic({f"{{{tag}}}a": done, f"{{{tag}}}b": done})
        client.mset({f"{{{tag}}}c": done, f"{{{tag}}}d": done})
        one, two = client.mget(f"{{{tag}}}c", f"{{{tag}}}d")
        assert one == two == str(done)

    def transaction(client: RedisCluster, done: int) -> None:
        pipeline = client.pipeline(transaction=True)
        pipeline.incr(f"{{{tag}}}t1")
        pipeline.incr(f"{{{tag}}}t2")
        assert pipeline.execute() == [done + 1, done + 1]

    def types(client: RedisCluster, done: int) -> None:
        client.hset(f"{{{tag}}}h", f"f{done % 100}", done)
        assert client.hget(f"{{{tag}}}h", f"f{done % 100}") == str(done)
        client.rpush(f"{{{tag}}}l", done)
        client.zadd(f"{{{tag}}}z", {f"m{done % 50}": done})
        client.sadd(f"{{{tag}}}s", done % 200)
        client.xadd(f"{{{tag}}}x", {"n": done}, maxlen=50)
        client.set(f"{{{tag}}}e", done, px=60_000)

    traffic.start("counter", lambda client, _: client.incr(f"{{{tag}}}n"))
    traffic.start("several", several)
    traffic.start("transaction", transaction)
    traffic.start("types", types)
    for number in range(6):
        wait_until(
            lambda seen=2 * number: traffic.errors or min(traffic.counts.values()) > seen, "all clients go on"
        )
        source, target = (first, second) if number % 2 == 0 else (second, first)
        source.migrate(0, MOVED_SLOTS, target)
        job = source.reaches("success", "failed")
        assert job["state"] == "success", job
    traffic.stop()
    assert traffic.errors == []
    counts = traffic.counts
    assert min(counts.values()) > 10
    assert int(first.redis.get(f"{{{tag}}}n")) == counts["counter"]
    assert int(first.redis.get(f"{{{tag}}}t1")) == counts["transaction"]
    assert first.redis.lrange(f"{{{tag}}}l", 0, -1) == [str(each) for each in range(counts["types"])]


@pytest.mark.costly
def test_keys_count_as_used_when_they_arrive(make_cluster: Callable[..., Cluster]) -> None:
    """Otherwise they would seem idle since the target's start, and be the first to be evicted."""
    cluster = make_cluster(2, 1, {"maxmemory-policy": "allkeys-lru"})
    source, target = primaries(cluster)
    keys, replica = fill_with_every_type(source.redis), replica_of(cluster, target)
    target.redis.set("a", "unused")
    wait_until(lambda: target.redis.object("IDLETIME", "a") >= 2, "a key has become idle")
    source.migrate(0, MOVED_SLOTS, target)
    source.reaches("success")
    replica.reaches("success")
    cluster.settle()
    replica.redis.execute_command("READONLY")
    for node in (target.redis, replica.redis):
        assert max(node.object("IDLETIME", key) for key in keys) < node.object("IDLETIME", "a")


def test_a_cancelled_migration_leaves_everything_as_it_was(make_cluster: Callable[..., Cluster]) -> None:
    """CANCELSLOTMIGRATIONS: the source goes on, the target and its replica keep nothing."""
    cluster = make_cluster(2, 1)
    source, target = primaries(cluster)
    keys = fill_with_every_type(source.redis)
    before = source.digests(keys)
    source.debug("PREVENT-PAUSE", True)
    source.migrate(0, MOVED_SLOTS, target)
    source.reaches("waiting-to-pause")
    assert source.redis.execute_command("CLUSTER CANCELSLOTMIGRATIONS ALL")
    assert source.job()["state"] == "cancelled"
    target.reaches("failed")
    of_target = replica_of(cluster, target)
    of_target.reaches("failed")
    assert source.digests(keys) == before
    assert source.redis.incr(moving_keys(1, "new")[0]) == 1
    with pytest.raises(redis.ResponseError, match="No migrations ongoing"):
        source.redis.execute_command("CLUSTER CANCELSLOTMIGRATIONS ALL")
    source.debug("PREVENT-PAUSE", False)
    source.migrate(0, MOVED_SLOTS, target)
    assert source.reaches("success", "failed")["state"] == "success"
    wait_until(lambda: of_target.digests(keys) == before, "a second try succeeds")


@pytest.mark.costly
def test_cow_size_is_the_peak_of_the_snapshots_buffers(make_cluster: Callable[..., Cluster]) -> None:
    source, target = primaries(make_cluster(2, 0))
    [key] = moving_keys(1)
    source.redis.set(key, "v")
    source.migrate(0, MOVED_SLOTS, target)
    assert source.reaches("success", "failed")["cow_size"] < 1000
    target.redis.set(key, "v" * 100_000)
    target.migrate(0, MOVED_SLOTS, source)
    job = target.reaches("success", "failed")
    assert job["state"] == "success"
    assert job["cow_size"] > 100_000
    assert source.job()["cow_size"] == 0


@pytest.mark.cache_mode
def test_old_keys_in_a_file_do_not_come_back(make_cluster: Callable[..., Cluster]) -> None:
    """The source's snapshot is from before its slots were handed over; it is killed, and starts with that."""
    cluster = make_cluster(2, 0)
    source, target = primaries(cluster)
    keys = moving_keys(20)
    for key in keys:
        source.redis.set(key, "old")
    source.redis.save()
    source.migrate(0, MOVED_SLOTS, target)
    assert source.reaches("success", "failed")["state"] == "success"
    target.redis.set(keys[0], "new")
    source.server.kill()
    logged = len(source.server.log)
    source.restart()
    cluster.settle()
    wait_until(lambda: source.redis.dbsize() == 0, "what it had given away is gone")
    assert "importing" not in source.server.log[logged:]
    with cluster_client(cluster) as client:
        assert [client.get(key) for key in keys] == ["new"] + ["old"] * 19
    source.redis.save()
    target.redis.execute_command("CLUSTER MIGRATESLOTS SLOTSRANGE", 0, MOVED_SLOTS, "NODE", source.id)
    assert target.reaches("success", "failed")["state"] == "success", "it takes them back as any node would"
    assert source.redis.dbsize() == 20


@pytest.mark.cache_mode
def test_old_keys_are_kept_when_their_new_owner_has_lost_them(
    make_cluster: Callable[..., Cluster], ctl: Callable[..., str]
) -> None:
    """All nodes lose power, and the new owner's last snapshot is from the midst of the moves. Keys are in two
    databases.
    """
    cluster = make_cluster(2, 0, {"cluster-databases": 4})
    source, target = primaries(cluster)
    keys = moving_keys(40)
    with redis.Redis(port=source.port, db=2) as second:
        for key in keys:
            source.redis.set(key, "v")
            second.set(key, "w")
    source.redis.save()
    half = MOVED_SLOTS // 2
    for first, last in ((0, half), (half + 1, MOVED_SLOTS)):
        source.migrate(first, last, target)
        wait_until(
            lambda: [job["state"] for job in source.jobs()] == ["success"] * len(source.jobs()), "moved"
        )
        if not first:
            target.redis.save()
    lost = sum(key_slot(key.encode()) > half for key in keys)
    assert 0 < lost < len(keys)
    for node in (source, target):
        node.server.kill()
    source.restart()
    target.restart()

    def sizes() -> list[int]:
        return [reported["keys"] for reported in source.redis.info("keyspace").values()]

    wait_until(lambda: sizes() == [lost, lost], "what the new owner has is deleted at the old one")
    wait_for_log(source.server, "loaded from old files")  # all keys have been compared
    address = f"127.0.0.1:{source.port}"
    wait_until(lambda: source.redis.execute_command("CLUSTER INFO")["cluster_state"] == "ok", "healthy")
    assert f"holds {2 * lost} keys" in ctl("check", address, status=1)
    ctl("fix", "--addr", address, "--yes")
    with cluster_client(cluster) as client:
        assert [client.get(key) for key in keys] == ["v"] * len(keys)
    found: list[bytes] = []
    for node in (source, target):
        with redis.Redis(port=node.port, db=2) as second:
            found += second.keys()
    assert sorted(found) == sorted(key.encode() for key in keys)
    assert f"holds {2 * lost} keys" not in ctl("check", address, status=1)


def test_a_cut_ends_migrations_and_migrate(make_cluster: Callable[..., Cluster]) -> None:
    """DEBUG FAULT CUT-OFF, on either side: links to the peer end, and none is made until it is healed."""
    cluster = make_cluster(2, 0)
    source, target = primaries(cluster)
    keys = fill_with_every_type(source.redis)
    before = source.digests(keys)
    source.debug("PREVENT-PAUSE", True)
    for one, other in ((source, target), (target, source)):
        source.migrate(0, MOVED_SLOTS, target)
        source.reaches("waiting-to-pause")
        address = f"127.0.0.1:{other.port}"
        one.redis.execute_command("DEBUG FAULT CUT-OFF", 30_000, address, other.id)
        assert "Connection lost" in source.reaches("failed")["message"]
        target.reaches("failed")
        if one is source:
            source.migrate(0, MOVED_SLOTS, target)
            wait_until(lambda: "cut off" in source.job()["message"], "it does not even begin")
            with pytest.raises(redis.RedisError, match="error or timeout connecting"):
                source.redis.migrate("127.0.0.1", target.port, keys[0], 0, 1000)
        one.redis.execute_command("DEBUG FAULT HEAL")
        cluster.settle()
    assert source.digests(keys) == before


@pytest.mark.slow
def test_a_target_killed_before_the_handover_changes_nothing(make_cluster: Callable[..., Cluster]) -> None:
    """kill -9 while it imports: the source fails at once and goes on; the target comes back without keys."""
    cluster = make_cluster(3, 0)
    source, target, _ = primaries(cluster)
    keys = fill_with_every_type(source.redis)
    before = source.digests(keys)
    source.debug("PREVENT-PAUSE", True)
    source.migrate(0, MOVED_SLOTS, target)
    source.reaches("waiting-to-pause")
    target.server.kill()
    assert "Connection lost to target" in source.reaches("failed")["message"]
    assert source.digests(keys) == before
    target.restart()
    cluster.settle()
    assert target.redis.dbsize() == 0
    assert source.slots() == 16384 // 3


@pytest.mark.slow
def test_a_source_killed_before_the_handover_is_replaced_with_all_data(
    make_cluster: Callable[..., Cluster],
) -> None:
    """kill -9 of the source while it streams: its replica has everything, the target drops what it had."""
    cluster = make_cluster(3, 1)
    source, target, _ = primaries(cluster)
    keys = fill_with_every_type(source.redis)
    before = source.digests(keys)
    successor = replica_of(cluster, source)
    wait_until(lambda: successor.digests(keys) == before, "replicated")
    source.debug("PREVENT-PAUSE", True)
    source.migrate(0, MOVED_SLOTS, target)
    source.reaches("waiting-to-pause")
    source.server.kill()
    assert "Connection lost to source" in target.reaches("failed")["message"]
    assert target.redis.dbsize() == 0
    wait_until(lambda: successor.redis.info("replication")["role"] == "master", "promoted")
    wait_until(lambda: successor.slots() == 16384 // 3, "has the slots")
    assert successor.digests(keys) == before


@pytest.mark.slow
def test_a_target_killed_after_the_handover_is_replaced_with_all_data(
    make_cluster: Callable[..., Cluster],
) -> None:
    """What was acknowledged before the hand-over is on the target's replica when the target takes over."""
    # The target waits for its replica for half of the longest pause.
    cluster = make_cluster(3, 1, {"slot-migration-max-pause": 2 * NODE_TIMEOUT_MS})
    source, target, _ = primaries(cluster)
    keys = fill_with_every_type(source.redis)
    before = source.digests(keys)
    source.migrate(0, MOVED_SLOTS, target)
    target.reaches("success")
    target.server.kill()
    successor = replica_of(cluster, target)
    wait_until(lambda: successor.redis.info("replication")["role"] == "master", "promoted")
    assert successor.digests(keys) == before
    wait_until(lambda: source.redis.dbsize() == 0, "the source has let go")


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["default", pytest.param("cache", marks=pytest.mark.cache_mode)])
def test_a_target_killed_with_the_grant_in_its_hands(make_cluster: Callable[..., Cluster], mode: str) -> None:
    """Nobody knows whether it took the slots: they stay closed until the cluster has found that it failed and
    no one claims them; then the source goes on, and a target that comes back owns nothing of them.
    """
    # The grant must outlast the kill. The source waits for two node timeouts anyway.
    cluster = make_cluster(3, 0, {"slot-migration-max-pause": 2 * NODE_TIMEOUT_MS})
    source, target, other = primaries(cluster)
    key = moving_keys(1)[0]
    source.redis.set(key, "v")
    target.debug("PREVENT-FAILOVER", True)
    source.migrate(0, MOVED_SLOTS, target)
    target.reaches("failover-granted")
    target.server.kill()
    if mode == "cache":  # a shard with a record withdraws its grant when the link ends
        assert source.job()["state"] == "failover-granted"
    assert source.redis.set(key, "later")  # waits until it is decided
    assert source.job()["state"] == "failed"
    assert ("failed before any node saw" if mode == "cache" else "did not take over") in source.job()[
        "message"
    ]
    target.restart()
    cluster.settle()
    wait_until(lambda: other.redis.execute_command("CLUSTER SLOTS")[0][2][1] == source.port, "agreed")
    assert source.redis.get(key) == "later"


def test_a_grant_that_is_not_used_expires(make_cluster: Callable[..., Cluster]) -> None:
    """A target that does nothing with the grant is asked, and its word that it owns nothing is final."""
    cluster = make_cluster(2, 0)
    source, target = primaries(cluster)
    key = moving_keys(1)[0]
    source.redis.set(key, "v")
    target.debug("PREVENT-FAILOVER", True)
    source.migrate(0, MOVED_SLOTS, target)
    target.reaches("failover-granted", "failed")  # the grant may expire between two polls
    assert source.redis.set(key, "later")  # waits until it is decided
    assert "did not take over" in source.job()["message"]
    target.reaches("failed")
    assert target.redis.dbsize() == 0


@pytest.mark.slow
def test_a_replica_of_the_target_killed_meanwhile(make_cluster: Callable[..., Cluster]) -> None:
    """The migration goes on without it; when it is back it is given a snapshot once nothing is staged."""
    cluster = make_cluster(2, 1)
    source, target = primaries(cluster)
    keys = fill_with_every_type(source.redis)
    before = source.digests(keys)
    replica = replica_of(cluster, target)
    source.debug("PREVENT-PAUSE", True)
    source.migrate(0, MOVED_SLOTS, target)
    source.reaches("waiting-to-pause")
    replica.server.kill()
    replica.restart()
    wait_until(lambda: "wait_bgsave" in str(target.redis.info("replication")), "it asks for a snapshot")
    source.debug("PREVENT-PAUSE", False)
    assert source.reaches("success", "failed")["state"] == "success"
    wait_until(lambda: replica.redis.info("replication")["master_link_status"] == "up", "synchronised")
    assert replica.digests(keys) == before


@pytest.mark.slow
def test_a_target_with_an_append_only_file(make_cluster: Callable[..., Cluster]) -> None:
    """kill -9 while it imports: it comes back with nothing of that, although its file has it. After the
    hand-over it comes back with everything; a rewrite that was asked for meanwhile waits.
    """
    cluster = make_cluster(2, 0)
    source, target = primaries(cluster)
    keys = fill_with_every_type(source.redis)
    before = source.digests(keys)
    source.debug("PREVENT-PAUSE", True)
    source.migrate(0, MOVED_SLOTS, target)
    source.reaches("waiting-to-pause")
    target.server.kill()
    target.restart()
    assert target.redis.dbsize() == 0
    source.reaches("failed")
    cluster.settle()
    source.migrate(0, MOVED_SLOTS, target)
    source.reaches("waiting-to-pause")
    target.redis.bgrewriteaof()
    reported = target.redis.info("persistence")
    assert (reported["aof_rewrite_in_progress"], reported["aof_rewrite_scheduled"]) == (0, 1)
    source.debug("PREVENT-PAUSE", False)
    assert source.reaches("success", "failed")["state"] == "success"
    target.reaches("success")  # it replies once its file is written
    target.server.kill()
    target.restart()
    assert target.digests(keys) == before


@pytest.mark.cache_mode
@pytest.mark.parametrize("protocol", ["MIGRATESLOTS", "IMPORT"])
def test_a_target_takes_the_slots_only_once_its_aof_has_the_keys(
    make_cluster: Callable[..., Cluster], protocol: str
) -> None:
    """With `appendfsync no`, the only sync is the import's."""
    source, target = primaries(make_cluster(2, 0, {"appendonly": "yes", "appendfsync": "no"}))
    keys = fill_with_every_type(source.redis)
    before, slots = source.digests(keys), target.slots()
    target.server.call("DEBUG", "FAULT", "SLOW-SYNC", 60_000, 600_000)
    if protocol == "IMPORT":
        target.server.call("CLUSTER", "MIGRATION", "IMPORT", 0, MOVED_SLOTS)
    else:
        source.migrate(0, MOVED_SLOTS, target)
        wait_until(lambda: source.job()["pauses"] > 2, "the source has resumed writes")
    wait_until(lambda: target.redis.info("persistence")["aof_pending_bio_fsync"], "the target syncs")
    assert target.slots() == slots
    target.server.call("DEBUG", "FAULT", "HEAL")
    wait_until(lambda: source.redis.dbsize() == 0, "the source has let go")
    target.server.kill()
    target.restart()
    wait_until(lambda: target.digests(keys) == before, "it has the keys", not_yet=(redis.RedisError,))


def test_a_target_whose_disk_has_forgotten_the_handover(make_cluster: Callable[..., Cluster]) -> None:
    """It loses power, and its last writes with it: its own files say that the slots are still to come. The
    source has deleted the keys, and the others know who has them.
    """
    cluster = make_cluster(3, 0)
    source, target, third = primaries(cluster)
    keys = fill_with_every_type(source.redis)
    before = source.digests(keys)
    source.debug("PREVENT-PAUSE", True)
    source.migrate(0, MOVED_SLOTS, target)
    source.reaches("waiting-to-pause")
    map_of_then = (target.server.directory / "nodes.conf").read_bytes()
    source.debug("PREVENT-PAUSE", False)
    source.reaches("success")
    target.reaches("success")  # it replies once its file is written
    wait_until(lambda: source.redis.dbsize() == 0, "the source has let go")
    wait_until(
        lambda: min(third.redis.execute_command("CLUSTER", "SLOTS"))[2][1] == target.port,
        "the third node knows who has the slots",
    )
    target.server.kill()
    (target.server.directory / "nodes.conf").write_bytes(map_of_then)
    [written] = (target.server.directory / "appendonlydir").glob("*.incr.aof")
    commands = written.read_bytes()
    end = b"$7\r\nCLUSTER\r\n$9\r\nSYNCSLOTS\r\n$6\r\nFINISH"
    written.write_bytes(commands[: commands.rindex(b"*", 0, commands.index(end))])
    target.restart()
    wait_until(
        lambda: target.redis.execute_command("CLUSTER INFO")["cluster_state"] == "ok", "the target serves"
    )
    assert target.digests(keys) == before


def test_several_at_once_to_several_targets(make_cluster: Callable[..., Cluster]) -> None:
    """One order with two targets, and one from another source at the same time."""
    cluster = make_cluster(3, 0)
    first, second, third = primaries(cluster)
    client = cluster_client(cluster)
    keys = [f"key{number}" for number in range(500)]
    for key in keys:
        client.set(key, key)
    first.redis.execute_command(
        "CLUSTER MIGRATESLOTS SLOTSRANGE", 0, 999, 2000, 2999, "NODE", second.id,
        "SLOTSRANGE", 1000, 1999, "NODE", third.id,
    )  # fmt: skip
    second.migrate(10000, 10500, third)
    for node in (first, second):
        wait_until(lambda node=node: all(job["state"] in OVER for job in node.jobs()), "all are over")
        assert [(job["state"], job["message"]) for job in node.jobs() if job["state"] != "success"] == []
    assert [client.get(key) for key in keys] == keys
    client.close()
    assert first.redis.execute_command("CLUSTER COUNTKEYSINSLOT", 1500) == 0
    assert sum(node.slots() for node in (first, second, third)) == 16384


def test_a_source_that_gives_all_away_becomes_a_replica(make_cluster: Callable[..., Cluster]) -> None:
    """The last slots are gone with success; then Redis's rule makes it a replica of the new owner."""
    cluster = make_cluster(2, 0)
    source, target = primaries(cluster)
    keys = fill_with_every_type(source.redis)
    before = source.digests(keys)
    source.migrate(0, 8191, target)
    job = source.reaches("success", "failed")
    assert job["state"] == "success", job
    assert target.slots() == 16384
    wait_until(lambda: source.redis.info("replication").get("master_link_status") == "up", "a replica")
    wait_until(lambda: source.digests(keys) == before, "with the data")
    assert target.digests(keys) == before


def test_what_ends_a_migration_and_what_is_refused(make_cluster: Callable[..., Cluster]) -> None:
    """FLUSHALL on either side ends it; SETSLOT, overlaps and orders that make no sense are refused."""
    cluster = make_cluster(2, 1)
    source, target = primaries(cluster)
    replica = replica_of(cluster, source)
    order = source.redis.execute_command
    for args, text in (
        (("SLOTSRANGE", 5, 1, "NODE", target.id), "Start slot number 5 is greater"),
        (("SLOTSRANGE", 1, 16384, "NODE", target.id), "Invalid or out of range slot"),
        (("SLOTSRANGE", 1, 5, "NODE", "x" * 40), "Unknown node name"),
        (("SLOTSRANGE", 1, 5, "NODE", "x"), "Invalid node name"),
        (("SLOTSRANGE", 1, 5, "NODE", source.id), "can not be this node"),
        (("SLOTSRANGE", 1, 5, "NODE", replica.id), "Target node is not a master"),
        (("SLOTSRANGE", 9000, 9001, "NODE", target.id), "Slots are not served by this node"),
        (("SLOTSRANGE", 1, 5, 5, 6, "NODE", target.id), "overlaps with previous range"),
        (
            ("SLOTSRANGE", 1, 5, "NODE", target.id, "SLOTSRANGE", 5, 6, "NODE", target.id),
            "migrations overlap",
        ),
        (("SLOTSRANGE", 1, 5, "TO", target.id), "syntax error"),
    ):
        with pytest.raises(redis.ResponseError, match=text):
            order("CLUSTER MIGRATESLOTS", *args)
    assert source.jobs() == []
    with pytest.raises(redis.ResponseError, match="only be used on primary nodes"):
        replica.redis.execute_command("CLUSTER MIGRATESLOTS SLOTSRANGE 1 5 NODE", target.id)
    with pytest.raises(redis.ResponseError, match="only be used by slot migration clients"):
        order("CLUSTER SYNCSLOTS SNAPSHOT-EOF")

    source.redis.set(moving_keys(1)[0], "v")
    source.debug("PREVENT-PAUSE", True)
    source.migrate(0, MOVED_SLOTS, target)
    source.reaches("waiting-to-pause")
    with pytest.raises(redis.ResponseError, match="I am already migrating slot 7"):
        source.migrate(7, 8, target)
    for node, other in ((source, target), (target, source)):
        with pytest.raises(redis.ResponseError, match="Slot 7 is being moved by CLUSTER MIGRATESLOTS"):
            node.redis.execute_command("CLUSTER SETSLOT 7 MIGRATING", other.id)
    source.redis.flushall()
    assert source.reaches("failed")["message"] == "Data was flushed"
    target.reaches("failed")

    source.redis.set(moving_keys(1)[0], "v")
    source.migrate(0, MOVED_SLOTS, target)
    source.reaches("waiting-to-pause")
    target.redis.flushall()
    assert target.reaches("failed")["message"] == "Data was flushed"
    source.reaches("failed")
    assert source.redis.get(moving_keys(1)[0]) == "v"

    source.migrate(0, MOVED_SLOTS, target)
    source.reaches("waiting-to-pause")
    replica.redis.execute_command("CLUSTER FAILOVER")
    source.reaches("failed")
    target.reaches("failed")
    wait_until(lambda: replica.slots() == 8192, "a failover ends it, and loses nothing")
    assert replica.redis.get(moving_keys(1)[0]) == "v"
