"""Finds the cluster's proxy port, where the nodes run requests across slots atomically."""

import math

import trio

from ctl.core.execute.connect.identity import IdentityError
from ctl.core.plan.proxy import PORT, TLS_PORT, has_transactions, proxy_addresses
from ctl.shell.execute.connections import Connection, NoAnswerError, Pool, Value, not_run
from ctl.shell.execute.topology import Topology
from ctl.snapshot import Address, ClusterSnapshot
from node.resp.client import LinkError, ReplyError

BACKOFF_FACTOR = 10
"""A firewall makes each attempt time out, so `is_due` waits this many times as long as a failure took."""
_KEYS_APART = "not executed; its node says: TRYAGAIN Multiple keys"


class NoProxyError(ReplyError):
    """The request was not sent, because no proxy port can run it."""

    def __init__(self, reason: str) -> None:
        super().__init__(
            f"CROSSSLOT a transaction across slots needs a proxy port, but {reason}. "
            "Keys with one hash tag, such as {user1}:name and {user1}:mail, share a slot."
        )


class SilentProxyError(NoAnswerError):
    """The request was not sent, because the proxy port does not answer."""


class KeysApartError(ReplyError):
    """The port has waited in vain for the end of a move that separates the keys. Nothing has run."""


def require_keys_together(reply: Value) -> None:
    if isinstance(reply, ReplyError) and _KEYS_APART in reply.text:
        raise KeysApartError(reply.text)


class ProxyPort:
    def __init__(self, topology: Topology, pool: Pool) -> None:
        self._topology = topology
        self._pool = pool
        self._due_at = -math.inf

    @property
    def is_unknown(self) -> bool:
        """Whether the shell cannot tell if there is a port, as for a user without INFO."""
        view = self._topology.view
        return not (view and view.info and self._topology.nodes)

    @property
    def is_offered(self) -> bool:
        """Whether the cluster is known to have a proxy port with transactions."""
        try:
            self._address()
        except NoProxyError:
            return False
        return True

    @property
    def is_due(self) -> bool:
        """Whether a request that can do without the port should try it."""
        return self.is_offered and trio.current_time() >= self._due_at

    async def connect(self) -> Connection:
        """Raises NoProxyError, SilentProxyError, or ReplyError if the port refuses a setting."""
        topology, started = self._topology, trio.current_time()
        try:
            return await self._pool.get_proxy(self._address(), topology.nodes)
        except LinkError, NoProxyError:  # the members or their directives may have changed
            topology.ask_last(topology.view.address if topology.view else topology.home)
            await topology.update()
        try:
            return await self._pool.get_proxy(self._address(), topology.nodes)
        except LinkError as error:
            self._due_at = started + BACKOFF_FACTOR * (trio.current_time() - started)
            if isinstance(error, IdentityError):
                raise NoProxyError(f"it cannot be reached ({error})") from error
            raise SilentProxyError(not_run(f"the proxy port {error}").text) from error

    def _address(self) -> Address:
        """That of the node which answered last. Raises NoProxyError."""
        view, is_secure = self._topology.view, self._topology.credentials.tls is not None
        if view is None or self.is_unknown:
            raise NoProxyError("finding it takes INFO and CLUSTER NODES: give its address to --addr")
        snapshot, scheme = ClusterSnapshot((view,), {}), "rediss" if is_secure else "redis"
        ports = [address.port for address, its in proxy_addresses(snapshot).items() if its == scheme]
        if not ports:
            raise NoProxyError(
                f"the cluster has none: start Shoal's nodes with {TLS_PORT if is_secure else PORT}"
            )
        if not has_transactions(snapshot):
            raise NoProxyError("its transactions are off until all nodes run Shoal")
        host = next(node.host for node, line in self._topology.nodes.items() if line is view.myself)
        return Address(host, ports[0])
