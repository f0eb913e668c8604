"""`add-shard` and `remove-shard` on a local, durable cluster."""

from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest
import redis

pytestmark = pytest.mark.costly


def sizes(status: dict[str, Any]) -> list[tuple[int, int]]:
    """The slots and the replicas of each primary."""
    replicas = Counter(node["primary_id"] for node in status["nodes"])
    return sorted((n["slot_count"], replicas[n["id"]]) for n in status["nodes"] if n["role"] == "primary")


@pytest.mark.slow
def test_a_repeated_command_finishes_the_shard_that_it_began(ctl: Any, create: Callable[..., int]) -> None:
    first = create(4, 1)
    ctl("add-node", "--yes")
    plan = ctl.json("add-shard", "--dry-run")
    assert (plan["plan"][0], plan["slots"]) == ("add a node as a replica", 5461)
    assert plan["plan"][1].endswith(f" slots from 127.0.0.1:{first} to it")
    assert sizes(ctl.json("add-shard", "--yes")) == [(5461, 1), (5461, 1), (5462, 1)]
    assert sizes(ctl.json("remove-shard", str(first + 5), "--yes")) == [(8192, 1), (8192, 1)]
    assert len(ctl.cluster.nodes) == 4
    ctl("check")


@pytest.mark.slow
def test_one_shard_grows_only_if_no_application_needs_it(
    ctl: Any, create: Callable[..., int], free_port: Callable[[], int]
) -> None:
    first = create(3, 2, "--one-shard", "--proxy-port", str(port := free_port()))
    assert "the only shard" in ctl("remove-shard", str(first), "--yes", status=1)
    with redis.Redis(port=port) as client:
        client.set("a", "value")
        client.rename("a", "b")
        assert "1 request that several shards would refuse" in ctl("add-shard", "--yes", status=1)
        assert len(ctl.cluster.nodes) == 3
        client.config_resetstat()
        grown = ctl.json("add-shard", "--replicas", "1", "--yes")
        assert sizes(grown) == [(8192, 1), (8192, 2)]
        assert client.get("b") == b"value"


@pytest.mark.slow
def test_the_plan_shows_where_slots_of_uneven_shards_go(ctl: Any, create: Callable[..., int]) -> None:
    first = create(3, 0)
    ctl("reshard", "--from", str(first + 1), "--to", str(first), "--slots", "3000", "--yes")
    plan = ctl.json("add-shard", "--dry-run")
    moved = Counter[str]()
    for words in map(str.split, plan["plan"][1:]):
        moved[words[-1]] += int(words[1].replace(",", ""))
    assert moved == {"it": 4096, f"127.0.0.1:{first + 1}": 4096 - (5462 - 3000)}
    assert "The shard has no replica: its slots do not fail over." in plan["risks"]
