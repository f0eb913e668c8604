"""Long replies evict no keys."""

import socket
from collections.abc import Iterator

import pytest
from redis import Redis, ResponseError

from node.resp.encode import bulk
from shoal.testing import Node
from waiting import wait_until

pytestmark = pytest.mark.cache_mode

PAGE = bytes(range(256)) * 3000
LINE = PAGE[:1024]
LINES = b"*750\r\n" + bulk(LINE) * 750


@pytest.fixture(scope="module")
def node() -> Iterator[Node]:
    with Node(config={"maxmemory-policy": "allkeys-random"}) as node:
        yield node


@pytest.fixture
def client(node: Node) -> Iterator[Redis]:
    with Redis(port=node.port, socket_timeout=60) as client:
        client.config_set("maxmemory", 0)
        client.set("page", PAGE)
        client.set("line", LINE)
        client.delete("done", "lines")
        client.rpush("lines", *[LINE] * 750)
        client.eval("return", 0)
        client.config_set("maxmemory", "1gb")  # measures the code just loaded
        client.config_set("maxmemory", client.info()["used_memory"] + (600 << 10))
        yield client


@pytest.mark.parametrize(
    ("requests", "expected"),
    [
        (b"EVAL \"return redis.call('GET','page')\" 0\r\n", bulk(PAGE)),
        (
            b"MULTI\r\nEVAL \"return {redis.call('GET','page'),1}\" 0\r\nGET page\r\nEXEC\r\n",
            b"+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n*2\r\n%b:1\r\n%b" % (bulk(PAGE), bulk(PAGE)),
        ),
        (b"LRANGE lines 0 -1\r\n", LINES),
        (b"MGET" + b" line" * 750 + b"\r\n", LINES),
        (b"GET line\r\n" * 750, bulk(LINE) * 750),
    ],
    ids=["script", "script in a transaction", "list", "many keys", "pipeline"],
)
def test_unread_replies(node: Node, client: Redis, requests: bytes, expected: bytes) -> None:
    with socket.create_connection(("127.0.0.1", node.port), 60) as slow, slow.makefile("rb") as replies:
        slow.sendall(requests * 30 + b"SET done 1\r\n")
        wait_until(lambda: client.exists("done") or client.info()["evicted_keys"])
        assert client.info()["evicted_keys"] == 0
        assert client.info()["mem_not_counted_for_evict"] > 10 * len(PAGE)
        assert all(replies.read(len(expected)) == expected for _ in range(10))
    wait_until(lambda: not client.info()["mem_not_counted_for_evict"], "the replies are freed")


def test_unread_replies_of_a_value_that_is_then_replaced(node: Node, client: Redis) -> None:
    client.config_set("maxmemory", client.info()["used_memory"] + 2 * len(PAGE))
    with socket.create_connection(("127.0.0.1", node.port), 60) as slow:
        slow.sendall(b"GET page\r\nSETRANGE page 0 x\r\n" * 30 + b"SET done 1\r\n")
        wait_until(lambda: client.exists("done") or client.info()["evicted_keys"])
        assert client.info()["evicted_keys"] == 0
    wait_until(lambda: not client.info()["mem_not_counted_for_evict"], "the replies are freed")


def test_a_long_error_of_a_script_stays_an_error(client: Redis) -> None:
    with pytest.raises(ResponseError, match=r"^LONG x{20000}$"):
        client.eval("return {err='LONG '..string.rep('x',20000)}", 0)
