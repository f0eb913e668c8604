"""One budget for clients: when their buffers together exceed it, the largest clients are disconnected.

The budget is maxmemory-clients, or what the machine has free beyond its headroom. It is enforced ten times a
second, and whenever `node.client.budget` finds that buffers have outgrown it. No reply is ever replaced to
free memory for another client.

A client's buffers are its unread replies, its pending requests, its transaction queue and its fieldsets.
Replicas and the primary are not counted, since they have limits of their own. Clients with NO-EVICT are not
disconnected.

A client that is owed the reply to a write is spared, and does not count against the others. Its next requests
wait instead (`node.client.pacing`), so it exceeds the budget by one reply. If the machine has no room for
another such reply, all writes pause until these clients have read. Only then is one of them disconnected: if
it has stopped reading, or if their buffers still grow when memory is short.

Unread replies refer to long strings instead of copying them, and keep them when their keys change. That
memory grows without any request of the reader, so such clients are also disconnected before it runs out.

Source: https://redis.io/docs/reference/clients/, "Client Eviction".
"""

from collections.abc import Callable

from node.base.free_memory import can_allocate
from node.base.integers import INT64_MAX
from node.client.budget import BUDGET_BYTES_MIN, allow_growth, has_room_for, is_memory_short, is_over_budget
from node.client.client import Client
from node.client.fieldset_sizes import fieldset_bytes
from node.client.lines import sum_shared_output
from node.client.long_replies import LongReplies
from node.client.pacing import pace
from node.config.table import MAXMEMORY, MAXMEMORY_CLIENTS
from node.context import NodeContext
from node.engine.core.blob import held_bytes
from node.engine.core.memory import exempt_bytes
from node.net.streams import note_over_limit

_OLD_BYTES_MIN = 1 << 20  # of strings that only queues hold; less is ignored
_GROWTH_BYTES_MAX = 64 << 20  # of them, until the next tick
_SOCKET_BYTES = 4 << 20  # of a long reply, which the kernel may have taken
_STUCK_MS = 10_000
_PAUSE = "unread_replies"


