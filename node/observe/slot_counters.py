"""What each slot costs: commands, their time, and the bytes of requests and replies.

Counted only while cluster-slot-stats-enabled includes cpu or net. Then the dispatcher's fast path is off and
the full path runs commands through `counted`; otherwise this module costs nothing. A transaction counts as
one command, including all its work. A blocking command is counted when it is issued, not when it is served.

Source: https://valkey.io/commands/cluster-slot-stats/; `operations` is our own.
"""

from __future__ import annotations

import time
from array import array
from collections.abc import Callable

from gossip.slots import SLOT_COUNT
from node.engine.crc16 import key_slot
from node.registry.registry import Command
from node.resp.request import wire_length
from node.client.session import Session

Run = Callable[[Session, Command, list[bytes]], bytes | None]
"""Runs a command that has passed the gates; returns None if the reply comes later."""

COUNTED = {
    "cpu-usec": {"cpu"},
    "network-bytes-in": {"net"},
    "network-bytes-out": {"net"},
    "operations": {"cpu", "net"},
}
"""The metrics, each with the values of cluster-slot-stats-enabled that turn it on."""

_MULTI_BYTES = 15


class SlotCounters:
    """One per node. `totals` has an array per metric, indexed by slot; it is None while counting is off."""

    def __init__(self, now_ns: Callable[[], int] = time.perf_counter_ns) -> None:
        self._now_ns = now_ns
        self.totals: dict[str, array[int]] | None = None

    def enable(self, wanted: frozenset[str]) -> None:
        """Applies cluster-slot-stats-enabled. A metric that was off starts from 0."""
        old = self.totals or {}
        names = [name for name, values in COUNTED.items() if values & wanted]
        self.totals = {name: old.get(name) or _zeros() for name in names} or None

    def reset(self) -> None:
        """CONFIG RESETSTAT."""
        if self.totals is not None:
            self.totals = {name: _zeros() for name in self.totals}

    def forget(self, served: Callable[[int], bool]) -> None:
        """Zeroes the counters of slots that have moved away, so that they start afresh if they return."""
        for counts in (self.totals or {}).values():
            for slot, count in enumerate(counts):
                if count and not served(slot):
                    counts[slot] = 0

    def counted(self, run: Run) -> Run:
        """Wraps `run` so that its commands are counted."""

        def run_counted(session: Session, command: Command, argv: list[bytes]) -> bytes | None:
            totals = self.totals
            slot, received = _subject(session, command, argv)
            if totals is None or slot is None:
                return run(session, command, argv)
            start_ns = self._now_ns()
            reply = run(session, command, argv)
            if "cpu-usec" in totals:
                totals["cpu-usec"][slot] += (self._now_ns() - start_ns) // 1000
            totals["operations"][slot] += 1
            if "network-bytes-in" in totals:
                totals["network-bytes-in"][slot] += received if session.blocked is None else 0
                totals["network-bytes-out"][slot] += len(reply or b"")
            return reply

        return run_counted


def _zeros() -> array[int]:
    return array("Q", bytes(8 * SLOT_COUNT))


def _subject(session: Session, command: Command, argv: list[bytes]) -> tuple[int | None, int]:
    """The request's slot (None if it has no keys), and its size on the wire."""
    size = wire_length([argv])
    queue = session.queue
    if queue is not None and command.name == b"EXEC":
        keyed = [request for request in queue.requests if request.command.has_keys]
        size += _MULTI_BYTES + wire_length([request.argv for request in queue.requests])
        return (keyed[0].slot if keyed else None), size
    if not command.has_keys:
        return None, size
    try:
        keys = command.keys_of(argv)
    except ValueError:
        return None, size
    return (key_slot(argv[keys[0][0]]) if keys else None), size
