"""The replication stream of a node: its replication id, its offset, and the bytes waiting to be sent.

A *replication id* names a history of changes, an *offset* a point in it: two nodes at one id and one offset
hold the same data. A primary produces the stream (`feed`); a replica relays its primary's, byte for byte
(`relay`), so its own replicas count the same offsets. When a replica is promoted, its history branches off
and gets a new id. The old id stays valid as the second id, up to the offset of the branch, so that sibling
replicas can continue without a full sync.

The bytes fed in one turn of the loop are buffered and taken together (`take`), for the backlog and the
replicas. Without a backlog nothing is counted, since no replica could ask for it.

Source: https://redis.io/docs/management/replication/, "Replication ID explained".
"""

from __future__ import annotations

import secrets
from collections.abc import Callable

from hiredis import pack_command

from node.keyspace.changes import ENCODED_MULTI, MULTI
from node.keyspace.older import encoded_for_older, known_to_older
from node.replication.backlog import Backlog
from node.resp.encode import command

# Runs on every write, and is twice as fast as node.resp.encode.command; but five times slower with an
# argument of many megabytes. (Its type stub declares only one argument.)
_encode: Callable[[tuple[bytes, ...]], bytes] = pack_command  # type: ignore[assignment]

NO_REPLID = b"0" * 40
LONG_BYTES = 256 * 1024


def new_replid() -> bytes:
    """40 random hexadecimal digits."""
    return secrets.token_hex(20).encode()


class Stream:
    """`offset` is the last byte fed; `data_offset` is the end of this node's last change (PINGs and the like
    may follow it). `second_offset` is the first offset for which `replid2` is not valid. `is_torn` means that
    the data includes part of a transaction after `offset`, so no partial resync can start here.
    """

    def __init__(self) -> None:
        self.replid = new_replid()
        self.replid2 = NO_REPLID
        self.offset = 0
        self.data_offset = 0
        self.second_offset = -1
        self.is_torn = False
        self.backlog: Backlog | None = None
        self.is_for_older = False  # one of the replicas is an older server: see node.keyspace.older
        self._selected = -1  # the database of the last command; -1: the next one is preceded by SELECT
        self._pending: list[bytes] = []

    def feed(self, db_index: int, argv: list[bytes]) -> None:
        """A primary's command, with the database it is for."""
        if self.is_for_older:
            known = known_to_older(argv)
            if known is None:
                return
            argv = known
        if db_index != self._selected and argv != MULTI:
            self._selected = db_index
            self.feed_bare([b"SELECT", b"%d" % db_index])
        long = len(argv) > 3 and len(argv[3]) > LONG_BYTES  # RESTORE of a big value
        data = command(argv) if long else _encode(tuple(argv))
        self._pending.append(data)
        self.offset += len(data)
        self.data_offset = self.offset

    def feed_encoded(self, db_index: int, data: bytes) -> None:
        """Consecutive commands of a primary that are already encoded for the stream."""
        if self.is_for_older:
            data = encoded_for_older(data)
        if db_index != self._selected:
            if data.startswith(ENCODED_MULTI):
                self.relay(ENCODED_MULTI)
                data = data.removeprefix(ENCODED_MULTI)
            self._selected = db_index
            self.feed_bare([b"SELECT", b"%d" % db_index])
        self.relay(data)
        self.data_offset = self.offset

    def feed_bare(self, argv: list[bytes]) -> None:
        """Feeds a command that belongs to no database."""
        self.relay(_encode(tuple(argv)))

    def relay(self, data: bytes) -> None:
        """Appends raw bytes to the stream."""
        self._pending.append(data)
        self.offset += len(data)

    @property
    def selected_db(self) -> int:
        """The database that the next command applies to if no SELECT precedes it."""
        return max(self._selected, 0)

    def take(self) -> bytes:
        """Returns the bytes fed since the last call, and appends them to the backlog."""
        if not self._pending:
            return b""
        data = b"".join(self._pending)
        self._pending.clear()
        if self.backlog is not None:
            self.backlog.append(data)
        return data

    def select_again(self) -> None:
        """Forces a SELECT before the next command: a replica that starts here has no selected database."""
        self._selected = -1

    def open_backlog(self, size_bytes: int) -> None:
        """Starts counting the stream and keeping it in a backlog."""
        assert not self._pending, "to be taken first"
        self.backlog = Backlog(size_bytes, self.offset)
        self.select_again()

    def close_backlog(self) -> None:
        """Ends the history: later changes are not counted, so no replica may continue from here."""
        self.backlog = None
        self.is_for_older = False
        self._pending.clear()
        self.begin_history()

    def begin_history(self) -> None:
        """A new id, and no second one."""
        self.replid = new_replid()
        self.replid2 = NO_REPLID
        self.second_offset = -1
        self.is_torn = False

    def branch(self) -> None:
        """On promotion: starts a new replication history. The old id stays valid up to this offset."""
        if self.is_torn:
            self.begin_history()
        else:
            self.rename(new_replid())
        self.select_again()
        self.data_offset = self.offset

    def rename(self, replid: bytes) -> None:
        """Continues the history under a new id; the old id stays valid up to this offset."""
        self.replid2 = self.replid
        self.second_offset = self.offset + 1
        self.replid = replid

    def adopt(self, replid: bytes, offset: int, backlog_bytes: int) -> None:
        """After a full sync: takes on the primary's history, from `offset` on."""
        self._pending.clear()
        self.replid = replid
        self.replid2 = NO_REPLID
        self.second_offset = -1
        self.is_torn = False
        self.offset = self.data_offset = offset
        self.open_backlog(backlog_bytes)

    def names(self, replid: bytes, offset: int) -> bool:
        """Whether `replid` identifies our history up to the byte before `offset`."""
        return replid == self.replid or (replid == self.replid2 and offset <= self.second_offset)
