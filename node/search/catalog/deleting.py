"""Deletes the documents of an index in batches, for FT.DROPINDEX DD outside a cluster.

After each batch the request is postponed, and then runs again. So every batch is an ordinary write: it is
propagated, waits for a pause to end, and is refused once the node is a replica.
"""

from __future__ import annotations

from dataclasses import dataclass

from gossip.slots import SLOT_COUNT
from node.base.errors import CommandError
from node.base.timers import Timers
from node.client.blocks import POSTPONED, Block
from node.client.client import Client
from node.client.registry import Clients
from node.search.index.index import Index

BATCH_KEYS = 128
_GRAPH_COST = 16  # removing a node from a graph takes as long as deleting so many keys
_READS_MAX = 256  # of ranges of numbers in one batch; most may be unused
_ALL_SLOTS = b"\1" * SLOT_COUNT


@dataclass
class _Progress:
    name: bytes  # in the request
    identity: bytes  # of the index
    count: int  # of the documents that were left after the last batch
    position: int = 0


class Deletions:
    """One per node."""

    def __init__(self, timers: Timers) -> None:
        self._timers = timers
        self._running: dict[Client, _Progress] = {}

    def next_keys(self, client: Client, argv: list[bytes], index: Index) -> tuple[list[bytes], bool]:
        """Returns the keys to delete now, and whether they are the last. Raises CommandError.

        A batch grows by what other clients have added since the last, so the deletion always ends.
        """
        documents, progress = index.documents, self._running.pop(client, None)
        if not client.may_block or client.from_primary:
            return index.keys(), True
        if progress is None or progress.name != argv[1]:
            self._running = {other: each for other, each in self._running.items() if not other.closing}
            progress = _Progress(argv[1], index.schema.identity, documents.count)
        elif progress.identity != index.schema.identity:
            raise CommandError(b"The index was replaced while its documents were being deleted")
        keys: list[bytes] = []
        if next(index.scanned(), True):
            size = max(BATCH_KEYS // (_GRAPH_COST * len(index.vectors) or 1), 1)
            size += max(documents.count - progress.count, 0)
            if documents.count <= size:
                return index.keys(), True
            keys = _read_keys(index, progress, size)
        progress.count, self._running[client] = documents.count - len(keys), progress
        return keys, False

    def postpone(self, clients: Clients, client: Client) -> Block:
        """Returns the block that repeats the request in a later turn."""

        def resume() -> None:
            clients.end_block(client)
            client.resume()

        timer = self._timers.after(1, resume)
        return Block(POSTPONED, None, bytes, timer.cancel, retry=True, may_time_out=False)


def _read_keys(index: Index, progress: _Progress, size: int) -> list[bytes]:
    """Returns about `size` keys. Numbers are reused, so it starts again after the last."""
    keys: list[bytes] = []
    for _ in range(_READS_MAX):
        more = index.documents.keys_in(_ALL_SLOTS, progress.position, size)
        progress.position = 0 if more is None else progress.position + size
        keys += more or ()
        if more is None or len(keys) >= size:
            break
    return keys
