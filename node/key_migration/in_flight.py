"""Keys in flight to another node: they must not change here until that node has replied.

While a key is in flight, reads are served and writes to it wait. The writes run again, through all checks,
once the key has landed: either it is gone and the client is redirected, or it has stayed. So no write is lost
or applied twice. Only requests for the slots of these keys are checked (`ServerState.hold_slot`).

No field of such a hash expires, or a big one might never leave. The cron skips it, and once a field is due,
reads wait too.

Some changes pass no check: a key expires, a database is flushed, or outside an open slot, a script or a
blocked client writes it. Such changes are recorded (`changed`), and the key is sent again if it exists.
In a shard with a record a flush waits too, since a successor removes only the copies of keys that it has.
`_RESERVE DRAIN` waits until no key is in flight.
"""

from collections.abc import Iterable, Iterator

from node.client.blocks import Block
from node.client.client import Client
from node.client.registry import POSTPONED
from node.client.transaction import key_databases
from node.context import NodeContext
from node.dataset.changes import Change, EventClass, Watcher
from node.dataset.database import Database
from node.registry.command import Command
from node.registry.keyspec import KeyFlag
from node.registry.spec import Flag

DatabaseKey = tuple[int, bytes]
"""Database index and key."""


class KeysInFlight:
    """All of a node's keys in flight. `changed` holds the keys that were modified after they were sent.

    `written` holds those of them that did not merely expire, or get evicted or flushed.
    """

    def __init__(self, context: NodeContext, *, watchers: list[Watcher]) -> None:
        """`watchers` are the `slot_watchers` of node.dispatch.effects."""
        self._clients = context.clients
        self._watchers = watchers
        self._server_state = context.server_state
        self._waiting: dict[DatabaseKey, list[Client]] = {}  # the clients waiting for each key in flight
        self.changed: set[DatabaseKey] = set()
        self.written: set[DatabaseKey] = set()

    def __contains__(self, key: object) -> bool:
        return key in self._waiting

    def __iter__(self) -> Iterator[DatabaseKey]:
        return iter(self._waiting)

    def __len__(self) -> int:
        return len(self._waiting)

    def depart(self, db: Database, keys: Iterable[bytes]) -> None:
        """Marks the keys as in flight. The dispatcher has ensured that none of them is in flight already."""
        if not self._waiting:
            self._watchers.append(self._noticed)
        for key in keys:
            assert (db.index, key) not in self._waiting
            self._waiting[(db.index, key)] = []
            self._server_state.hold_slot(db.key_slot(key))

    def land(self, db: Database, key: bytes) -> None:
        """Releases the key; clients that waited for it resume at the end of the turn."""
        waiting = self._waiting.pop((db.index, key))
        self.changed.discard((db.index, key))
        self.written.discard((db.index, key))
        self._server_state.release_slot(db.key_slot(key))
        if not self._waiting:
            self._watchers.remove(self._noticed)
        for client in list(waiting):
            self._clients.end_block(client)
            client.resume()

    def block_reason(
        self, client: Client, command: Command, argv: list[bytes], _slots: list[int]
    ) -> Block | None:
        """A Block if the request would write or reserve a key in flight: it waits, and is then run again."""
        # A script that declares no flags has both of these.
        only_reads = command.flags & Flag.READONLY and not command.flags & Flag.MAY_REPLICATE
        reads_now = only_reads and command.name != b"_RESERVE"
        if not self._waiting or (client.in_transaction and command.is_queued):
            return None
        if command.name == b"_RESERVE" and argv[1].upper() == b"DRAIN" and client.origin_id:
            return _wait(client, next(reversed(self._waiting.values())))
        if not command.has_keys:
            may_flush = command.flags & Flag.WRITE and not reads_now and self._clients.guard.has_record
            return _wait(client, next(iter(self._waiting.values()))) if may_flush else None
        try:
            keys = command.keys_of(argv)
        except ValueError:
            return None  # the handler reports what is wrong with the request
        for db, (position, flags) in zip(key_databases(client, command, len(keys)), keys, strict=True):
            waiting = self._waiting.get((db.index, argv[position]))
            if waiting is None:
                continue
            due_ms = db.field_expiries.at.get(argv[position])
            if not (reads_now or flags & KeyFlag.RO) or (due_ms is not None and due_ms <= client.now_ms):
                return _wait(client, waiting)
        return None

    def _noticed(self, changes: list[Change]) -> None:
        for kind, event, key, index in changes:
            if kind is EventClass.DATABASE:
                keys = [each for each in self._waiting if each[0] == index]
                self.changed.update(keys)
                self.written.update(keys if event == b"swapdb" else ())
            elif (index, key) in self._waiting:
                self.changed.add((index, key))
                if kind not in (EventClass.EXPIRED, EventClass.EVICTED):
                    self.written.add((index, key))


def _wait(client: Client, waiting: list[Client]) -> Block:
    waiting.append(client)
    return Block(POSTPONED, None, lambda: b"", lambda: waiting.remove(client), retry=True, may_time_out=False)
