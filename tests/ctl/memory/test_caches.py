"""ctl on caches with compressed strings or protected databases."""

from __future__ import annotations

import random
import shlex
from typing import Any

import pytest
from redis import Redis

from json_documents import document
from waiting import wait_until

pytestmark = pytest.mark.extended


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
    assert "has no room" in ctl(*move, status=1)
    second.config_set("string-compression", "yes")
    ctl(*move)
    assert (second.dbsize(), second.info()["evicted_keys"]) == (25_000, 0)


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
