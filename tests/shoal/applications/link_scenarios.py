"""With the settings of docs/proxy.md, applications recover when their connections go silent.

test_installation.py runs this file like scenarios.py.
"""

import ctypes
import socket
import struct
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from threading import Thread
from urllib.parse import urlsplit

import pytest
from kill_scenarios import Application, BullMq, Celery, Rq, wait_until
from redis import TimeoutError as RedisTimeoutError
from scenarios import default_cluster, running

RECOVERY_S = 120  # twice what the manual says, for a busy machine
JOBS = 6  # so that every process of a worker gets one
SO_ATTACH_FILTER = 26
DROP_ALL = ctypes.create_string_buffer(struct.pack("HBBI", 0x06, 0, 0, 0))  # BPF: return 0


class Link:
    """A relay that stands for the machine behind an address."""

    def __init__(self, port: int, stack: ExitStack) -> None:
        self._port, self._stack = port, stack
        self._listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self._open: dict[socket.socket, socket.socket] = {}
        self.url = f"redis://127.0.0.1:{self._listener.getsockname()[1]}/1"
        Thread(target=self._accept, daemon=True).start()

    def lose(self) -> None:
        """Open connections get no packet any more, not even an ACK. New ones work, as on another machine."""
        lost, self._open = self._open, {}
        for client, node in lost.items():
            program = struct.pack("HP", 1, ctypes.addressof(DROP_ALL))
            client.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, program)
            with suppress(OSError):
                node.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client = self._stack.enter_context(self._listener.accept()[0])
                node = self._stack.enter_context(socket.create_connection(("127.0.0.1", self._port)))
                self._open[client] = node
                for ends in ((client, node), (node, client)):
                    Thread(target=self._pump, args=(client, *ends), daemon=True).start()

    def _pump(self, client: socket.socket, source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            while (data := source.recv(65536)) and client in self._open:
                target.sendall(data)
            if client in self._open:
                target.shutdown(socket.SHUT_WR)


@pytest.fixture(scope="module")
def proxy_url() -> Iterator[str]:
    with default_cluster() as cluster:
        yield cluster.proxy_url


class RqWorker(Rq):
    """A pool has no --worker-ttl, from which a worker derives its socket timeout."""

    def start_worker(self, url: str) -> None:
        url += "?retry_on_timeout=true"
        command = (sys.executable, "-m", "rq.cli", "worker", "--worker-ttl", "30", "--url", url)
        self.stack.enter_context(running(*command, url=url))


@pytest.mark.parametrize("kind", [Celery, RqWorker, BullMq])
def test_a_worker_takes_jobs_again(kind: type[Application], proxy_url: str, tmp_path: Path) -> None:
    with ExitStack() as stack:
        link = Link(urlsplit(proxy_url).port, stack)
        application = kind(f"{proxy_url}/1", stack, tmp_path)
        application.start_worker(link.url)
        application.submit(0)
        wait_until(lambda: application.is_done(0), "the first job is done")
        link.lose()
        lost_s = time.monotonic()
        for number in range(1, JOBS + 1):
            application.submit(number)
        wait_until(lambda: application.is_done(JOBS), "the last job is done")
        print(f"recovered in {(took_s := time.monotonic() - lost_s):.0f} s")
        assert took_s < RECOVERY_S


def test_djangos_cache_fails_once_and_reconnects(proxy_url: str) -> None:
    from django.core.cache.backends.redis import RedisCache

    with ExitStack() as stack:
        link = Link(urlsplit(proxy_url).port, stack)
        cache = RedisCache(link.url, {"OPTIONS": {"socket_timeout": 5, "socket_connect_timeout": 5}})
        cache.set("page", "text")
        link.lose()
        with pytest.raises(RedisTimeoutError):
            cache.get("page")
        assert cache.get("page") == "text"
