"""`ctl cluster doctor` on six nodes of ours and on six redis-servers."""

from collections.abc import Iterator
from typing import Any

import pytest
from redis import Redis

pytestmark = pytest.mark.costly

MIB = 1024 * 1024


@pytest.fixture
def owner(made: Any) -> Iterator[Redis]:
    """The primary of slots 0 to 5460."""
    with Redis(port=made.cluster.nodes[0].port) as client:
        yield client


def test_doctor_runs_its_checklist_on_a_fresh_cluster(made: Any, owner: Redis) -> None:
    document = made.json("doctor", "--sample", "0", status=1)
    codes = {each["code"]: each for each in document["findings"]}
    assert {"no-maxmemory", "no-password"} <= set(codes)
    assert len(codes["no-maxmemory"]["nodes"]) == 6
    assert document["sampled_keys"] == 0
    assert all(each["explanation"] and each["action"] for each in document["findings"])
    assert not {"version-mix", "unreachable", "no-replica", "open-to-network"} & set(codes)


@pytest.mark.slow
def test_big_and_hot_keys_are_found_and_sampling_is_bounded(made: Any, owner: Redis) -> None:
    owner.config_set("maxmemory-policy", "allkeys-lfu")
    owner.config_set("lfu-log-factor", "0")
    owner.set("{bar}big", b"x" * 2 * MIB)
    for number in range(300):
        owner.set(f"{{bar}}{number}", "x")
    with owner.pipeline(transaction=False) as pipe:
        for _ in range(250):
            pipe.get("{bar}7")
        pipe.execute()
    document = made.json("doctor", "--fail-on", "error", status=0)
    texts = {each["code"]: each["text"] for each in document["findings"]}
    assert "1 of 301 sampled keys" in texts["big-keys"]
    assert "{bar}big (2." in texts["big-keys"]  # the allocator rounds it up
    assert "{bar}7 (" in texts["hot-keys"]
    assert document["sampled_keys"] == 301
    assert document["all_keys_sampled"]
    partial = made.json("doctor", "--sample", "50", status=1)
    assert (partial["sampled_keys"], partial["total_keys"], partial["all_keys_sampled"]) == (50, 301, False)


def test_administrative_commands_are_not_reported_as_slow(made: Any, owner: Redis) -> None:
    threshold = owner.config_get("slowlog-log-slower-than")["slowlog-log-slower-than"]
    with owner.pipeline(transaction=False) as pipe:
        pipe.slowlog_reset().config_set("slowlog-log-slower-than", 0)
        for _ in range(50):
            pipe.execute_command("CLUSTER", "MYID")
        pipe.keys("none").config_set("slowlog-log-slower-than", -1).execute()
    findings = made.json("doctor", "--sample", "0", status=1)["findings"]
    owner.config_set("slowlog-log-slower-than", threshold)
    texts = [each["text"] for each in findings if each["code"] == "slow-commands"]
    assert "KEYS" in str(texts)
    assert "CLUSTER" not in str(texts)


@pytest.mark.quick
def test_doctor_output_has_the_format_of_check(made: Any) -> None:
    text = made("doctor", "--sample", "10", status=1)
    assert text.startswith("cluster ok · 3 primaries, 3 replicas")
    assert "warning  maxmemory is 0 (no limit) on" in text
    assert "  → " in text
    assert "warnings · " in text


def test_a_sample_is_not_negative(made: Any) -> None:
    assert "--sample" in made("doctor", "--sample", "-1", status=2)


def test_a_slot_with_all_the_data_is_named(made: Any, owner: Redis) -> None:
    keys = [f"{{bar}}large{number}" for number in range(70)]
    owner.flushall()
    for key in keys:
        owner.setrange(key, MIB, "x")
    findings = made.json("doctor", "--sample", "0", status=1)["findings"]
    owner.delete(*keys)
    assert "slot 5061 has 100%" in {each["code"]: each["text"] for each in findings}["big-slot"]
