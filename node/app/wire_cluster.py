"""What the cluster service needs of the rest of the node, and what it does to it."""

from __future__ import annotations

from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from gossip.settings import StreamState
from gossip.slots import SlotSet
from node.base.clock import Clock
from node.client.client import Client
from node.client.transaction import CombinedCommand
from node.cluster.routing import Router
from node.cluster.service import ClusterDeps
from node.dispatch.blocking import Blocking
from node.engine.crc16 import key_slot
from node.keyspace.database import Database, count_in_slots
from node.persistence.aof.service import Aof
from node.registry.command import Command
from node.registry.spec import Flag
from node.replication.service import Replication

if TYPE_CHECKING:
    from node.app.parts import Parts


ALWAYS = "always"


@cache
def run_of_machine() -> str:
    """An id that changes with every boot of the machine; "" if the system has none."""
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
    except OSError:
        return ""


class DataHost:
    """Answers the gossip core's questions about the node's data (gossip.settings.Host)."""

    def __init__(self, clock: Clock, databases: list[Database], replication: Replication, aof: Aof) -> None:
        self._clock = clock
        self._databases = databases
        self._replication = replication
        self._aof = aof

    def offset(self) -> int:
        return self._replication.offset()

    def history(self) -> int:
        return int(self._replication.stream.replid[:16], 16) or 1

    def data_age_ms(self, now_ms: int) -> int | None:  # noqa: ARG002 - the core's clock is not replication's
        return self._replication.data_age_ms(self._clock.update_steady())

    def has_data(self) -> bool:
        return self._replication.has_data()

    def whole(self) -> str:
        if not (self._aof.holds_all and self._replication.link_up):
            return ""
        return ALWAYS if self._aof.syncs_always else run_of_machine()

    def is_whole(self, whole: str) -> bool:
        is_kept = whole == ALWAYS or whole == run_of_machine() != ""
        return is_kept and self._aof.holds_all and self._replication.has_data()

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


def cluster_deps(parts: Parts) -> ClusterDeps:
    """How the core's local effects reach the rest of the node."""
    clock, clients, replication = parts.clock, parts.clients, parts.replication

    def drop_slots(slots: SlotSet) -> None:
        dropped = parts.slot_cleanup.take(slots)
        if dropped:
            parts.watches.recheck()
            parts.log.notice(f"Deleting {dropped} keys of slots that other nodes own now ({slots})")

    def compare_old_keys(slots: SlotSet) -> None:
        assert parts.migrations is not None
        parts.migrations.old_keys.found(slots)

    def flush_all() -> None:
        for database in parts.databases:
            database.clear()
        parts.watches.recheck()

    def pause_writes(duration_ms: int) -> None:
        until_ms = clock.update_steady() + duration_ms
        clients.pause("failover", until_ms, all_commands=False)
        replication.hold_offset(until_ms)

    def resume_writes() -> None:
        clients.unpause("failover")
        replication.hold_offset(0)

    return ClusterDeps(
        follow=replication.follow,
        promote=replication.promote,
        drop_slots=drop_slots,
        compare_old_keys=compare_old_keys,
        pause_writes=pause_writes,
        resume_writes=resume_writes,
        flush_all=flush_all,
        fatal=lambda why: parts.lifecycle.request_shutdown(why, exit_status=1),
        role_changed=parts.routes_changed,
        in_script=lambda: parts.scripting.runs.current is not None,
        before_sync=parts.faults.before_sync,
        deliver=parts.pubsub.receive,
    )


def end_lost_waits(blocking: Blocking, router: Router) -> None:
    """Redirects clients that are blocked on keys whose slots have moved away."""

    def verdict(client: Client, keys: list[bytes]) -> bytes | None:
        command = client.last_command
        reads = command is not None and bool(command.flags & Flag.READONLY)
        return router.route_waiting(client, key_slot(keys[0]), reads)

    blocking.recheck(verdict)


def count_keys(client: Client, command: Command, keys: list[bytes]) -> int:
    """How many of a request's keys exist, for routing in a migrating or importing slot."""
    call = client
    databases = [client.database] * len(keys)
    if isinstance(command, CombinedCommand):  # a transaction may SELECT other databases
        databases = command.databases
    return sum(
        database.peek(key, key_slot(key), call.now_ms) is not None
        for database, key in zip(databases, keys, strict=True)
    )
