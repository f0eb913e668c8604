"""Denials: counters for INFO, and the entries of ACL LOG.

A denial that matches one of the ten newest entries within a minute is counted in that entry, so that a client
that keeps retrying fills one entry and not the whole log.

Source: https://redis.io/commands/acl-log/
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum

from node.acl.selector import DenialReason

_LIKE_MS = 60_000
_LOOKED_AT = 10


class DenialContext(Enum):
    """Where the command came from."""

    TOPLEVEL = b"toplevel"
    MULTI = b"multi"
    LUA = b"lua"
    MODULE = b"module"


@dataclass(eq=False, repr=False, slots=True)
class AclLogEntry:
    """An entry of ACL LOG. Times are Unix time; `client` is the line of CLIENT LIST."""

    id: int
    reason: DenialReason
    context: DenialContext
    object: bytes
    user: bytes
    client: bytes
    created_ms: int
    updated_ms: int
    count: int = 1


class AclLog:
    """The log of denials: at most acllog-max-len entries, newest first."""

    def __init__(self, limit: Callable[[], int]) -> None:
        self._limit = limit
        self._next_id = 0
        self.entries: list[AclLogEntry] = []
        self.denials: Counter[DenialReason] = Counter()

    def add(
        self,
        reason: DenialReason,
        context: DenialContext,
        what: bytes,
        user: bytes,
        client: bytes,
        now_ms: int,
    ) -> None:
        self.denials[reason] += 1
        for at, known in enumerate(self.entries[:_LOOKED_AT]):
            same = (known.reason, known.context, known.object, known.user) == (reason, context, what, user)
            if same and now_ms - known.updated_ms <= _LIKE_MS:
                known.count += 1
                known.updated_ms = now_ms
                known.client = client
                self.entries.insert(0, self.entries.pop(at))
                return
        self.entries.insert(
            0,
            AclLogEntry(
                self._next_id, reason, context, what, user, client, created_ms=now_ms, updated_ms=now_ms
            ),
        )
        self._next_id += 1
        del self.entries[self._limit() :]
