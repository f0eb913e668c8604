"""`create` understands --shards, and says where directives go."""

from collections.abc import Callable
from typing import Any

import pytest

from shoal.testing import Cluster


def roles(document: Any) -> list[str]:
    return sorted(node["role"] for node in document["nodes"])


def test_shards_and_replicas_give_the_number_of_nodes(ctl: Any, free_run: Callable[[int], int]) -> None:
    document = ctl.json("create", "--shards", "2", "--replicas", "1", "--base-port", str(free_run(4)))
    assert roles(document) == ["primary"] * 2 + ["replica"] * 2


def test_shards_and_addresses_give_the_number_of_replicas(ctl: Any) -> None:
    with Cluster(shards=3, replicas=0, joined=False) as cluster:
        document = ctl.json("create", *(node.address for node in cluster.nodes), "--shards", "3", "--yes")
    assert roles(document) == ["primary"] * 3


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("--shards 3 --nodes 7", "--shards 3 with --replicas 1 takes 6 nodes, not 7"),
        ("--shards 3 --replicas 2 --nodes 6", "--shards 3 with --replicas 2 takes 9 nodes, not 6"),
        ("--shards 3 127.0.0.1:1 127.0.0.1:2", "--shards 3 with --replicas 0 takes 3 nodes, not 2"),
        ("--shards 3 --one-shard", "mutually exclusive"),
        ("--maxmemory 1gb", "--maxmemory is a directive, so it goes after --"),
        ("--appendfsync=always", "create -- --appendfsync VALUE"),
        ("--shard 3", "Did you mean --shards"),
    ],
)
def test_a_mistake_is_explained(ctl: Any, arguments: str, expected: str) -> None:
    assert expected in ctl("create", *arguments.split(), status=2)
