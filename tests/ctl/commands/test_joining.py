"""A node that joins: the others have to hear it."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import pytest

from waiting import wait_until


class Bus:
    """Stands before the bus port of a node. It lets `handshakes` answers through, then none: links are made
    and closed again and again, as with a node whose messages the others refuse.
    """

    def __init__(self, port: int, bus_port: int, handshakes: int) -> None:
        self._to, self._left = bus_port, handshakes
        self._listening = socket.create_server(("127.0.0.1", port))
        self._thread = threading.Thread(target=self._serve)
        self._thread.start()

    def _serve(self) -> None:
        with suppress(OSError):  # closed
            while True:
                link, _ = self._listening.accept()
                with link, suppress(OSError):
                    if self._left:
                        self._pass_one(link)

    def _pass_one(self, link: socket.socket) -> None:
        """One message and its answer."""
        link.settimeout(5)
        with socket.create_connection(("127.0.0.1", self._to), timeout=5) as node:
            node.sendall(link.recv(65536))
            if answer := node.recv(65536):
                link.sendall(answer)
                self._left -= 1

    def close(self) -> None:
        self._listening.shutdown(socket.SHUT_RDWR)
        self._listening.close()
        self._thread.join()


@pytest.fixture
def unheard(start_redis: Callable[..., Any], free_port: Callable[[], int]) -> Iterator[Any]:
    """A node that three others get to know and then hear no more."""
    port = free_port()
    server = start_redis("--cluster-enabled", "yes", "--cluster-announce-bus-port", str(port))
    bus = Bus(port, server.port + 10_000, 3)
    yield server
    bus.close()


def test_members_must_hear_a_joining_node_on_the_bus(
    ctl: Any, free_run: Callable[[int], int], unheard: Any
) -> None:
    """It calls itself connected, and the others list it, but their pings get no reply."""
    ctl("create", "--nodes", "3", "--replicas", "0", "--base-port", str(free_run(3)))
    said = ctl("add-node", unheard.address, "--yes", "--timeout", "4", status=1)
    assert f"has not heard from {unheard.address} on the bus" in said
    assert "`ctl cluster rollback` undoes what was done" in said
    assert "an add-node was interrupted" in ctl("check", status=1)
    ctl("rollback", "--yes")
    wait_until(lambda: len(ctl.json("status")["nodes"]) == 3, "it is forgotten")
