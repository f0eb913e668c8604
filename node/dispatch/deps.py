"""What the checks before a command ask of the node's services, when the answer is not a flag."""

from collections.abc import Callable, Container, Sequence
from typing import Any, NamedTuple, Protocol

from node.client.blocks import Block
from node.client.client import Client
from node.client.registry import Clients
from node.dispatch.lock_set import ScriptReach
from node.dispatch.reservations import Reservations
from node.dispatch.snapshot_waits import SnapshotWaits
from node.engine.keyspace.eviction import KeyEvictor
from node.registry.command import Command

Route = Callable[[Client, Command, list[bytes], int, list[bytes], bool], bytes | None]
"""(client, command, argv, slot, keys, asking) → None if the slot is served here, else the error reply."""

Hold = Callable[[Client, Command, list[bytes], list[int]], Block | None]
"""(client, command, argv, slots or [-1]) → a Block makes a request for a held slot wait and run again."""


class Permissions(Protocol):
    """The part of `node.acl.service.Acl` that is needed. Each refusal is the text of an error, or None."""

    @property
    def required(self) -> bool: ...
    def refusal(self, client: Client, command: Command, argv: list[bytes]) -> bytes | None: ...
    def refusal_in_exec(self, client: Client, command: Command, argv: list[bytes]) -> bytes | None: ...


class ScriptSource(Protocol):
    """The part of `node.cluster.script_exchange.ScriptExchange` that the layers below it call."""

    def prepare(self, client: Client, command: Command, argv: list[bytes]) -> Block | None: ...
    def share(self, script: Any) -> None: ...
    def flushed(self) -> None: ...


class RemoteSubscribers(Protocol):
    """Likewise, of `node.cluster.subscriber_counts.SubscriberCounts`."""

    def refresh(self, client: Client) -> Block | None: ...
    def count(self, client: Client, channel: bytes) -> int: ...


class ClusterInfo(Protocol):
    """Likewise, of `node.proxy.script_info.ScriptInfo`."""

    def refresh(self, client: Client, wanted: Sequence[bytes]) -> Block | None: ...
    def reply(self, client: Client, wanted: Sequence[bytes], own_reply: bytes) -> bytes: ...


class MemoryLimit(Protocol):
    """Likewise, of `node.memory.eviction.Eviction`."""

    evictor: KeyEvictor

    def relieve(self, incoming_bytes: int) -> None: ...
    def follow_restore(self, entry_bytes: int) -> None: ...
    def refuses_copy(self, client: Client, size_bytes: int, is_migrated: bool) -> bool: ...
    def is_making_room(self) -> bool: ...
    def postpone(self, client: Client, argv: list[bytes]) -> Block: ...
    def worker_quota(self) -> tuple[int, int, int] | None: ...


class CheckDeps(NamedTuple):
    acl: Permissions
    clients: Clients
    script_flags: Callable[[Any], int]  # those of a `Call` that runs a script
    script_reach: Callable[[Any], ScriptReach]  # likewise
    script_exchange: Callable[[Any], ScriptSource | None]  # None if it need not see the `Call`
    await_counts: Callable[[Any], Block | None]  # of other nodes, for a `Call` that the exchange has seen
    busy_text: Callable[[], bytes]
    route: Route | None  # None outside a cluster
    moved: list[bytes | None]  # cached replies of `route`, by `checks.moved_index`; it may be shorter
    holds: Sequence[Hold]
    in_flight: Container[tuple[int, bytes]]  # the databases and keys that MIGRATE is sending
    reservations: Reservations
    snapshot_waits: SnapshotWaits
    primary: Callable[[], tuple[str, int] | None]  # the one that this node follows
    eviction: MemoryLimit
    aof_error: Callable[[], str]
    replica_disk_errors: Callable[[], str]  # "" if no replica reports one
