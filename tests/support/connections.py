"""Clients for the servers of `shoal.testing`, and small helpers that many tests need."""

import socket
from typing import Any

import hiredis
import redis
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode, RedisCluster
from redis.retry import Retry

from shoal.testing import Cluster, Server
from waiting import TIMEOUT_S, wait_until


class RawClient:
    """One connection. `send` takes bytes as they are, `reply` gives the next reply as a value."""

    def __init__(self, address: tuple[str, int] | str) -> None:
        family = socket.AF_UNIX if isinstance(address, str) else socket.AF_INET
        self.socket = socket.socket(family, socket.SOCK_STREAM)
        self.socket.settimeout(TIMEOUT_S)
        try:
            self.socket.connect(address)
        except OSError:
            self.socket.close()
            raise
        self._reader = hiredis.Reader()

    def __del__(self) -> None:
        self.close()

    def send(self, data: bytes) -> None:
        self.socket.sendall(data)

    def reply(self) -> Any:
        """Errors come as hiredis.ReplyError values. Raises EOFError when the server has closed."""
        while (value := self._reader.gets()) is False:
            try:
                data = self.socket.recv(1 << 20)
            except ConnectionResetError:
                data = b""
            if not data:
                raise EOFError
            self._reader.feed(data)
        return value

    def call(self, *args: bytes | str | int) -> Any:
        self.send(hiredis.pack_command(tuple(args)))
        return self.reply()

    def lines(self, data: bytes) -> list[Any]:
        """Sends, and gives the replies up to the end of the connection."""
        self.send(data)
        replies = []
        while True:
            try:
                value = self.reply()
            except EOFError:
                return replies
            replies.append(str(value) if isinstance(value, hiredis.ReplyError) else value)

    def is_closed(self) -> bool:
        """Waits for the server to close; what it still sends is dropped."""
        try:
            while self.socket.recv(1 << 20):
                pass
        except ConnectionResetError:
            return True
        return True

    def close(self) -> None:
        self.socket.close()


def raw_client(server: Server) -> RawClient:
    """The connection closes with the last reference to the client."""
    return RawClient((server.host, server.port))


def fill_reserve(port: int) -> list[RawClient]:
    """Takes every place that a node at `maxclients` keeps for other nodes and ctl."""
    clients: list[RawClient] = []
    while True:
        client = RawClient(("127.0.0.1", port))
        client.send(b"\r\nPING\r\n")
        if client.reply() != b"PONG":
            return clients
        clients.append(client)


def redis_client(server: Server, **options: Any) -> redis.Redis:
    """redis-py without retries. By default it decodes replies."""
    defaults = {"decode_responses": True, "socket_timeout": TIMEOUT_S, "retry": Retry(NoBackoff(), 0)}
    return redis.Redis(server.host, server.port, **defaults | options)


def cluster_client(cluster: Cluster, **options: Any) -> RedisCluster:
    """redis-py's cluster client, which may start from any node. By default it decodes replies."""
    nodes = [ClusterNode(node.host, node.port) for node in cluster.nodes]
    return RedisCluster(startup_nodes=nodes, **{"decode_responses": True} | options)


def shut_down(client: redis.Redis, **options: bool) -> None:
    """Sends SHUTDOWN once. By default redis-py repeats it for seconds, since the connection closes."""
    client.set_retry(Retry(NoBackoff(), 0))
    client.shutdown(**options)


def owned_slots(server: Server) -> list[int]:
    """The slots that the server itself claims."""
    ranges = (each for each in server.call("CLUSTER", "SLOTS") if each[2][1] == server.port)
    return [slot for first, last, *_ in ranges for slot in range(first, last + 1)]


def wait_for_log(server: Server, text: str) -> None:
    wait_until(lambda: text in server.log, f"{server} logs {text!r}")


def kill_together(*nodes: Server) -> None:
    """None of them sees another go, and starts an election."""
    for fault in (Server.pause, Server.kill):
        for node in nodes:
            fault(node)
