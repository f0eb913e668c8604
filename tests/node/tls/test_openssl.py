"""TLS clients are served, whether OpenSSL is called directly or through the ssl module."""

import os
import socket
import ssl
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from node.client.client import Client
from node.resp.encode import command
from node.tls.openssl import SslHandle
from node.tls.socket import TlsSocket


class TlsClient(NamedTuple):
    tls: ssl.SSLSocket
    connection: Client
    turn: Callable[[], int]

    def send(self, data: bytes) -> None:
        while data:
            try:
                data = data[self.tls.send(data) :]
            except ssl.SSLWantWriteError:
                self.turn()

    def expect(self, reply: bytes) -> None:
        """Reads it piece by piece."""
        got = b""
        while len(got) < len(reply):
            self.turn()
            try:
                got += self.tls.recv(10_000)
            except ssl.SSLWantReadError:
                continue
        assert got == reply


class _Hidden:
    """A TLS socket that does not give its OpenSSL handle away."""

    def __init__(self, secured: TlsSocket) -> None:
        self._secured = secured

    def __getattr__(self, name: str) -> Any:
        if name == "ssl":
            raise AttributeError(name)
        return getattr(self._secured, name)


@pytest.fixture(params=["direct", "through the ssl module"])
def client(new_peer: Any, certificates: Path, request: pytest.FixtureRequest) -> Iterator[TlsClient]:
    node = new_peer().node
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificates / "node.crt", certificates / "node.key")
    theirs, ours = socket.socketpair()
    for each in (theirs, ours):
        each.setblocking(False)
        each.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 8192)
    secured = TlsSocket.over(ours, context, server_side=True)
    trusting = ssl.create_default_context(cafile=str(certificates / "ca.crt"))
    with trusting.wrap_socket(theirs, do_handshake_on_connect=False, server_hostname="node.example") as tls:
        while True:
            try:
                tls.do_handshake()
                break
            except ssl.SSLWantReadError:
                secured.handshake()
        secured.handshake()
        assert SslHandle(secured.ssl).is_direct, "this version of Python keeps OpenSSL elsewhere"
        served = secured if request.param == "direct" else _Hidden(secured)
        connection = node.admission.connect(secured.fileno(), served, b"127.0.0.1:3", b"127.0.0.1:2")
        yield TlsClient(tls, connection, node.loop.run_turns)
        connection.close()


def test_replies_that_the_socket_takes_bit_by_bit(client: TlsClient) -> None:
    value = os.urandom(500_000)
    client.send(command([b"SET", b"k", value]))
    client.expect(b"+OK\r\n")
    client.send(command([b"GET", b"k"]) + command([b"ECHO", b"a"]) + command([b"STRLEN", b"k"]))
    client.expect(b"$500000\r\n" + value + b"\r\n$1\r\na\r\n:500000\r\n")
    client.send(command([b"STRLEN", b"k"]))
    client.expect(b":500000\r\n")


def test_requests_in_pieces(client: TlsClient) -> None:
    text = b"".join(command([b"INCR", b"n"]) for _ in range(200))
    for at in range(0, len(text), 7):
        client.send(text[at : at + 7])
        client.turn()
    client.expect(b"".join(b":%d\r\n" % number for number in range(1, 201)))


def test_what_is_no_record_ends_the_connection(client: TlsClient) -> None:
    os.write(client.tls.fileno(), b"*1\r\n$4\r\nPING\r\n")
    client.turn()
    assert client.connection.fd < 0


def test_a_good_bye_ends_the_connection(client: TlsClient) -> None:
    with pytest.raises(ssl.SSLWantReadError):
        client.tls.unwrap()
    client.turn()
    assert client.connection.fd < 0


def test_close_notify_right_after_a_request_ends_the_connection(client: TlsClient) -> None:
    client.send(command([b"PING"]))
    with pytest.raises(ssl.SSLWantReadError):
        client.tls.unwrap()
    client.turn()
    client.turn()
    assert client.connection.fd < 0
