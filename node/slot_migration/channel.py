"""Wraps a client's connection as a migration channel, to be used like a link that we opened ourselves."""

from collections.abc import Callable

import trio

from node.base.integers import INT64_MAX
from node.client.client import Client
from node.resp.stream import ConnectionLost

AHEAD_BYTES = 1 << 20  # a sender waits while more than this is unsent


class Channel:
    """Receives all further requests of the client. `end_turn` flushes the queued output."""

    def __init__(self, client: Client, end_turn: Callable[[], None]) -> None:
        self._client: Client | None = client
        self._end_turn = end_turn
        self._peer = client.address.decode("latin-1")
        self._heard: list[list[bytes]] = []
        self._changed = trio.Event()
        client.intercept = self._take
        client.moves_slots = True
        client.limit_requests(INT64_MAX)

    def is_of(self, client: Client) -> bool:
        return self._client is client

    def _take(self, args: list[bytes]) -> bool:
        self._heard.append(args)
        self._wake()
        return True

    def _wake(self) -> None:
        self._changed.set()
        self._changed = trio.Event()

    def _open(self) -> Client:
        """Returns the channel's client. Raises ConnectionLost."""
        if self._client is None:
            raise ConnectionLost(self._peer, "closed the connection")
        return self._client

    async def hear(self) -> list[list[bytes]]:
        """Waits for requests and returns all that arrived since the last call. Raises ConnectionLost."""
        while not self._heard:
            self._open()
            await self._changed.wait()
        heard, self._heard = self._heard, []
        return heard

    async def send(self, data: bytes) -> None:
        """Sends data to the peer.

        Raises ConnectionLost if the connection was gone before. A target may close it as soon as it has read
        the snapshot's end, which is no failure.
        """
        transport = self._open()
        transport.send(data)
        self._end_turn()
        await trio.lowlevel.checkpoint()
        while self._client is not None and transport.output_bytes() > AHEAD_BYTES:
            changed = self._changed
            transport.when_sent(self._wake)
            await changed.wait()

    def lost(self) -> None:
        """Marks the connection as lost, and wakes whoever waits for it."""
        self._client = None
        self._wake()

    def cut(self) -> None:
        """Ends the connection at once."""
        if self._client is not None:
            self._client.close()

    async def aclose(self) -> None:
        """Closes the connection once the pending output is sent."""
        if self._client is not None:
            self._client.close_after_reply()
            self._end_turn()
