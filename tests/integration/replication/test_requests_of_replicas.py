"""No reply enters a replication stream: a replica whose request has one loses its link."""

from typing import Any

import hiredis
import pytest

from waiting import wait_until

REQUESTS = [
    b"NOSUCH\r\n",
    b"GET\r\n",
    b"*1\r\n:1\r\n",
    b"REPLCONF ACK\r\n",
    b"ECHO reply\r\n",
    b"BLPOP k 0.001\r\n",
    b"WAIT 9 1\r\n",
    b"SUBSCRIBE c\r\n",
]


def attach(node: Any, *setup: tuple[str, ...]) -> Any:
    """A connection that has read its snapshot."""
    replica = node.connect()
    for request in setup:
        assert not isinstance(replica.call(*request), hiredis.ReplyError)
    replica.send(b"PSYNC ? -1\r\n")
    stream = replica.socket.makefile("rb")
    while not (line := stream.readline()).startswith(b"$"):
        assert line
    stream.read(int(line[1:]))
    return replica, stream


def unexpected_until_closed(stream: Any) -> bytes:
    with stream:
        rest: bytes = stream.read()
    for own in (("PING",), ("REPLCONF", "GETACK", "*")):
        rest = rest.replace(hiredis.pack_command(own), b"")
    return rest


@pytest.mark.parametrize("threads", ["1", "2"])
def test_the_link_closes_instead(ready_node: Any, threads: str) -> None:
    node = ready_node("--worker-threads", threads)
    call = node.connect().call
    call("ACL", "SETUSER", "r", "on", ">p", "+@all")
    replica, stream = attach(node, ("AUTH", "r", "p"))
    replica.send(b"REPLCONF ACK 0\r\n")
    wait_until(lambda: b"cmd=replconf" in call("CLIENT", "LIST", "TYPE", "replica"))
    call("ACL", "SETUSER", "r", "-replconf")
    replica.send(b"REPLCONF ACK 0\r\n")
    assert unexpected_until_closed(stream) == b""
    assert 'Closing a replica, since its request got "NOPERM' in node.logged()

    for request in REQUESTS:
        replica, stream = attach(node)
        replica.send(request)
        assert unexpected_until_closed(stream) == b"", request


def test_a_replica_gets_no_pushes(ready_node: Any) -> None:
    node = ready_node()
    call = node.connect().call
    replica, stream = attach(node, ("MONITOR",))
    assert call("ECHO", "pushed") == b"pushed"
    replica.send(b"PING\r\n")
    assert unexpected_until_closed(stream) == b""
