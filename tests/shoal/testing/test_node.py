"""`shoal.testing.Node`, and with it what all setups share: the clock, reset, faults of a process."""

import asyncio
import socket
import time
from collections.abc import Callable, Iterator

import pytest
import redis

from shoal.testing import Error, Node
from waiting import wait_until

DAY_S = 86_400


def connect(node: Node) -> redis.Redis:
    return redis.Redis.from_url(node.url, socket_timeout=60)


@pytest.fixture(scope="module")
def shared(free_port: Callable[[], int]) -> Iterator[Node]:
    with Node(port=free_port(), config={"requirepass": "p@ss word/", "maxclients": 99}) as node:
        yield node


@pytest.fixture
def node(shared: Node) -> Node:
    shared.reset()
    return shared


@pytest.fixture
def client(node: Node) -> Iterator[redis.Redis]:
    with connect(node) as client:
        yield client


def test_it_has_the_configuration_and_a_log(node: Node, client: redis.Redis) -> None:
    assert client.config_get("maxclients") == {"maxclients": "99"}
    assert client.info("server")["tcp_port"] == node.port
    assert "Ready to accept connections" in node.log


def test_the_clock_advances_for_expiry_time_and_stream_ids(node: Node, client: redis.Redis) -> None:
    before_s = time.time()
    client.set("hour", 1, ex=3600)
    client.set("week", 1, ex=7 * DAY_S)
    node.advance_clock(DAY_S - 0.999)
    node.advance_clock(DAY_S + 0.999)
    assert 4 * DAY_S < client.ttl("week") <= 5 * DAY_S
    wait_until(lambda: client.dbsize() == 1, "the key expires without being read")
    stream_s = int(client.xadd("stream", {"a": 1}).split(b"-")[0]) / 1000
    for now_s in (stream_s, client.time()[0], int(client.eval("return redis.call('TIME')[1]", 0))):
        assert before_s - 1 <= now_s - 2 * DAY_S <= time.time()


def test_timeouts_ignore_the_clock(node: Node, client: redis.Redis) -> None:
    with connect(node) as other:
        blocked = other.connection_pool.get_connection()
        blocked.send_command("BLPOP", "list", 3600)
        wait_until(lambda: client.info("clients")["blocked_clients"])
        node.advance_clock(DAY_S)
        client.rpush("list", "element")
        assert list(blocked.read_response()) == [b"list", b"element"]


def test_the_clock_has_limits(node: Node, client: redis.Redis) -> None:
    with pytest.raises(ValueError, match="cannot go back"):
        node.advance_clock(-1)
    with pytest.raises(Error, match="the clock can be ahead by 0 to"):
        node.advance_clock(1e10)
    node.advance_clock(0)
    assert client.time()[0] <= time.time()


def test_reset_empties_the_same_process(node: Node, client: redis.Redis) -> None:
    run_id = client.info("server")["run_id"]
    client.set("key", 1)
    digest = client.script_load("return 1")
    client.function_load("#!lua name=library\nredis.register_function('one', function() return 1 end)")
    node.advance_clock(DAY_S)
    node.reset()
    assert "cmdstat_set" not in client.info("commandstats")
    assert (client.dbsize(), client.script_exists(digest), client.function_list()) == (0, [False], [])
    assert client.time()[0] <= time.time()
    assert client.info("server")["run_id"] == run_id


@pytest.mark.parametrize(
    "damage", ["CONFIG SET maxclients 5", "ACL SETUSER other", "CONFIG SET requirepass x"]
)
def test_reset_replaces_a_process_that_the_test_has_changed(
    node: Node, client: redis.Redis, damage: str
) -> None:
    run_id, url = client.info("server")["run_id"], node.url
    client.execute_command(*damage.split())
    node.reset()
    with connect(node) as fresh:
        assert fresh.info("server")["run_id"] != run_id
    assert node.url == url


def test_a_restart_keeps_the_data_and_the_clock(node: Node, client: redis.Redis) -> None:
    node.advance_clock(DAY_S)
    client.set("key", 1, ex=3600)
    node.pause()
    node.restart()
    with connect(node) as fresh:
        assert 0 < fresh.ttl("key") <= 3600


def test_a_paused_node_answers_after_it_is_resumed(node: Node, client: redis.Redis) -> None:
    connection = client.connection_pool.get_connection()
    node.pause()
    node.advance_clock(DAY_S)
    connection.send_command("ECHO", "late")
    assert not connection.can_read(timeout=0.05)
    node.resume()
    assert connection.read_response() == b"late"
    assert client.time()[0] > time.time() + DAY_S / 2


def test_a_killed_node_refuses_connections_until_it_is_healed(node: Node) -> None:
    node.kill()
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((node.host, node.port))
    with pytest.raises(Error, match="is not running"):
        node.pause()
    node.heal()
    with connect(node) as client:
        assert client.ping()


async def test_it_works_inside_trio(node: Node) -> None:
    node.settle()


def test_it_works_inside_asyncio(free_port: Callable[[], int]) -> None:
    async def ping() -> bytes:
        with Node(port=free_port()) as node:
            reader, writer = await asyncio.open_connection(node.host, node.port)
            writer.write(b"PING\r\n")
            reply = await reader.readline()
            writer.close()
            await writer.wait_closed()
            return reply

    assert asyncio.run(ping()) == b"+PONG\r\n"


def test_a_failed_start_says_why(free_port: Callable[[], int]) -> None:
    node = Node(port=free_port(), config={"maxmemory": "plenty"})
    with pytest.raises(Error, match=r"exited at start-up: .*maxmemory"):
        node.start()
    with pytest.raises(Error, match="is not running"):
        node.kill()


def test_it_refuses_a_second_start_and_a_port_in_use(node: Node) -> None:
    with pytest.raises(Error, match="started already"):
        node.start()
    with pytest.raises(Error, match=f"in use: {node.port}"):
        Node(port=node.port).start()
