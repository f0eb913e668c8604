"""redis-py's clients for the probabilistic types, and these values on their way to servers that lack them."""

import json
from collections.abc import Callable
from typing import Any

import pytest
import redis

from slot_moves import REDIS, Node, attach, form, moving, outcome, start_move
from waiting import wait_until

Start = Callable[..., Node]


@pytest.mark.parametrize("protocol", [2, 3])
def test_the_clients_of_redis_py(ready_node: Callable[..., Any], protocol: int) -> None:
    with redis.Redis(port=ready_node().port, protocol=protocol, decode_responses=True) as client:
        bloom = client.bf()
        assert bloom.create("bloom", 0.01, 1000, expansion=4)
        assert bloom.madd("bloom", "a", "b", "a") == [1, 1, 0]
        assert bloom.insert("fixed", ["a"], capacity=10, error=0.1, noScale=True) == [1]
        assert (bloom.mexists("bloom", "a", "c"), bloom.card("bloom")) == ([1, 0], 2)
        assert field(bloom.info("bloom"), "expansionRate", "Expansion rate") == 4

        cuckoo = client.cf()
        assert cuckoo.create("cuckoo", 1000, expansion=2, bucket_size=4, max_iterations=10)
        assert (cuckoo.insert("cuckoo", ["a", "a"]), cuckoo.insertnx("cuckoo", ["a", "b"])) == (
            [1, 1],
            [0, 1],
        )
        assert (cuckoo.delete("cuckoo", "a"), cuckoo.count("cuckoo", "a")) == (1, 1)
        assert field(cuckoo.info("cuckoo"), "deletedNum", "Number of items deleted") == 1

        counts = client.cms()
        assert counts.initbydim("one", 2000, 7)
        assert counts.initbyprob("sum", 0.001, 0.01)
        assert counts.incrby("one", ["a", "b"], [5, 2]) == [5, 2]
        assert counts.merge("sum", 1, ["one"], [3])
        assert counts.query("sum", "a", "c") == [15, 0]
        assert field(counts.info("sum"), "count", "count") == 21

        top = client.topk()
        assert top.reserve("top", 2, 50, 4, 0.9)
        assert (top.add("top", "a", "b"), top.incrby("top", ["b", "c"], [1, 5])) == ([None] * 2, [None, "a"])
        assert (top.list("top", withcount=True), top.query("top", "a", "c")) == (["c", 5, "b", 2], [0, 1])
        assert float(field(top.info("top"), "decay", "decay")) == 0.9

        digest = client.tdigest()
        assert digest.create("digest", 50)
        assert digest.add("digest", list(range(1, 11)))
        assert digest.merge("merged", 1, "digest", compression=200, override=True)
        assert (digest.min("merged"), digest.max("merged"), digest.quantile("merged", 0.5)) == (1, 10, [6])
        assert (digest.rank("merged", 3), digest.byrevrank("merged", 1)) == ([2], [9])
        assert digest.trimmed_mean("merged", 0.1, 0.9) == 5.5
        assert field(digest.info("merged"), "compression", "Compression") == 200


def field(info: Any, attribute: str, name: str) -> Any:
    """redis-py returns an object or a dict, depending on the protocol."""
    return info[name] if isinstance(info, dict) else getattr(info, attribute)


def test_a_filter_does_not_migrate_to_a_redis_without_the_module(cluster_node: Start) -> None:
    source, target = cluster_node(), cluster_node(server=REDIS)
    form(source, target)
    source.order("BF.ADD", "{b}k", "a")
    start_move(source, target, pulled=True)
    assert "The target could not run 1 of the commands" in outcome(source)["message"]
    assert source.order("BF.EXISTS", "{b}k", "a")


def test_a_write_during_a_migration_to_it_fails_the_migration(cluster_node: Start) -> None:
    source, target = cluster_node(), cluster_node(server=REDIS)
    form(source, target)
    with moving(source, target, pulled=True):
        source.order("CF.ADD", "{b}k", "a")
        assert source.job()["message"] == "The target does not have the command CF.RESERVE"


def test_check_reports_a_replica_without_the_module(cluster_node: Start, ctl: Callable[..., str]) -> None:
    primary, replica = cluster_node(), cluster_node(server=REDIS)
    form(primary)
    attach(replica, primary)
    wait_until(lambda: primary.order("BF.ADD", "k", "a"), "the cluster is up", not_yet=redis.ResponseError)
    assert primary.client.wait(1, 60_000) == 1
    report = json.loads(ctl("check", "--addr", primary.address, "--json", status=1))
    assert "stream-error" in [finding["code"] for finding in report["findings"]]
