"""What the gossip core and the router ask about the node's data."""

from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from functools import cache

from gossip.records import SavedPosition
from gossip.settings import StreamState
from node.base.platform import boot_id
from node.base.state import StateFlag
from node.client.client import Client
from node.client.transaction import follows_links, key_databases
from node.context import NodeContext
from node.dataset.database import Database, count_in_slots
from node.engine.timeseries.files import TimeSeries
from node.persistence.aof.positions import ShardPosition
from node.persistence.aof.service import Aof
from node.persistence.snapshot import StreamPosition
from node.registry.command import Command
from node.replication.service import Replication

ALWAYS = "always"
UNKNOWN_HISTORY = -1


@cache
def run_of_machine() -> str:
    """An id that changes with every boot of the machine; "" if the system has none."""
    try:
        return boot_id()
    except OSError:
        return ""


def history_of(replid: bytes) -> int:
    """A replication id as the bus names it."""
    return int(replid[:16], 16) or 1


class DataHost:
    """Answers the gossip core's questions about the node's data (`Host` and `DurableHost`).

    `node.slot_migration.key_moves` sets `redirecting_slots`, the slots for which an ASK may be held.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        replication: Replication,
        aof: Aof,
        may_change: Callable[[], bool],
        runs_script: Callable[[], bool],
    ) -> None:
        """`may_change` returns whether the data or the slots may still change in spite of a pause."""
        self._may_change = may_change
        self._runs_script = runs_script
        self._clock = context.clock
        self._clients = context.clients
        self._server_state = context.server_state
        self._databases = context.databases
        self._replication = replication
        self._aof = aof
        self._saved: SavedPosition | None = None
        self._started_ms = context.clock.update_steady()
        self.redirecting_slots: Callable[[], Iterable[int]] = tuple
        self.undecided_parts: Collection[bytes] = ()  # see node.proxy.commit
        replication.on_data_replaced.append(self.forget_position)

    def loaded(self, snapshot: StreamPosition | None) -> None:
        """Notes the position of the files that the node has started from: an AOF's, or else `snapshot`."""
        if snapshot is not None:  # an AOF that is made of this data must state it too
            self._aof.writer.last_position = ShardPosition.parse(snapshot.in_shard)
        if position := self._aof.writer.last_position:
            self._saved = SavedPosition(position.shard, position.epoch, UNKNOWN_HISTORY, position.offset)
        elif snapshot is not None:
            with suppress(ValueError):  # a file of another server may have any id
                self._saved = SavedPosition("", 0, history_of(snapshot.replid), snapshot.offset)

    def forget_position(self) -> None:
        self._saved = None

    def offset(self) -> int:
        return self._replication.offset()

    def history(self) -> int:
        return history_of(self._replication.stream.replid)

    def data_age_ms(self, now_ms: int) -> int | None:  # noqa: ARG002 - the core's clock is not replication's
        return self._replication.data_age_ms(self._clock.update_steady())

    def has_data(self) -> bool:
        return self._replication.has_data()

    def whole(self) -> str:
        if not (self._aof.holds_all and (self._replication.link_up or self._replication.is_primary)):
            return ""
        return ALWAYS if self._aof.syncs_always else run_of_machine()

    def is_whole(self, whole: str) -> bool:
        is_kept = whole == ALWAYS or whole == run_of_machine() != ""
        has_data = self._replication.has_data() or (
            self._aof.writer.last_position is not None and self.is_usable()
        )
        return is_kept and self._aof.holds_all and has_data

    def stream(self) -> StreamState:
        if self._replication.is_stuck:
            return StreamState.STUCK
        if self._replication.link_up:
            return StreamState.UP
        return StreamState.LOST if self._replication.was_linked else StreamState.AWAITED

    def has_keys(self) -> bool:
        return any(database.count for database in self._databases)

    def count_keys_in_slot(self, slot: int) -> int:
        return count_in_slots(self._databases, (slot,))

    def replicas_in_step(self) -> int:
        return self._replication.replicas_in_step()

    def replicas_attached(self) -> int:
        return self._replication.replicas_attached()

    def has_waiting_clients(self) -> bool:
        return bool(self._clients.blocked_count)

    def has_pending_writes(self) -> bool:
        confirmation = self._replication.primary.confirmation
        return confirmation.is_pending or confirmation.oldest_read_ms is not None or self._may_change()

    def data_offset(self) -> int:
        return self._replication.stream.data_offset

    def acknowledged(self) -> Mapping[str, int]:
        links = self._replication.primary.confirmation.links_by_node()
        return {node: link.proven_offset for node, link in links.items()}

    def stream_mark(self) -> int:
        return self._replication.offset()

    def acknowledged_marks(self) -> Mapping[str, int]:
        if StateFlag.PAUSED in self._server_state:  # the offset must stand still
            return {}
        links = self._replication.primary.confirmation.links_by_node()
        return {node: link.proven_offset for node, link in links.items() if link.grants_lease}

    def stream_silence_ms(self, now_ms: int) -> int:
        return now_ms - (self._replication.follower.last_io_ms or self._started_ms)

    def has_held_reads(self) -> bool:
        """Ours may be the only copy of what they will see, so it is synced first.

        The floor must release no ASK: it may be lost with our files, but the target's writes are confirmed.
        """
        aof, confirmation = self._aof, self._replication.primary.confirmation
        if not confirmation.has_held_reads:
            return False
        changes = map(confirmation.guard.last_change_of, self.redirecting_slots())
        if any(offset > confirmation.confirmed_offset for offset in changes):
            return False
        aof.writer.hurry()
        return not aof.is_on or aof.is_safe(aof.writer.fed)

    def awaits_files(self) -> bool:
        return self._aof.is_starting

    def has_undecided_parts(self) -> bool:
        return bool(self.undecided_parts)

    def saved_position(self) -> SavedPosition | None:
        return self._saved

    def is_usable(self) -> bool:
        replication = self._replication
        return replication.is_primary or not (replication.is_stuck or replication.follower.gave_up_data)

    def is_stalled(self) -> bool:
        return self._runs_script()

    def has_bad_disk(self) -> bool:
        writer = self._aof.writer
        return writer.has_slow_disk or bool(writer.error) or StateFlag.SAVE_FAILED in self._server_state


def count_keys(client: Client, command: Command, keys: list[bytes], now_ms: int) -> int:
    """How many of a request's keys exist, for routing in a migrating or importing slot."""
    return sum(
        database.peek(key, database.key_slot(key), now_ms) is not None
        for database, key in zip(key_databases(client, command, len(keys)), keys, strict=True)
    )


def linked_keys(client: Client, command: Command, keys: list[bytes]) -> list[tuple[Database, bytes]]:
    """The keys of the same slot that a request may use through the compaction rules of its own keys."""
    if not follows_links(command):
        return []
    return [
        (database, other)
        for database, key in zip(key_databases(client, command, len(keys)), keys, strict=True)
        if isinstance(series := database.peek(key, database.key_slot(key), 0), TimeSeries)
        for other in series.linked_keys()
        if database.key_slot(other) == database.key_slot(key)
    ]
