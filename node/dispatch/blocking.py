"""Clients that block on keys: BLPOP, BZMPOP, XREAD BLOCK and the like.

A command that finds nothing to take blocks its client. It is retried (`Attempt`) when one of its keys
changes, no matter how the key was created. A key's waiters are served first come, first served, right after
the command that changed the key and before any other request, so no client can overtake them. An attempt's
changes are applied, and propagated to replicas in the form that the attempt specifies. An attempt that finds
nothing changes nothing, and the client keeps its position in the queue. A waiter costs only its entries in
its keys' queues, and serving the first of very many costs no more than serving a single one.

Clients that claim other consumers' pending entries (XREADGROUP CLAIM) may also succeed merely because time
passes. Their attempt says when to retry.

All of this is compiled (node/compiled/waiting.pyx), because queue workers do little else.

Source: https://redis.io/commands/blpop/, "Blocking behavior", "What key is served first?".
"""

from __future__ import annotations

from collections.abc import Callable

from node.base.clock import Clock
from node.base.timers import Timers
from node.client.pushes import Pushes
from node.client.registry import Clients
from node.compiled.waiting import Queues
from node.engine.crc16 import key_slot
from node.keyspace.changes import Change, Changes
from node.observe.info import Size, Sources
from node.client.call import Call
from node.client.session import Session
from node.values.kinds import type_name

Watcher = Callable[[list[Change]], None]

Apply = Callable[[Session, list[bytes]], None]
"""Applies an attempt's changes; provided by server/propagation.py."""

Refusal = Callable[[Session, list[bytes]], bytes | None]
"""The error for a restricted session that has lost the right to run its command since it blocked."""

OnServed = Callable[[Session, list[bytes], bytes], None]
"""Session, request, reply."""


class Blocking(Queues):
    """All waiters."""

    def __init__(
        self,
        clock: Clock,
        clients: Clients,
        timers: Timers,
        pushes: Pushes,
        changes: Changes,
        watchers: list[Watcher],
        apply: Apply,
        refusal: Refusal,
        on_served: OnServed,
    ) -> None:
        super().__init__(clock, clients, timers, pushes, changes, watchers, apply, refusal, on_served, _has)
        self._all_clients = clients

    def may_wait(self, call: Call) -> bool:
        """Whether the client of `call` may block; if not, its command times out at once."""
        session = call.session
        return not (session.from_primary or session.deny_blocking)

    @property
    def key_count(self) -> int:
        """How many keys are waited for."""
        return len(self.waited)

    def info(self) -> Sources:
        """Fields of INFO clients."""
        return {
            "total_blocking_keys": Size(self.waited),
            "total_blocking_keys_on_nokey": lambda: sum(map(self.is_for_group, self.waited)),
        }

    def recheck(self, verdict: Callable[[Session, list[bytes]], bytes | None]) -> None:
        """Unblocks the clients for which `verdict(session, keys)` returns a reply, as after a slot move."""
        for waiter in self.waiters():
            reply = verdict(waiter.session, [key for _, key in waiter.keys])
            if reply is not None:
                self._all_clients.unblock(waiter.session, reply)


def _has(call: Call, name: bytes, kind: bytes) -> bool:
    """Whether there is a value of this type at a key."""
    value = call.db.peek(name, key_slot(name), call.now_ms)
    return value is not None and type_name(value) == kind
