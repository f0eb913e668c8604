"""Re-encodes values that a node refuses to restore.

Keys go into a cluster as they are encoded in the file. A node that is older than a value's encoding refuses
it, although it could hold the value: a stream, say, or a small set. Redis and Valkey also cannot read each
other's hashes with expiring fields. Such a value is decoded and encoded again here, in Redis's format first.
The format that a node accepted is remembered, and used straight away for its next value of that type.
"""

from collections import defaultdict

import trio

from ctl.core.execute.keys.rdb import revised
from ctl.snapshot import Address
from node.formats.batches.keys import KeyBatch
from node.formats.rdb.errors import RdbError
from node.formats.rdb.primitives import RdbDialect
from node.formats.rdb.value import FOOTER_BYTES, dump_payload, load_payload
from node.resp.client import Reply, ReplyError

WAYS = (RdbDialect.REDIS, RdbDialect.VALKEY)
_UNREADABLE = ("DUMP payload version", "Bad data format")


def is_unreadable(reply: Reply) -> bool:
    """Whether RESTORE was refused because the node cannot read the payload."""
    return isinstance(reply, ReplyError) and any(fragment in reply.text for fragment in _UNREADABLE)


def rewritten(payload: bytes, dialect: RdbDialect | None) -> bytes:
    """The payload encoded in `dialect`; unchanged without one, or if it cannot be decoded."""
    if dialect is None:
        return payload
    try:
        value = load_payload(payload, relaxed=True)
    except RdbError:
        return payload
    return dump_payload(value, dialect=dialect)


class Reencoder:
    """Remembers which format each node accepted for each type."""

    def __init__(self) -> None:
        self._ways = defaultdict[Address, dict[bytes, RdbDialect]](dict)

    async def fit(self, node: Address, keys: KeyBatch) -> KeyBatch:
        """Encodes each value in the format that `node` accepted for that type before."""
        if not (ways := self._ways[node]):
            return keys
        refused = keys.with_heads({each[:1] for each in ways})
        return await trio.to_thread.run_sync(
            revised, keys, refused, lambda payload: rewritten(payload, ways.get(_type_of(payload)))
        )

    def took(self, node: Address, payload: bytes, dialect: RdbDialect) -> None:
        """Records that `node` accepted `dialect`. `payload` is the original, which it refused."""
        self._ways[node][_type_of(payload)] = dialect


def _type_of(payload: bytes) -> bytes:
    """The type code and version. The code alone is ambiguous: Redis and Valkey both have a type 22."""
    return payload[:1] + payload[-FOOTER_BYTES:-8]
