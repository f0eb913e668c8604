"""Deletes the documents of an index in batches, for FT.DROPINDEX DD.

Outside a cluster the request is postponed after each batch, and then runs again. So every batch is an
ordinary write: it is propagated, waits for a pause to end, and is refused once the node is a replica.
In a cluster a query gets a batch from each shard, and the node that was asked sends a DEL for each key.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from gossip.slots import SLOT_COUNT
from node.base.errors import NO_MEMORY_FOR_COMMAND, CommandError
from node.base.steps import Steps, at_once
from node.base.timers import Timers
from node.client.blocks import POSTPONED, Block
from node.client.client import Client
from node.client.registry import Clients
from node.dataset.changes import EventClass
from node.dataset.database import can_list
from node.engine.keyspace.names import free_unrecorded
from node.fanout.query import KeyScope, Shards
from node.registry.args import SYNTAX
from node.resp.encode import OK
from node.search.index.index import Index

BATCH_KEYS = 128
_GRAPH_COST = 16  # removing a node from a graph takes as long as deleting so many keys
_BATCH_BYTES = 4 << 20  # of names
_READS_MAX = 256  # of ranges of numbers in one batch; most may be unused
_NUMBERS = 1 << 31  # of documents
_ALL_SLOTS = b"\1" * SLOT_COUNT


class _Batch(NamedTuple):
    keys: list[bytes]
    left: int  # documents
    position: int  # of the next batch; numbers are reused, so 0 follows the last


@dataclass
class DeletionProgress:
    """The progress of one FT.DROPINDEX DD.

    A batch grows by what other clients have added, so the deletion always ends.
    """

    identity: bytes  # of the index
    keys: Sequence[bytes] = ()  # to delete now
    left: int = _NUMBERS
    added: int = 0
    position: int = 0

    def batch_size(self, index: Index) -> int:
        """Returns the size of the next batch. Raises CommandError."""
        if self.identity != index.schema.identity:
            raise CommandError(b"The index was replaced while its documents were being deleted")
        return max(BATCH_KEYS // (_GRAPH_COST * len(index.vectors) or 1), 1) + self.added

    def advance(self, batches: list[_Batch]) -> None:
        """Takes one batch of each shard."""
        self.keys, left = [key for batch in batches for key in batch.keys], sum(each.left for each in batches)
        self.added, self.left = max(left + len(self.keys) - self.left, 0), left
        self.position = min((batch.position for batch in batches if batch.position), default=0)


class Deletions:
    """Deletes the documents of indexes on a standalone node."""

    def __init__(self, timers: Timers) -> None:
        self._timers = timers
        self._running: dict[
            Client, tuple[int, DeletionProgress]
        ] = {}  # with the number of the client's request

    def next_keys(self, client: Client, index: Index) -> tuple[Sequence[bytes], bool]:
        """Returns the keys to delete now, and whether they are the last. Raises CommandError."""
        request, progress = self._running.pop(client, (0, None))
        if not client.may_block or client.from_primary:
            at_once(index.scanned())
            _check_memory(index)
            return index.documents.keys_in(_ALL_SLOTS, 0, _NUMBERS) or [], True
        if progress is None or request != client.total_commands:  # an error has ended the earlier one
            self._running = {other: each for other, each in self._running.items() if not other.closing}
            progress = DeletionProgress(index.schema.identity)
        size, progress.keys = progress.batch_size(index), ()
        if next(index.scanned(), True):
            progress.advance([_read_batch(index, _ALL_SLOTS, index.documents.count, progress.position, size)])
        if progress.left:
            self._running[client] = client.total_commands, progress
        return progress.keys, not progress.left

    def postpone(self, clients: Clients, client: Client) -> Block:
        """Returns the block that repeats the request in a later turn."""

        def resume() -> None:
            clients.end_block(client)
            client.resume()

        timer = self._timers.after(1, resume)
        return Block(POSTPONED, None, bytes, timer.cancel, retry=True, may_time_out=False)


class BatchQuery:
    """The `node.fanout.query.Query` that advances `progress`, which only the node that was asked has."""

    timeout_ms = 0
    allows_partial = False

    def __init__(self, index: Index, progress: DeletionProgress | None) -> None:
        self._index = index
        self._progress = progress

    def part(self, _client: Client, scope: KeyScope) -> Steps[Any]:
        view, slots = (yield from self._index.view_for(set, scope)), scope.slots or _ALL_SLOTS
        match scope.argument:
            case [int(position), int(size)] if 0 <= position < _NUMBERS and 0 < size < _NUMBERS:
                return _read_batch(self._index, slots, int(view.count), position, size)
        raise CommandError(SYNTAX)

    def run(self, _client: Client, shards: Shards) -> Steps[bytes]:
        assert self._progress is not None
        parts = yield from shards.ask((self._progress.position, self._progress.batch_size(self._index)))
        self._progress.advance([_Batch(*part) for part in parts])
        return OK


def delete_unnamed(client: Client, index: Index) -> None:
    """Deletes all documents without a list of their names, and signals a change of the whole database."""
    db, start = client.db, 0
    while count := index.documents.batch_size(start, BATCH_KEYS, _BATCH_BYTES):
        for key in index.documents.keys_in(_ALL_SLOTS, start, count) or []:
            free_unrecorded(db, key)
        start += count
    db.slots_replaced(None)
    client.changes.log.append((EventClass.DATABASE, b"", b"", db.index))


def _check_memory(index: Index) -> None:
    """Raises CommandError unless all keys can be listed. Each gets a command as well as a change."""
    if not can_list(2 * index.documents.count, index.documents.name_bytes()):
        raise CommandError(NO_MEMORY_FOR_COMMAND)


def _fits_one_batch(index: Index) -> bool:
    end = index.documents.batch_size(0, _NUMBERS, _BATCH_BYTES)
    return not index.documents.batch_size(end, 1, _BATCH_BYTES)


def _read_batch(index: Index, slots: bytes, count: int, position: int, size: int) -> _Batch:
    """Returns about `size` of the `count` keys in these slots."""
    index.delay_purge()
    documents = index.documents
    if not count or (count <= size and _fits_one_batch(index)):
        return _Batch((count and documents.keys_in(slots, 0, _NUMBERS)) or [], 0, 0)
    keys: list[bytes] = []
    for _ in range(_READS_MAX):
        numbers = documents.batch_size(position, size, _BATCH_BYTES)
        keys += documents.keys_in(slots, position, numbers) or []
        position = position + numbers if numbers else 0
        if not numbers or len(keys) >= size or sum(map(len, keys)) >= _BATCH_BYTES:
            break
    return _Batch(keys, max(count - len(keys), 1), position)  # only a read of all numbers is the last
