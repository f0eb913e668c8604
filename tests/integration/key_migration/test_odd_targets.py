"""MIGRATE to a server that does not answer in RESP2 fails like any broken connection."""

import socket
from collections.abc import Callable
from typing import Any

import hiredis
import pytest


@pytest.mark.parametrize("reply", [b",1.5\r\n", b"%0\r\n", b"nonsense\r\n"])
def test_migrate_keeps_the_key(shared_node: Any, free_port: Callable[[], int], reply: bytes) -> None:
    client, port = shared_node.connect(), free_port()
    client.call("SET", "k", "v")
    with socket.create_server(("127.0.0.1", port)) as listener:
        listener.settimeout(60)
        client.send(hiredis.pack_command(("MIGRATE", "127.0.0.1", port, "k", 0, 60_000)))
        for _ in range(2):  # a connection that fails before its first reply is replaced once
            with listener.accept()[0] as target:
                target.recv(1000)
                target.sendall(reply)
    assert str(client.reply()) == "IOERR error or timeout reading to target instance"
    assert client.call("GET", "k") == b"v"
