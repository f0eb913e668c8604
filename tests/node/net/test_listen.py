"""The unix socket: whose file may be replaced. What a connection is like when it has been accepted."""

import os
import socket
from pathlib import Path

import pytest

from node.net.listen import (
    Listener,
    ListenerDeps,
    ListenError,
    set_tcp_options,
    tcp_listeners,
    unix_listener,
)


def test_the_socket_of_a_process_that_died_is_replaced(tmp_path: Path) -> None:
    path = str(tmp_path / "s")
    unix_listener(path, 0, "", 1).close()
    with unix_listener(path, 0o700, "", 1), socket.socket(socket.AF_UNIX) as client:
        client.connect(path)


@pytest.mark.parametrize("waiting", [0, 3])
def test_the_socket_of_one_that_listens_is_left_alone(tmp_path: Path, waiting: int) -> None:
    """However busy it is: with three waiting its backlog is full."""
    path = str(tmp_path / "s")
    with unix_listener(path, 0, "", 1) as first:
        clients = [socket.socket(socket.AF_UNIX) for _ in range(waiting)]
        for client in clients:
            client.setblocking(False)
            client.connect_ex(path)
        with pytest.raises(ListenError, match="another process listens there"):
            unix_listener(path, 0, "", 1)
        assert first.accept()[0].close() is None
        for client in clients:
            client.close()


def test_a_file_that_is_no_socket_is_left_alone(tmp_path: Path) -> None:
    path = tmp_path / "precious"
    path.write_text("data")
    with pytest.raises(ListenError, match="exists and is not a socket"):
        unix_listener(str(path), 0, "", 1)
    assert path.read_text() == "data"


def _accept_one(listener: socket.socket) -> tuple[socket.socket, str, str]:
    accepted: list[tuple[int, bytes, bytes]] = []
    source = Listener(
        listener, lambda *reported: accepted.append(reported), lambda: 5, ListenerDeps(*[pytest.fail] * 3)
    )
    source.readable()
    source.readable()  # nobody is left
    source.close()
    [(descriptor, peer, local)] = accepted
    return socket.socket(fileno=descriptor), peer.decode(), local.decode()


@pytest.mark.parametrize(("address", "shown"), [("127.0.0.1", "127.0.0.1:%d"), ("::1", "[::1]:%d")])
def test_a_tcp_connection_has_its_addresses_and_does_not_block(address: str, shown: str) -> None:
    [listener] = tcp_listeners((address,), 0, 5)
    port = listener.getsockname()[1]
    with socket.create_connection((address, port)) as theirs:
        client, peer, local = _accept_one(listener)
        with client:
            assert (peer, local) == (shown % theirs.getsockname()[1], shown % port)
            assert client.getpeername() == theirs.getsockname()
            assert not os.get_blocking(client.fileno())
            assert not client.get_inheritable()
            with pytest.raises(BlockingIOError):
                client.recv(1)


@pytest.mark.parametrize(("period_s", "idle_s"), [(300, 300), (100_000, 32767), (0, None)])
def test_a_connection_has_the_options_that_its_listener_got_last(period_s: int, idle_s: int | None) -> None:
    [listener] = tcp_listeners(("127.0.0.1",), 0, 5)
    set_tcp_options(listener, 60)
    set_tcp_options(listener, period_s)
    with socket.create_connection(listener.getsockname()):
        client, _, _ = _accept_one(listener)
        with client:
            assert client.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
            assert bool(client.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)) == (idle_s is not None)
            if idle_s is not None:
                assert client.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) == idle_s
                assert client.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL) == idle_s // 3


def test_a_unix_connection_is_shown_by_the_path(tmp_path: Path) -> None:
    path = str(tmp_path / "s")
    listener = unix_listener(path, 0, "", 5)
    with socket.socket(socket.AF_UNIX) as theirs:
        theirs.connect(path)
        client, peer, local = _accept_one(listener)
        with client:
            assert peer == local == f"{path}:0"
