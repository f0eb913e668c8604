"""Input that OpenSSL has buffered is served, although the socket no longer reports it."""

import socket
import ssl
from contextlib import suppress

import pytest

from node.resp.encode import command
from waiting import standing_still
from wire import REPLY_DEADLINE_S


@pytest.fixture(scope="module")
def exchange(module_starter, tls_arguments, free_port, certificates):
    """Sends requests together with the end of the handshake; returns all replies until the server closes."""
    port = free_port()
    node = module_starter.start(*tls_arguments, "--tls-port", str(port), "--tls-auth-clients", "no")
    node.wait_for_log("Ready to accept connections")
    context = ssl.create_default_context(cafile=certificates / "ca.crt")

    def run(requests: bytes, ending: str) -> bytes:
        incoming, outgoing, replies = ssl.MemoryBIO(), ssl.MemoryBIO(), b""
        session = context.wrap_bio(incoming, outgoing, server_hostname="node.example")
        with socket.create_connection(("127.0.0.1", port), REPLY_DEADLINE_S) as plain:
            plain.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 200_000)
            while not session.version():
                try:
                    session.do_handshake()
                except ssl.SSLWantReadError:
                    plain.sendall(outgoing.read())
                    assert incoming.write(plain.recv(65536))
            session.write(requests + command([b"QUIT"]) * (ending == "QUIT"))
            if ending == "close_notify":
                with suppress(ssl.SSLWantReadError):
                    session.unwrap()
            with standing_still(node.process.pid):
                plain.sendall(outgoing.read())
                if ending == "FIN":
                    plain.shutdown(socket.SHUT_WR)
            while data := plain.recv(65536):
                incoming.write(data)
        with suppress(ssl.SSLZeroReturnError):
            while data := session.read():
                replies += data
        return replies

    return run


@pytest.mark.parametrize("first", [[b"PING"], [b"BLPOP", b"list", b"0.001"], [b"CLIENT", b"PAUSE", b"1"]])
def test_a_first_request_of_any_size_is_answered(exchange, first):
    for size in range(2_000, 140_000, 8_000):
        requests = command(first) + command([b"SET", b"k", b"v" * size]) + command([b"STRLEN", b"k"])
        assert exchange(requests, "QUIT").endswith(b"+OK\r\n:%d\r\n+OK\r\n" % size)


@pytest.mark.parametrize("ending", ["FIN", "close_notify"])
@pytest.mark.parametrize("size", [1, 70_000])
def test_a_request_that_arrives_with_the_end_of_the_stream_runs(exchange, ending, size):
    exchange(command([b"SET", ending.encode(), b"v" * size]), ending)
    assert exchange(command([b"STRLEN", ending.encode()]), "QUIT") == b":%d\r\n+OK\r\n" % size
