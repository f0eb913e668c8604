"""The audit log: who has changed users and directives, flushed data, caused a failover or moved slots.

Each change is written to the node's log, and the latest are kept in memory for CLUSTER AUDIT. Every kind has
its own limit, so that a test suite's flushes do not push out a failover. No change contains a value.
"""

import time
from collections import defaultdict, deque
from itertools import chain
from typing import Literal, NamedTuple

from gossip.slots import SlotSet
from node.observe.log import Log

KEPT_OF_A_KIND = 256
SAME_MOVE_MS = 60_000

type Kind = Literal["setting", "flush", "failover", "slots"]


class AuditEntry(NamedTuple):
    """`time_ms` is Unix time. `text` says what `author` did, and has a `{}` for the `slots` of a move."""

    time_ms: int
    kind: Kind
    author: str
    text: str
    slots: SlotSet | None = None

    @property
    def change(self) -> str:
        return self.text if self.slots is None else self.text.replace("{}", str(self.slots), 1)


class AuditLog:
    def __init__(self, log: Log) -> None:
        self._log = log
        self._kept = defaultdict[Kind, deque[AuditEntry]](lambda: deque(maxlen=KEPT_OF_A_KIND))

    def record(self, kind: Kind, author: str, text: str, slots: SlotSet | None = None) -> None:
        """Logs and keeps a change. Slots that move one by one are kept as one entry."""
        entry = AuditEntry(time.time_ns() // 1_000_000, kind, author, text, slots)
        self._log.notice(f"Audit: {author!a} {entry.change}")
        if slots and self._kept[kind]:
            last = self._kept[kind][-1]
            is_same_move = (last.author, last.text) == (author, text)
            if last.slots and is_same_move and entry.time_ms - last.time_ms < SAME_MOVE_MS:
                entry = entry._replace(slots=last.slots | slots)
                self._kept[kind].pop()
        self.keep(entry)

    def keep(self, entry: AuditEntry) -> None:
        """For a change that its service logs."""
        self._kept[entry.kind].append(entry)

    def entries(self) -> list[AuditEntry]:
        """The oldest first."""
        return sorted(chain(*self._kept.values()), key=lambda entry: entry.time_ms)
