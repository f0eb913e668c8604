"""Searches of vector sets that go on in threads, wherever clients ask for them."""

import os
import random
import struct
from typing import Any

import pytest

from waiting import wait_until

COUNT = 12_000
ASKED = ("VSIM", "v", "ELE", "7", "TRUTH", "COUNT", 5)


@pytest.fixture(scope="module")
def filled(shared_node: Any) -> Any:
    rng = random.Random(1)
    client = shared_node.connect_when_up()
    client.call("MULTI")  # so that the writes share one sync
    for number in range(COUNT):
        vector = struct.pack("8f", *(rng.gauss(0, 1) for _ in range(8)))
        client.call("VADD", "v", "FP32", vector, number, "M", 4, "EF", 4)
    assert client.call("EXEC") == [1] * COUNT
    client.close()
    return shared_node


def test_a_directive_keeps_searches_in_the_main_thread(filled: Any) -> None:
    """The first test, since threads stay once they are started."""

    def threads() -> set[str]:
        return set(os.listdir(f"/proc/{filled.process.pid}/task"))

    client = filled.connect()
    before = threads()
    client.call("CONFIG", "SET", "vset-force-single-threaded-execution", "yes")
    expected = client.call(*ASKED)
    assert threads() <= before  # an idle thread of trio's may end
    client.call("CONFIG", "SET", "vset-force-single-threaded-execution", "no")
    assert client.call(*ASKED) == expected
    assert len(threads() - before) == 1
    client.close()


def test_the_reply_is_the_same_for_everybody(filled: Any) -> None:
    """Nobody waits inside of a unit, nor with NOTHREAD. What comes behind a search is answered after it."""
    client = filled.connect()
    expected = client.call(*ASKED)
    assert len(expected) == 5
    assert expected[0] == b"7"
    assert client.call(*ASKED, "NOTHREAD") == expected
    assert client.call("EVAL", "return redis.call(unpack(ARGV))", 1, "v", *ASKED) == expected
    client.call("MULTI")
    client.call(*ASKED)
    assert client.call("EXEC") == [expected]
    for args in (ASKED, ("PING",), ASKED):
        client.send(b"*%d\r\n" % len(args))
        client.send(b"".join(b"$%d\r\n%b\r\n" % (len(arg), arg) for arg in (str(w).encode() for w in args)))
    assert [client.reply() for _ in range(3)] == [expected, b"PONG", expected]
    client.close()


def test_a_client_that_has_gone_is_not_missed(filled: Any) -> None:
    """The set goes too; nothing of either is left."""
    client, other = filled.connect(), filled.connect()
    other.call("COPY", "v", "copied")
    args = ["VSIM", "copied", "ELE", "7", "TRUTH", "COUNT", "5"]
    other.send(b"*7\r\n" + b"".join(b"$%d\r\n%b\r\n" % (len(arg), arg.encode()) for arg in args))
    other.close()
    assert client.call("DEL", "copied") == 1
    wait_until(lambda: b"blocked_clients:0" in client.call("INFO", "clients"), "nobody waits")
    assert len(client.call(*ASKED)) == 5
    client.close()
