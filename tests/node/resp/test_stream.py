"""The buffered stream over TLS."""

import ssl
from pathlib import Path

import pytest
import trio
import trio.testing

from node.resp.stream import BufferedStream, ConnectionLost


async def test_a_read_returns_all_tls_records_that_have_arrived(certificates: Path) -> None:
    """A reader of a replication stream takes a short read to mean that it has caught up, and pauses."""
    serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    serving.load_cert_chain(certificates / "node.crt", certificates / "node.key")
    trusting = ssl.create_default_context(cafile=certificates / "ca.crt")
    near, far = trio.testing.memory_stream_pair()
    client = trio.SSLStream(near, trusting, server_hostname="127.0.0.1")
    async with trio.SSLStream(far, serving, server_side=True) as server:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(client.do_handshake)
            nursery.start_soon(server.do_handshake)
        for _ in range(100):
            await server.send_all(b"ab")
    stream = BufferedStream(client, "peer")
    assert await stream.read_some(5) == b"ababa"
    assert await stream.read_some() == b"b" + b"ab" * 97
    with pytest.raises(ConnectionLost, match="closed the connection"):
        await stream.read_some()
