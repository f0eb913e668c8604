"""CLUSTER SLOT-STATS of a node that owns some slots."""

from collections.abc import Iterator
from typing import Any

import hiredis
import pytest

from connections import raw_client
from gossip.slots import key_slot
from shoal.testing import Cluster, Server
from waiting import wait_until

pytestmark = pytest.mark.costly

A, B = key_slot(b"{a}"), key_slot(b"{b}")
COUNTED = [b"cpu-usec", b"network-bytes-in", b"network-bytes-out", b"operations"]


@pytest.fixture(scope="module")
def node() -> Iterator[Server]:
    with Cluster(
        shards=1, replicas=0, config={"cluster-require-full-coverage": "no"}, joined=False
    ) as cluster:
        yield cluster.nodes[0]


@pytest.fixture
def client(node: Server) -> Any:
    client = raw_client(node)
    for request in (
        "FLUSHALL",
        "CLUSTER FLUSHSLOTS",
        "CONFIG SET cluster-slot-stats-enabled no",
        "CONFIG RESETSTAT",
    ):
        assert client.call(*request.split()) == b"OK"
    assert client.call("CLUSTER", "ADDSLOTS", A, B) == b"OK"
    wait_until(lambda: b"cluster_state:ok" in client.call("CLUSTER", "INFO"))
    return client


def _stats(client: Any, slot: int) -> dict[bytes, int]:
    [[found, fields]] = client.call("CLUSTER", "SLOT-STATS", "SLOTSRANGE", slot, slot)
    assert found == slot
    return dict(zip(fields[::2], fields[1::2], strict=True))


def test_keys_and_memory_are_always_reported(client: Any) -> None:
    client.call("SET", "{a}1", "v")
    client.call("SET", "{a}2", "v" * 10_000)
    found = _stats(client, A)
    assert list(found) == [b"key-count", b"memory-bytes"]
    assert found[b"key-count"] == 2
    assert 10_000 < found[b"memory-bytes"] < 12_000
    assert _stats(client, B) == {b"key-count": 0, b"memory-bytes": 0}
    rows = client.call("CLUSTER", "SLOT-STATS", "SLOTSRANGE", 0, 16383)
    assert [slot for slot, _ in rows] == sorted((A, B)), "slots of others are not told"


def test_the_rest_is_counted_while_it_is_enabled(client: Any) -> None:
    client.call("SET", "{a}", "before")
    assert client.call("CONFIG", "SET", "cluster-slot-stats-enabled", "yes") == b"OK"
    client.call("SET", "{a}", "v")
    client.call("GET", "{a}")
    client.call("MGET", "{a}", "{a}2")
    client.call("PING")
    client.call("GET", "{b}")
    found = _stats(client, A)
    assert list(found) == [b"key-count", *COUNTED, b"memory-bytes"]
    requests = [("SET", "{a}", "v"), ("GET", "{a}"), ("MGET", "{a}", "{a}2")]
    assert found[b"operations"] == 3
    assert found[b"network-bytes-in"] == sum(len(hiredis.pack_command(args)) for args in requests)
    assert found[b"network-bytes-out"] == len(b"+OK\r\n$1\r\nv\r\n*2\r\n$1\r\nv\r\n$-1\r\n")
    assert _stats(client, B)[b"operations"] == 1
    assert client.call("CONFIG", "RESETSTAT") == b"OK"
    assert _stats(client, A)[b"operations"] == 0


def test_a_transaction_is_one_command(client: Any) -> None:
    client.call("CONFIG", "SET", "cluster-slot-stats-enabled", "yes")
    client.call("MULTI")
    client.call("SET", "{a}", 1)
    client.call("INCR", "{a}")
    assert client.call("EXEC") == [b"OK", 2]
    assert _stats(client, A)[b"operations"] == 1


def test_a_slot_that_goes_away_is_forgotten(client: Any) -> None:
    client.call("CONFIG", "SET", "cluster-slot-stats-enabled", "yes")
    client.call("GET", "{a}")
    client.call("GET", "{b}")
    client.call("CLUSTER", "DELSLOTS", A)
    assert client.call("CLUSTER", "SLOT-STATS", "SLOTSRANGE", A, A) == []
    client.call("CLUSTER", "ADDSLOTS", A)
    assert _stats(client, A)[b"operations"] == 0
    assert _stats(client, B)[b"operations"] == 1


def test_order(client: Any) -> None:
    def order(*args: str | int) -> list[int]:
        return [slot for slot, _ in client.call("CLUSTER", "SLOT-STATS", "ORDERBY", *args)]

    client.call("SET", "{b}1", "v" * 1000)
    client.call("MSET", "{a}1", 1, "{a}2", 2)
    assert order("key-count") == order("KEY-COUNT", "LIMIT", 5, "DESC") == [A, B]
    assert order("key-count", "ASC") == order("key-count", "ASC", "LIMIT", 2) == [B, A]
    assert order("key-count", "LIMIT", 1) == [A]
    assert order("memory-bytes") == [B, A]
    assert str(client.call("CLUSTER", "SLOT-STATS", "ORDERBY", "cpu-usec")) == (
        "ERR Unrecognized sort metric for ORDERBY."
    )
    client.call("CONFIG", "SET", "cluster-slot-stats-enabled", "yes")
    client.call("GET", "{b}1")
    assert order("operations") == order("network-bytes-out") == [B, A]
    client.call("DEL", "{a}1", "{a}2")
    client.call("DEL", "{b}1")
    assert order("key-count") == order("key-count", "ASC") == sorted((A, B)), "equals by their number"


@pytest.mark.parametrize(
    ("args", "text"),
    [
        (("ORDERBY", "nope"), "ERR Unrecognized sort metric for ORDERBY."),
        (("ORDERBY", "key-count", "LIMIT"), "ERR syntax error"),
        (
            ("ORDERBY", "key-count", "LIMIT", 0),
            "ERR Limit has to lie in between 1 and 16384 (maximum number of slots).",
        ),
        (("ORDERBY", "key-count", "ASC", "DESC"), "ERR Multiple filters of the same type are disallowed."),
        (("SLOTSRANGE", 5, 4), "ERR Start slot number 5 is greater than end slot number 4"),
        (("SLOTSRANGE", 0, 16384), "ERR Invalid or out of range slot"),
        (("FOO", 0, 1), "ERR syntax error"),
    ],
)
def test_errors(client: Any, args: tuple[str | int, ...], text: str) -> None:
    assert str(client.call("CLUSTER", "SLOT-STATS", *args)) == text


@pytest.mark.parametrize(
    ("value", "shown", "counted"),
    [
        ("cpu", b"cpu", [b"cpu-usec", b"operations"]),
        ("mem NET", b"net mem", [b"network-bytes-in", b"network-bytes-out", b"operations"]),
        ("mem", b"mem", []),
        ("cpu net mem", b"yes", COUNTED),
        ("no", b"no", []),
    ],
)
def test_metrics_are_chosen_one_by_one(client: Any, value: str, shown: bytes, counted: list[bytes]) -> None:
    assert client.call("CONFIG", "SET", "cluster-slot-stats-enabled", value) == b"OK"
    assert client.call("CONFIG", "GET", "cluster-slot-stats-enabled")[1] == shown
    client.call("SET", "{a}", "v")
    found = _stats(client, A)
    assert list(found) == [b"key-count", *counted, b"memory-bytes"]
    assert all(found[name] for name in counted if name != b"cpu-usec")
