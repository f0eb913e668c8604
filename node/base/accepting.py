"""Accepting connections when accept can fail.

No error of accept is a reason to stop serving. Most leave the connection in the queue and the listener ready
(no memory, no descriptors, a security policy), so an immediate retry would spin. Every listener of the node
and of ctl therefore pauses for `ACCEPT_PAUSE_MS` after an error.
"""

from collections.abc import Awaitable, Callable, Iterable

import trio

ACCEPT_PAUSE_MS = 100


async def serve_listeners(
    handler: Callable[[trio.SocketStream], Awaitable[None]], listeners: Iterable[trio.SocketListener]
) -> None:
    """Runs `handler` for each connection, until cancelled. Trio's own loop spins on some errors of accept,
    and raises others.
    """
    await trio.serve_listeners(handler, [_PausingListener(listener) for listener in listeners])


class _PausingListener(trio.abc.Listener[trio.SocketStream]):
    def __init__(self, listener: trio.SocketListener) -> None:
        self._listener = listener

    async def accept(self) -> trio.SocketStream:
        while True:
            try:
                peer, _ = await self._listener.socket.accept()
                return trio.SocketStream(peer)
            except OSError:
                await trio.sleep(ACCEPT_PAUSE_MS / 1000)

    async def aclose(self) -> None:
        await self._listener.aclose()
