"""ctl on caches with compressed strings or protected databases."""

import random
import shlex
from typing import Any

import pytest
from redis import Redis

from json_documents import document
from rare_words import FILL_WITH_RARE_WORDS
from waiting import wait_until

pytestmark = pytest.mark.costly


@pytest.mark.slow
def test_compressed_strings_fit_again_only_where_they_are_compressed(ctl: Any, free_run, tmp_path) -> None:
    ctl("create", "--nodes", "2", "--replicas", "0", "--base-port", str(free_run(2)))
    first, second = (Redis(port=node.port) for node in ctl.cluster.nodes)
    first.config_set("string-compression", "yes")
    for start in range(0, 25_000, 500):
        first.mset({f"{{b}}{number}": document(number) for number in range(start, start + 500)})
    wait_until(lambda: not first.info()["compression_running"])
    ctl("set-config", "maxmemory", "14mb", "maxmemory-policy", "allkeys-lru", "--yes")
    ctl("backup", str(tmp_path / "backup"))
    first.flushall()
    ctl("restore", str(tmp_path / "backup"), "--yes")
    assert (first.dbsize(), first.info()["evicted_keys"]) == (25_000, 0)
    wait_until(lambda: not first.info()["compression_running"])
    move = ("remove-node", str(ctl.cluster.nodes[0].port), "--yes")
    assert "will evict keys" in ctl(*move, "--dry-run")
    second.config_set("string-compression", "yes")
    ctl(*move)
    assert (second.dbsize(), second.info()["evicted_keys"]) == (25_000, 0)


@pytest.mark.slow
def test_a_nearly_full_cache_is_restored(ctl: Any, free_run, tmp_path) -> None:
    ctl("create", "--nodes", "1", "--replicas", "0", "--base-port", str(free_run(1)))
    client = Redis(port=ctl.cluster.nodes[0].port)
    for number in range(1000):
        client.set(number, random.randbytes(16_000))
    ctl("backup", str(tmp_path / "backup"))
    client.config_set("maxmemory", "1gb")  # measures the memory
    client.config_set(
        "maxmemory-policy", "allkeys-lru", "maxmemory", int(client.info()["used_memory"] / 0.95)
    )
    for _ in range(3):  # the restore may begin while the node still frees the old keys
        client.flushall()
        ctl("restore", str(tmp_path / "backup"), "--yes")
        assert (client.dbsize(), client.info()["evicted_keys"]) == (1000, 0)


def test_doctor_recommends_protecting_a_queue(ctl: Any, free_run, free_port) -> None:
    def advice() -> list[str]:
        findings = ctl.json("doctor", status=1)["findings"]
        return [each["action"] for each in findings if each["code"] == "evictable-databases"]

    ports = ("--base-port", str(free_run(1)), "--proxy-port", str(port := free_port()))
    ctl("create", "--nodes", "1", "--replicas", "0", *ports)
    Redis(port=port, db=1).rpush("jobs", "job")
    assert not advice()
    ctl("set-config", "maxmemory", "100mb", "maxmemory-policy", "volatile-lru", "--yes")
    (action,) = advice()
    ctl(*shlex.split(action)[2:], "--yes")
    assert not advice()


@pytest.mark.slow
def test_a_replica_with_larger_encodings_takes_over_and_evicts_nothing(ctl: Any, free_run) -> None:
    ctl("create", "--nodes", "2", "--replicas", "1", "--base-port", str(port := free_run(2)))
    ctl("set-config", "maxmemory", "12mb", "maxmemory-policy", "allkeys-lru", "--yes")
    primary, replica = Redis(port=port), Redis(port=port + 1)
    primary.config_set("list-compress-depth", 1)
    for _ in range(20):
        primary.rpush("list", *[bytes(1000)] * 1000)
    primary.set("filler", bytes(9_500_000))
    wait_until(lambda: replica.info().get("mem_copy_deferred", 0) > 17 << 20)
    ctl("failover", str(port))
    replica.set("new", bytes(100_000))
    assert (replica.info()["evicted_keys"], replica.llen("list")) == (0, 20_000)


@pytest.mark.slow
def test_no_node_gets_keys_that_only_it_would_evict(ctl: Any, free_run) -> None:
    ctl("create", "--nodes", "2", "--replicas", "1", "--base-port", str(port := free_run(2)))
    ctl("set-config", "maxmemory", "12mb", "maxmemory-policy", "allkeys-lru", "--yes")
    primary, replica = Redis(port=port), Redis(port=port + 1)

    def refusal() -> str:
        assert primary.wait(1, 60_000) == 1
        return ctl("failover", str(port), status=1)

    primary.config_set("maxmemory-policy", "volatile-lru")
    primary.set("job", 1)
    for key in range(150):
        primary.set(key, bytes(100_000), ex=3600)
    assert "would evict keys" in refusal()

    primary.config_set("maxmemory-policy", "allkeys-lru", "maxmemory-protected-databases", "0")
    assert "would evict keys of database 0" in refusal()
    replica.config_set("maxmemory-protected-databases", "0")
    assert "evict keys at once" in ctl("set-config", "maxmemory", "5mb", "--dry-run")
    ctl("failover", str(port))


