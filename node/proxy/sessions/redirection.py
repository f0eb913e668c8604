"""CLIENT TRACKING REDIRECT on a proxy port, where the target may be a client of any node.

All of the client's invalidations meet at its own node (tracking.py). They go on by a link of their own, on
which _INVALIDATE has named the target. One request is under way at a time, and the next has all keys since.

Nothing is lost unnoticed. If the target has gone, the redirection is broken, as on one server. If the link
ends, the target's node tells the target to empty its cache. That node may be cut off and know of nothing, so
the client is disconnected too.
"""

from collections.abc import Callable

from node.client.client import Client
from node.dispatch.invalidation import REDIRECTED_BYTES_MAX, Invalidation
from node.proxy.forwarding.frames import elements
from node.proxy.peers.login import Login
from node.proxy.peers.pool import LinkManager, LinkPool, PoolCallbacks, PoolLink
from node.resp.encode import ONE, ZERO, array, bulk

FORGET_ALL = b">2\r\n$10\r\ninvalidate\r\n_\r\n"


class Redirection:
    """Carries one client's invalidations to its target. `disconnect` is called if it no longer can."""

    def __init__(
        self, client: Client, links: LinkManager, invalidation: Invalidation, disconnect: Callable[[], None]
    ) -> None:
        self._client = client
        self._invalidation = invalidation
        self._disconnect = disconnect
        login = Login(client.user, client.plain_password, protocol=3, no_evict=client.no_evict)
        self.pool = LinkPool(links, login, PoolCallbacks(lambda _link, _frame: None, self._lost))
        self._link: PoolLink | None = None
        self._keys: list[bytes] | None = []  # encoded; None: all
        self._key_bytes = 0
        self._is_busy = self._is_broken = False

    def begin(self, link: PoolLink) -> None:
        """Keeps only the link of `pool` that has found the target."""
        self._link = link
        for other in [each for each in self.pool.links.values() if each is not link]:
            other.retire()

    def send(self, push: bytes) -> None:
        """Passes on an invalidation. It may be called in the middle of a change."""
        if self._is_broken:
            self._report_broken()
            return
        self._key_bytes += len(push)
        if self._keys is None or push == FORGET_ALL or self._key_bytes > REDIRECTED_BYTES_MAX:
            self._keys = None
        else:
            self._keys += elements(elements(push)[1])
        self._flush()

    def _flush(self) -> None:
        if self._is_busy or self._keys == [] or self._link is None or self._link.closing:
            return
        request = array([bulk(self.pool.requests.name(b"_INVALIDATE")), bulk(b"KEYS"), *(self._keys or ())])
        self._keys, self._key_bytes, self._is_busy = [], 0, True
        self._link.ask(request, 1, self._answered)

    def _answered(self, replies: list[bytes] | None) -> None:
        self._is_busy = False
        if self.pool.is_closed:
            return
        if replies == [ONE]:
            self._flush()
            return
        self.close()
        if replies == [ZERO]:
            self._is_broken = True
            self._report_broken()
        else:
            self._disconnect()

    def _report_broken(self) -> None:
        if self._client.tracked is not None and self._client.tracked.redirect_id:
            self._invalidation.report_broken(self._client)

    def _lost(self, link: PoolLink) -> None:
        if link is self._link:
            self.close()
            self._disconnect()

    def close(self) -> None:
        self.pool.close()
