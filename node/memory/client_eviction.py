"""maxmemory-clients: when clients together use too much memory, those that use most are disconnected.

A client's memory is its unread replies, its pending requests, its transaction queue and its fieldsets. While
a limit is set, all clients are summed ten times a second (Redis does so on each command). In between, a
single client is bounded by `client-output-buffer-limit` and `client-query-buffer-limit`. Replicas and the
primary are not counted, since they have limits of their own. Clients with NO-EVICT are not disconnected.

Unread replies refer to long strings instead of copying them, and keep them when their keys change. That
memory grows without any request of the reader, so such clients are also disconnected before it runs out.

Source: https://redis.io/docs/reference/clients/, "Client Eviction".
"""

from __future__ import annotations

from node.base.free_memory import can_allocate
from node.client.client import Client
from node.client.fieldset_sizes import fieldset_bytes
from node.config.table import MAXMEMORY, MAXMEMORY_CLIENTS
from node.context import NodeContext
from node.engine.core.blob import held_bytes
from node.net.streams import note_over_limit

_OLD_BYTES_MIN = 1 << 20  # of strings that only queues hold; less is ignored
_GROWTH_BYTES_MAX = 64 << 20  # of them, until the next tick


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
        self._release_old_values()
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
            self._evict(client, size)

    def _release_old_values(self) -> None:
        if held_bytes(_OLD_BYTES_MIN, _OLD_BYTES_MIN) < _OLD_BYTES_MIN or can_allocate(_GROWTH_BYTES_MAX):
            return
        readers = [client for client in self._clients if _counts(client) and not client.no_evict]
        readers.sort(key=Client.shared_output_bytes)
        shared_bytes = sum(map(Client.shared_output_bytes, readers))
        while readers and (old_bytes := held_bytes(shared_bytes, shared_bytes)) >= _OLD_BYTES_MIN:
            if can_allocate(min(shared_bytes - old_bytes + _OLD_BYTES_MIN, _GROWTH_BYTES_MAX)):
                break
            client = readers.pop()
            shared_bytes -= client.shared_output_bytes()
            self._evict(client, kept_bytes(client))

    def _evict(self, client: Client, size_bytes: int) -> None:
        self._stats.evicted_clients += 1
        self._log.notice(f"Evicting client id={client.id}, which uses {size_bytes} bytes")
        note_over_limit(client)
        client.close()


def _counts(client: Client) -> bool:
    return not (client.is_replica or client.from_primary or client.moves_slots or client.closing)


def kept_bytes(client: Client) -> int:
    """The bytes buffered for a client."""
    return (
        client.output_bytes() + client.pending_bytes() + client.queued_bytes + fieldset_bytes.get(client, 0)
    )
