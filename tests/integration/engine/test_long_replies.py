"""Replies that are built in slices equal those built at once, whatever other clients do meanwhile."""

from collections.abc import Callable

import hiredis
import pytest

from connections import raw_client
from seeded import slow_after
from shoal.testing import Cluster, Server

LOOKS = [
    "CLUSTER SLOT-STATS SLOTSRANGE 0 16383",
    "CLUSTER SLOT-STATS SLOTSRANGE 100 299",
    "CLUSTER SLOT-STATS ORDERBY key-count",
    "CLUSTER SLOT-STATS ORDERBY memory-bytes LIMIT 100 ASC",
    "CLUSTER SLOT-STATS ORDERBY operations LIMIT 10",
    "COMMAND",
    "COMMAND DOCS",
    "CONFIG GET *",
    "SLOWLOG GET -1",
    "COMMANDLOG GET 100 slow",
    "ACL LIST",
    "ACL USERS",
    "FUNCTION LIST WITHCODE",
]


@pytest.fixture
def node(new_cluster: Callable[..., Cluster]) -> Server:
    [node] = new_cluster(1, {"cluster-slot-stats-enabled": "yes"}).nodes
    client = raw_client(node)
    client.call("CONFIG", "SET", "slowlog-log-slower-than", 0)
    for number in range(100):
        client.call("MSET", *[arg for nth in range(number % 7 + 1) for arg in (f"{{{number}}}{nth}", "v")])
        client.call("ACL", "SETUSER", f"user{number}")
        library = f"#!lua name=lib{number}\nredis.register_function('f{number}', function() end)"
        client.call("FUNCTION", "LOAD", library)
    client.call("CONFIG", "SET", "slowlog-log-slower-than", -1)
    return node


def request(line: str) -> bytes:
    return hiredis.pack_command(tuple(line.split()))


@pytest.mark.parametrize("protocol", [2, 3])
def test_a_reply_in_slices_equals_that_of_a_transaction(node: Server, protocol: int) -> None:
    """Requests after it in the pipeline are answered after it."""
    client, _other = raw_client(node), raw_client(node)
    client.call("HELLO", protocol)
    for look in LOOKS:
        client.send(request(look) + request("ECHO after"))
        sliced, after = client.reply(), client.reply()
        assert after == b"after"
        client.call("MULTI")
        client.call(*look.split())
        assert client.call("EXEC") == [sliced], look


@pytest.mark.slow
@pytest.mark.parametrize("metric", ["key-count", "memory-bytes", "operations"])
@pytest.mark.parametrize("order", slow_after(1, ["ASC", "DESC"]))
def test_slots_stay_ordered_while_keys_change(node: Server, metric: str, order: str) -> None:
    """Equal values are ordered by slot."""
    client, writer = raw_client(node), raw_client(node)
    client.send(request(f"CLUSTER SLOT-STATS ORDERBY {metric} {order}"))
    for number in range(200):
        writer.call("SET", f"{{{number}}}new", "v" * number)
    rows = [(fields[fields.index(metric.encode()) + 1], slot) for slot, fields in client.reply()]
    assert len(rows) == 16384
    assert rows == sorted(rows, key=lambda row: (row[0] if order == "ASC" else -row[0], row[1]))


def test_a_filtered_list_of_many_clients(node: Server) -> None:
    clients = [raw_client(node) for _ in range(150)]
    for client in clients[::50]:
        client.call("CLIENT", "SETNAME", "wanted")
    for asking in clients[:2]:
        lines = asking.call("CLIENT", "LIST", "NAME", "wanted").splitlines()
        assert [b" name=wanted " in line for line in lines] == [True] * 3
    assert clients[0].call("CLIENT", "LIST", "TYPE", "pubsub") == b""


def test_a_client_that_leaves_or_wants_no_reply_gets_none(node: Server) -> None:
    leaving, silent = raw_client(node), raw_client(node)
    leaving.send(request(LOOKS[0]))
    leaving.close()
    silent.send(request("CLIENT REPLY SKIP") + request(LOOKS[0]) + request("ECHO after"))
    assert silent.reply() == b"after"


def test_a_message_does_not_cut_into_a_long_reply(node: Server) -> None:
    client, publisher = raw_client(node), raw_client(node)
    client.call("HELLO", 3)
    client.call("SUBSCRIBE", "news")
    client.send(request(LOOKS[0]))
    for _ in range(2000):
        publisher.call("PUBLISH", "news", "text")
    assert sorted(len(client.reply()) for _ in range(2001)) == [3] * 2000 + [16384]
