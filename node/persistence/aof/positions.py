"""Positions in the append-only file, by which restarted nodes of a durable shard compare their data.

Each written batch ends with the annotation `#POS:<shard>:<epoch>:<offset>`, which other servers skip. It
follows the data that it describes, so a file that is cut short never overstates it. A bare `#POS:` voids the
earlier ones. More data may follow the last position, so no partial resync can start there.

A rewrite continues in a new increment, which starts with `#PREV:<bytes>`, the size of the one before. The
manifest has the size of the base. If a file is loaded with another size, or a command fails, changes are
missing in between, and no position counts.

Without a record, `node.replication.data_loss` needs the position in the replication stream. That is the last
*mark*, `#AT:<replication id>:<offset>`, plus the bytes of the commands after it. The stream has much the same
bytes as the file, so a mark is written only where that sum would be wrong, as after a PING or GETACK: before
a primary's next command, at the end of a batch, or by the cron. It omits an id that is unchanged. A bare
`#AT:` precedes commands that the stream does not count. A clean exit writes `#EXIT:<id>:<offset>`, which
counts until the next command. Marks allow no partial resync either, since operators edit these files. A
replica's final snapshot does, if it vouches for them (lineage.py).
"""

import re
from typing import NamedTuple

TAG = b"POS:"
NO_POSITION = b"#%b\r\n" % TAG
PREVIOUS_TAG = b"PREV:"
EXIT_TAG = b"EXIT:"
RUNNING_TAG = b"AT:"
SHARD_DIGITS = 8

_position = re.compile(TAG + rb"([0-9a-f]{1,40}):([0-9]{1,19}):([0-9]{1,19})").fullmatch
_mark = re.compile(rb"[A-Z]+:(?:([0-9a-f]{40}):)?([0-9]{1,19})").fullmatch


def parse_mark(annotation: bytes, previous: tuple[bytes, int] | None) -> tuple[bytes, int] | None:
    """The replication id and offset after EXIT_TAG or RUNNING_TAG."""
    found = _mark(annotation)
    replid = found and (found[1] or (previous and previous[0]))
    return (replid, int(found[2])) if found and replid else None


class ShardPosition(NamedTuple):
    """`shard` is the shard's id, or its start."""

    shard: str
    epoch: int
    offset: int

    @classmethod
    def parse(cls, annotation: bytes) -> ShardPosition | None:
        found = _position(annotation)
        return cls(found[1].decode(), int(found[2]), int(found[3])) if found else None

    @property
    def prefix(self) -> bytes:
        """The annotation, up to its offset."""
        return b"#%b%b:%d:" % (TAG, self.shard[:SHARD_DIGITS].encode(), self.epoch)

    @property
    def line(self) -> bytes:
        return b"%b%d\r\n" % (self.prefix, self.offset)