@pytest.mark.slow
def test_protected_keys_move_only_to_a_node_that_protects_them(ctl: Any, free_run) -> None:
    ctl("create", "--nodes", "2", "--replicas", "0", "--base-port", str(port := free_run(2)))
    ctl("set-config", "maxmemory", "100mb", "maxmemory-policy", "allkeys-lru", "--yes")
    Redis(port=port).config_set("maxmemory-protected-databases", "0")
    Redis(port=port).set("{b}job", 1)
    for option in ("--dry-run", "--ignore-maxmemory"):
        assert "would evict keys of database 0" in ctl("remove-node", str(port), "--yes", option, status=1)
    ctl("set-config", "maxmemory-protected-databases", "0", "--yes")
    ctl("remove-node", str(port), "--yes")


def test_a_move_key_by_key_stops_before_its_target_evicts(ctl: Any, free_run) -> None:
    """The source has not indexed the keys, so the plan cannot foresee their size."""
    ctl("create", "--nodes", "2", "--replicas", "0", "--base-port", str(port := free_run(2)))
    source, target = Redis(port=port), Redis(port=port + 1)
    source.eval(FILL_WITH_RARE_WORDS, 1, "{b}", 6000)
    source.execute_command("FT.CREATE", "i", "SKIPINITIALSCAN", "SCHEMA", "t", "TEXT")
    target.set("{a}", 1, ex=3600)
    target.config_set("maxmemory", "5mb", "maxmemory-policy", "volatile-lru")
    move = f"reshard --from 127.0.0.1:{port} --to 127.0.0.1:{port + 1} --slot 3300 --no-atomic --yes"
    assert "has no room" in ctl(*move.split(), status=1)
    assert target.dbsize() > 1
    assert "has no room" in ctl("rollback", "--yes", status=1)  # it first finishes the open slots
    ctl("set-config", "maxmemory", "100mb", "--yes")
    ctl("resume", "--yes")
    assert (target.dbsize(), target.info()["evicted_keys"]) == (6001, 0)


def test_no_flag_lets_a_plan_or_a_repair_expose_protected_keys(ctl: Any, free_run, tmp_path) -> None:
    ctl("create", "--nodes", "2", "--replicas", "0", "--base-port", str(port := free_run(2)))
    source, target, plan = Redis(port=port), Redis(port=port + 1), tmp_path / "plan.json"
    source.set("{b}job", 1)
    target.config_set("maxmemory", "100mb", "maxmemory-policy", "allkeys-lru")
    move = f"reshard --from 127.0.0.1:{port} --to 127.0.0.1:{port + 1} --slot 3300 --dry-run".split()
    assert f"127.0.0.1:{port + 1} evicts keys that 127.0.0.1:{port} keeps" in ctl(*move)
    ctl(*move[:-1], "--out", str(plan))
    source.config_set("maxmemory-protected-databases", "0")
    flags = ("--yes", "--ignore-maxmemory")
    assert "would evict keys of database 0" in ctl("apply", str(plan), *flags, status=1)
    target.execute_command("CLUSTER SETSLOT", 3300, "IMPORTING", source.execute_command("CLUSTER MYID"))
    source.execute_command("CLUSTER SETSLOT", 3300, "MIGRATING", target.execute_command("CLUSTER MYID"))
    assert "would evict keys of database 0" in ctl("fix", *flags, status=1)
    assert source.get("{b}job")


def test_a_drained_queue_keeps_its_protection_through_a_failover(ctl: Any, free_run) -> None:
    ctl("create", "--nodes", "2", "--replicas", "1", "--base-port", str(port := free_run(2)))
    ctl("set-config", "maxmemory", "100mb", "maxmemory-policy", "allkeys-lru", "--yes")
    Redis(port=port).config_set("maxmemory-protected-databases", "0")
    assert "would evict keys of database 0" in ctl("failover", str(port), status=1)


def test_a_move_key_by_key_evicts_nothing_for_one_large_value(ctl: Any, free_run) -> None:
    ctl("create", "--nodes", "2", "--replicas", "0", "--base-port", str(port := free_run(2)))
    source, target = Redis(port=port), Redis(port=port + 1)
    source.hset("{b}", mapping=dict.fromkeys(range(600), 1) | {"long": random.randbytes(15_000_000)})
    target.set("{a}", 1, ex=3600)
    target.config_set("maxmemory", "12mb", "maxmemory-policy", "volatile-lru")
    move = f"reshard --from 127.0.0.1:{port} --to 127.0.0.1:{port + 1} --slot 3300 --no-atomic --yes"
    assert "has no room" in ctl(*move.split(), status=1)
    assert target.exists("{a}")
