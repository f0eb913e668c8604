"""Helpers for tests that play the server which a node connects to."""

from node.resp.stream import BufferedStream


async def read_exactly(stream: BufferedStream, count: int) -> bytes:
    """Reads `count` bytes. Raises ConnectionLost if the stream ends first."""
    data = bytearray()
    while len(data) < count:
        data += await stream.read_some(count - len(data))
    return bytes(data)
