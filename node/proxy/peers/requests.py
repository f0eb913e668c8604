"""The requests that a node composes for its links, as opposed to those that it forwards.

A link is an ordinary client of the other node, so rename-command applies to it. All nodes are assumed to have
this node's names.
"""

import secrets
from itertools import count

from node.base.errors import CommandError
from node.config.config import Config
from node.config.table import CLUSTER_NODE_TIMEOUT, CLUSTER_PROXY_TIMEOUT
from node.proxy.commit.entries import transaction_name
from node.proxy.forwarding.routing import EncodedRequests
from node.registry.registry import CommandTable
from node.resp.encode import command

DISABLED = b" (disabled by rename-command)"


class InternalRequests(EncodedRequests):
    def __init__(self, table: CommandTable, config: Config) -> None:
        self._table = table
        self._numbers = count(secrets.randbits(48))
        self.greeting = self.encode(b"HELLO")  # every user may send it, and it changes nothing
        self.asking = self.encode(b"ASKING")
        self.untracked = self.encode(b"CLIENT", b"CACHING", b"NO")
        self.multi = self.encode(b"MULTI")
        self.exec = self.encode(b"EXEC")
        self.multi_beside_watch = self.encode(b"_MULTI")
        self.discard = self.encode(b"DISCARD")
        self.reserve = self.name(b"_RESERVE")
        self.part = table.current_name(b"_PART")
        self.unfence = self.encode(b"_RESERVE", b"UNFENCE", b"0")
        self.coverage = self.encode(b"_COVERAGE")
        self.release = self.encode(b"_RESERVE", b"SLOTS", b"0")
        self.can_reserve = all(
            map(table.current_name, (b"MULTI", b"EXEC", b"DISCARD", b"_MULTI", b"_RESERVE"))
        )
        self._follow_timeout(config[CLUSTER_PROXY_TIMEOUT])
        config.on_change(CLUSTER_PROXY_TIMEOUT, self._follow_timeout)
        self._follow_node_timeout(config[CLUSTER_NODE_TIMEOUT])
        config.on_change(CLUSTER_NODE_TIMEOUT, self._follow_node_timeout)

    def _follow_node_timeout(self, timeout_ms: int) -> None:
        self.grace_ms = timeout_ms

    def _follow_timeout(self, timeout_ms: int) -> None:
        self.timeout_ms = timeout_ms
        lease = b"%d" % self.usual_patience_ms()
        self.fence, self.drain, self.seal, self.arrivals = (
            self.encode(b"_RESERVE", step, lease) for step in (b"FENCE", b"DRAIN", b"SEAL", b"ARRIVALS")
        )

    def prepare(self, lease_ms: int, client_id: int, shards: bytes) -> bytes:
        """The request that prepares each part of a new transaction."""
        name = transaction_name(client_id, next(self._numbers))
        return command([self.reserve, b"PREPARE", b"%d" % lease_ms, name, shards])

    def name(self, declared_name: bytes) -> bytes:
        """Returns a command's name after rename-command.

        A disabled command gets a name that makes the other node's "unknown command" error say why.
        """
        return self._table.current_name(declared_name) or declared_name + DISABLED

    def encode(self, declared_name: bytes, *args: bytes) -> bytes:
        return command([self.name(declared_name), *args])

    def require(self, declared_name: bytes) -> None:
        """Raises CommandError if the command is disabled."""
        if self._table.current_name(declared_name) is None:
            raise CommandError(b"ERR Links to other nodes need " + declared_name + DISABLED)
