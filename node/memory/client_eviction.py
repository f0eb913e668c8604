"""maxmemory-clients: when clients together use too much memory, those that use most are disconnected.

A client's memory is its unread replies, its pending requests and its transaction queue. While a limit is set,
all clients are summed ten times a second (Redis does so on each command). In between, a single client is
bounded by `client-output-buffer-limit` and `client-query-buffer-limit`. Replicas and the primary are not
counted, since they have limits of their own. Clients with NO-EVICT are not disconnected.

Source: https://redis.io/docs/reference/clients/, "Client Eviction".
"""

from __future__ import annotations

from node.client.client import Client
from node.config.table import MAXMEMORY, MAXMEMORY_CLIENTS
from node.context import NodeContext
from node.net.streams import note_over_limit


class ClientEviction:
    """Enforces maxmemory-clients; `tick` is called every 100 ms."""

    def __init__(self, context: NodeContext) -> None:
        self._config = context.config
        self._log = context.log
        self._stats = context.stats
        self._clients = context.clients

    def _limit_bytes(self) -> int:
        """Returns maxmemory-clients in bytes; 0 means no limit.

        A percentage refers to maxmemory, and gives no limit if that is not set.
        """
        limit = self._config[MAXMEMORY_CLIENTS]
        return limit if limit >= 0 else self._config[MAXMEMORY] * -limit // 100

    def tick(self) -> None:
        limit_bytes = self._limit_bytes()
        if not limit_bytes:
            return
        sizes = [(kept_bytes(client), client) for client in self._clients if _counts(client)]
        total_bytes = sum(size for size, _ in sizes)
        if total_bytes <= limit_bytes:
            return
        for size, client in sorted(sizes, key=lambda each: each[0], reverse=True):
            if total_bytes <= limit_bytes or not size:
                break
            if client.no_evict:
                continue
            total_bytes -= size
            self._stats.evicted_clients += 1
            self._log.notice(f"Evicting client id={client.id}, which uses {size} bytes")
            note_over_limit(client)
            client.close()


def _counts(client: Client) -> bool:
    return not (client.is_replica or client.from_primary or client.moves_slots or client.closing)


def kept_bytes(client: Client) -> int:
    """The bytes buffered for a client."""
    return client.output_bytes() + client.pending_bytes() + client.queued_bytes
