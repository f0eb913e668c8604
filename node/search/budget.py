"""The memory of queries: a limit for each, and twice that for all together.

A query charges its `Budget` with an upper estimate of what it holds, before it yields. Eviction does not
count what is charged, nor the replies that clients have yet to read, so a query evicts no key.
"""

from __future__ import annotations

import mmap
from collections.abc import Callable

from node.base.errors import CommandError
from node.client.client import Client
from node.config import table as directives
from node.config.config import Config

REPLY_COPIES = 3
"""A reply is in memory as its rows, as one string, and in the client's output buffer."""

_DEFAULT_BYTES_MIN, _DEFAULT_BYTES_MAX = 32 << 20, 256 << 20
_BASE_BYTES = 16 << 10  # the objects that every query has
_SMALL_BYTES = 1 << 20  # a client may hold this much, whatever the others hold
_REMEDY = b"ask for fewer rows or fields, or read them with FT.AGGREGATE WITHCURSOR"
_TOO_LARGE = b"The query needs more than %d bytes of memory: %b, or raise search-max-query-memory"
_TOO_MANY = (
    b"Queries, cursors and unread replies need more than %d bytes of memory together: "
    b"try again later, or raise search-max-query-memory"
)


class QueryMemory:
    """The total of a node's budgets and unread replies."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self.charged_bytes = self.released_bytes = 0
        self.unread: dict[Client, int] = {}  # the most that replies take of each client's output buffer
        self.arriving: set[Callable[[], int]] = set()  # each gives the size of parts that other nodes send

    def budget(self, client: Client | None = None) -> Budget:
        return Budget(self, client)

    def limit_bytes(self) -> int:
        """The limit of one query."""
        share: int = self._config[directives.MAXMEMORY] // 4 or _DEFAULT_BYTES_MAX
        chosen: int = self._config[directives.SEARCH_MAX_QUERY_MEMORY]
        return chosen or min(max(share, _DEFAULT_BYTES_MIN), _DEFAULT_BYTES_MAX)

    def held_bytes(self) -> int:
        """Returns the total, and forgets the replies that have been sent."""
        if not self.unread and not self.arriving:
            return self.charged_bytes
        arriving = sum(size() for size in self.arriving)
        return self.charged_bytes + arriving + sum(map(self.unread_bytes, list(self.unread)))

    def unread_bytes(self, client: Client) -> int:
        most = self.unread.pop(client, 0)
        if not most or not (output := client.output_bytes()):
            return 0
        size = self.unread[client] = min(most, output + output // 64 + 8 * _BASE_BYTES)  # in whole chunks
        return size


class Budget:
    """The memory of one query or cursor. It is released with the last reference to this object.

    What is still charged then stands for the reply, until `client` has read it.
    """

    __slots__ = ("_checked_bytes", "_client", "_memory", "size_bytes")

    def __init__(self, memory: QueryMemory, client: Client | None = None) -> None:
        self._memory, self._client = memory, client
        self.size_bytes = _BASE_BYTES
        self._checked_bytes = _SMALL_BYTES
        memory.charged_bytes += _BASE_BYTES
        if client is not None and client.output_bytes() > _SMALL_BYTES:
            self._checked_bytes = 0

    def __del__(self) -> None:
        memory = self._memory
        memory.charged_bytes -= self.size_bytes
        memory.released_bytes += self.size_bytes - _BASE_BYTES
        if self._client is not None:
            memory.unread[self._client] = memory.unread.get(self._client, 0) + self.size_bytes

    def charge(self, size_bytes: int) -> None:
        """Raises CommandError, and charges nothing, if that would exceed a limit."""
        if self.size_bytes + size_bytes > self._checked_bytes and size_bytes > 0:
            self._check(size_bytes)
        self.size_bytes += size_bytes
        self._memory.charged_bytes += size_bytes
        if size_bytes < 0:
            self._memory.released_bytes -= size_bytes

    def check(self, size_bytes: int) -> None:
        """Like `charge`, for memory that is freed or charged before the step ends."""
        self.charge(size_bytes)
        self.release(size_bytes)

    def release(self, size_bytes: int) -> None:
        self.charge(-size_bytes)

    def _check(self, more_bytes: int) -> None:
        size, limit = self.size_bytes + more_bytes, self._memory.limit_bytes()
        if size > limit:
            raise CommandError(_TOO_LARGE % (limit, _REMEDY))
        if self._memory.held_bytes() + more_bytes > 2 * limit:
            raise CommandError(_TOO_MANY % (2 * limit))
        try:  # a failed allocation would end the node, so ask first; untouched pages cost nothing
            mmap.mmap(-1, self._memory.charged_bytes + more_bytes, flags=mmap.MAP_PRIVATE).close()
        except OSError:
            raise CommandError(b"The system has too little memory for the query: " + _REMEDY) from None
        self._checked_bytes = min(size + _SMALL_BYTES // 4, limit)