class ClientEviction:
    """Enforces the budget; `tick` is called every 100 ms."""

    def __init__(self, context: NodeContext, long_replies: LongReplies) -> None:
        self._long_replies = long_replies
        self._config = context.config
        self._log = context.log
        self._stats = context.stats
        self._clients = context.clients
        self._clock = context.clock
        self._paused_at_bytes = 0  # of the clients that are owed a reply; 0: writes are not paused
        # A new limit is checked as soon as buffers grow, without waiting for the next tick.
        context.config.on_change_of((MAXMEMORY, MAXMEMORY_CLIENTS), lambda: allow_growth(0))

    def _limit_bytes(self) -> int:
        """Returns maxmemory-clients in bytes; 0 means no limit.

        A percentage refers to maxmemory, and gives no limit if that is not set.
        """
        limit = self._config[MAXMEMORY_CLIENTS]
        return limit if limit >= 0 else self._config[MAXMEMORY] * -limit // 100

    def tick(self) -> None:
        self._release_old_values()
        if not is_over_budget():  # else the turn's replies are sent first
            self.enforce()

    def enforce(self) -> None:
        """Disconnects the largest clients until the rest fit. They are listed only if they may not."""
        if exempt_bytes() > BUDGET_BYTES_MIN and is_memory_short():
            self._evict_largest(self._sizes(self._held_bytes, is_owed=False), _short_above(BUDGET_BYTES_MIN))
        self._pause_if_short()
        limit_bytes = self._limit_bytes()
        total_bytes = exempt_bytes() + sum_shared_output(self._clients) if limit_bytes else 0  # at most
        if total_bytes > limit_bytes:
            sizes = self._sizes(self._kept_bytes, is_owed=False)
            total_bytes = self._evict_largest(sizes, lambda size: size > limit_bytes)
            total_bytes += sum(size for size, _ in self._sizes(self._kept_bytes, is_owed=True))
        pace(self._clients, is_over=total_bytes > limit_bytes, are_writes_paused=self._paused_at_bytes > 0)
        allow_growth(max(limit_bytes - total_bytes, 0) if limit_bytes else None)

    def _pause_if_short(self) -> None:
        """Pauses writes while the replies to earlier ones leave no room for another."""
        may_be_short = exempt_bytes() > BUDGET_BYTES_MIN and not has_room_for(exempt_bytes() + _SOCKET_BYTES)
        sizes = self._sizes(self._held_bytes, is_owed=True) if may_be_short else []
        total_bytes = sum(size for size, _ in sizes)
        if total_bytes <= BUDGET_BYTES_MIN or has_room_for(sizes[0][0] + _SOCKET_BYTES):
            self._paused_at_bytes = 0
            self._clients.unpause(_PAUSE)
            return
        if not self._paused_at_bytes:
            self._paused_at_bytes = total_bytes
            self._clients.pause(_PAUSE, INT64_MAX, all_commands=False)
        silent_since_ms = self._clock.steady_ms - _STUCK_MS
        for size, client in sizes:
            if client.last_seen_ms < silent_since_ms and client.output_parts() and not client.no_evict:
                self._evict(client, size)
                return
        self._evict_largest(sizes, _short_above(self._paused_at_bytes + BUDGET_BYTES_MIN))

    def _sizes(self, size_of: Callable[[Client], int], *, is_owed: bool) -> list[tuple[int, Client]]:
        """The largest first."""
        sizes = [(size_of(each), each) for each in self._clients if each.is_owed == is_owed and _counts(each)]
        return sorted(sizes, key=lambda each: each[0], reverse=True)

    def _evict_largest(self, sizes: list[tuple[int, Client]], is_too_much: Callable[[int], bool]) -> int:
        """Returns the total size of the clients that remain."""
        total_bytes = sum(size for size, _ in sizes)
        for size, client in sizes:
            if not size or not is_too_much(total_bytes):
                break
            if not client.no_evict:
                total_bytes -= size
                self._evict(client, size)
        return total_bytes

    def _kept_bytes(self, client: Client) -> int:
        """The bytes buffered for a client."""
        requests = client.pending_bytes() + client.queued_bytes + fieldset_bytes.get(client, 0)
        in_transit: int = 0 if client.proxy is None else client.proxy.transit_bytes()
        return requests + client.output_bytes() + in_transit + self._long_replies.built_bytes(client)

    def _held_bytes(self, client: Client) -> int:
        """Those of them that disconnecting it would free: not the strings that keys still have."""
        return held_bytes(self._kept_bytes(client), client.shared_output_bytes())

    def _release_old_values(self) -> None:
        if held_bytes(_OLD_BYTES_MIN, _OLD_BYTES_MIN) < _OLD_BYTES_MIN or can_allocate(_GROWTH_BYTES_MAX):
            return
        readers = [each for each in self._clients if _counts(each) and not (each.no_evict or each.is_owed)]
        readers.sort(key=Client.shared_output_bytes)
        shared_bytes = sum(map(Client.shared_output_bytes, readers))
        while readers and (old_bytes := held_bytes(shared_bytes, shared_bytes)) >= _OLD_BYTES_MIN:
            if can_allocate(min(shared_bytes - old_bytes + _OLD_BYTES_MIN, _GROWTH_BYTES_MAX)):
                break
            client = readers.pop()
            shared_bytes -= client.shared_output_bytes()
            self._evict(client, self._kept_bytes(client))

    def _evict(self, client: Client, size_bytes: int) -> None:
        self._stats.evicted_clients += 1
        self._log.notice(f"Evicting client id={client.id}, which uses {size_bytes} bytes")
        note_over_limit(client)
        client.close()


def _short_above(allowed_bytes: int) -> Callable[[int], bool]:
    return lambda size: size > allowed_bytes and is_memory_short()


def _counts(client: Client) -> bool:
    return not (client.is_replica or client.from_primary or client.moves_slots or client.closing)
