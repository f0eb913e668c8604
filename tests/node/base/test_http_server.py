"""The HTTP server, over real connections."""

from collections.abc import AsyncGenerator

import h11
import pytest
import trio

from node.base.http_server import BODY_MAX, Reply, Request, port_of, serve


async def answer(request: Request) -> Reply:
    if request.path == "/pieces":
        return Reply(200, "text/plain", pieces())
    text = f"{request.method} {request.path} {request.headers['host']} {request.body.decode()}"
    return Reply(200, "text/plain", text.encode(), {"X-More": "yes"})


async def pieces() -> AsyncGenerator[bytes]:
    yield b"one "
    yield b"two"


async def response_to(nursery: trio.Nursery, sent: bytes) -> bytes:
    """All that the server says until it closes the connection."""
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    nursery.start_soon(serve, listeners, answer)
    stream = await trio.open_tcp_stream("127.0.0.1", port_of(listeners))
    received = bytearray()
    async with stream:
        await stream.send_all(sent)
        with trio.fail_after(30):
            while part := await stream.receive_some():
                received += part
    nursery.cancel_scope.cancel()
    return bytes(received)


def bodies(received: bytes) -> list[tuple[int, bytes]]:
    """Status and body of each reply."""
    client = h11.Connection(h11.CLIENT)
    found = []
    for _ in range(received.count(b"HTTP/1.1 ")):
        client.send(h11.Request(method="GET", target="/", headers=[("Host", "a")]))
        client.send(h11.EndOfMessage())
        if received:
            client.receive_data(received)
            received = b""
        status, body = 0, bytearray()
        while not isinstance(event := client.next_event(), h11.EndOfMessage):
            if isinstance(event, h11.Response):
                status = event.status_code
            elif isinstance(event, h11.Data):
                body += event.data
        found.append((status, bytes(body)))
        if client.our_state is h11.DONE and client.their_state is h11.DONE:
            client.start_next_cycle()
    return found


async def test_one_connection_serves_several_requests(nursery: trio.Nursery) -> None:
    sent = (
        b"GET /a?b HTTP/1.1\r\nHost: x\r\n\r\n"
        b"POST /c HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\nhi"
        b"GET /pieces HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
    )
    assert bodies(await response_to(nursery, sent)) == [
        (200, b"GET /a x "),
        (200, b"POST /c x hi"),
        (200, b"one two"),
    ]


@pytest.mark.parametrize("path", [b"/a", b"/pieces"])
async def test_head_gets_no_body(nursery: trio.Nursery, path: bytes) -> None:
    then = b"GET /b HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
    received = await response_to(nursery, b"HEAD %b HTTP/1.1\r\nHost: x\r\n\r\n" % path + then)
    head, _, rest = received.partition(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 200")
    assert bodies(rest) == [(200, b"GET /b x ")]


async def test_a_malformed_request_is_rejected_and_the_connection_closed(nursery: trio.Nursery) -> None:
    assert (await response_to(nursery, b"*1\r\n\r\n")).startswith(b"HTTP/1.1 400 ")


@pytest.mark.parametrize("method", [b"POST", b"HEAD"])
async def test_a_large_body_is_refused(nursery: trio.Nursery, method: bytes) -> None:
    size = BODY_MAX + 1
    sent = method + b" / HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n" % size + b"x" * size
    assert (await response_to(nursery, sent)).startswith(b"HTTP/1.1 413 ")


async def test_a_client_disconnect_closes_only_its_connection(nursery: trio.Nursery) -> None:
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    nursery.start_soon(serve, listeners, answer)
    async with await trio.open_tcp_stream("127.0.0.1", port_of(listeners)) as leaving:
        await leaving.send_all(b"GET / HT")
    async with await trio.open_tcp_stream("127.0.0.1", port_of(listeners)) as staying:
        await staying.send_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
        with trio.fail_after(30):
            assert (await staying.receive_some()).startswith(b"HTTP/1.1 200 ")
    nursery.cancel_scope.cancel()
