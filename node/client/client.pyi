from collections.abc import Callable
from enum import IntEnum
from typing import Any, Protocol

from node.base.size_limits import Limits
from node.client.blocks import Block
from node.client.modes import Kind, Tracked
from node.dataset.changes import Changes
from node.dataset.database import Database, Value
from node.engine.events import EventClass
from node.engine.permissions import PermissionCache
from node.registry.command import Command
from node.resp.encode import Encoder

class _User(Protocol):
    @property
    def is_restricted(self) -> bool: ...
    @property
    def permissions(self) -> PermissionCache: ...

class ReplyMode(IntEnum):
    ON = ...
    OFF = ...
    SKIP_NEXT = ...
    SKIP = ...

class ClientLoop:
    server: Any
    query_limit_bytes: int

class Client:
    id: int
    address: bytes
    local_address: bytes
    name: bytes
    lib_name: bytes
    lib_version: bytes
    user: bytes
    password_hash: bytes
    over_tls: bool
    authenticated: bool
    permissions: PermissionCache | None
    created_ms: int
    last_seen_ms: int
    total_commands: int
    last_command: Command | None
    is_replica: bool
    behind_bytes: int
    from_primary: bool
    moves_slots: bool
    is_loader: bool
    monitors: bool
    is_link: bool
    origin_id: int
    is_awaiting: bool
    is_owed: bool
    proxy: Any
    plain_password: bytes | None
    watches_remotely: bool
    blocks_remotely: bool
    intercept: Callable[[list[bytes]], bool] | None
    intercept_many: Callable[[list[list[bytes]]], int] | None
    on_close: Callable[[], None] | None
    protocol: int
    reply_mode: ReplyMode
    readonly: bool
    asking: bool
    follows_redirects: bool
    imports: bool
    no_evict: bool
    no_touch: bool
    in_transaction: bool
    queued_bytes: int
    is_subscribed: bool
    tracked: Tracked | None
    databases: list[Database]
    db: Database
    database: Database
    changes: Changes
    served: bytearray
    now_ms: int
    slot: int
    reply: Encoder
    limits: Limits
    in_unit: bool
    has_admitted_keys: bool
    may_block: bool
    blocked: Block | None
    closing: bool
    is_connected: bool
    fd: int
    socket: object
    def __init__(self, id: int, databases: list[Database], changes: Changes, served: bytearray) -> None: ...
    def changed(self, kind: EventClass, event: bytes, key: bytes) -> None: ...
    def rewrite(self, *commands: list[bytes]) -> None: ...
    def read(self, key: bytes) -> Value | None: ...
    def peek(self, key: bytes) -> Value | None: ...
    def remove(self, key: bytes) -> Value | None: ...
    def queued_requests(self) -> list[tuple[Command, list[bytes]]]: ...
    def break_transaction(self) -> None: ...
    def discard_transaction(self) -> None: ...
    def subscribed_to(self, kind: Kind) -> list[bytes]: ...
    def speak(self, encoder: Encoder) -> None: ...
    def restrict(self, user: _User) -> None: ...
    def trust(self) -> None: ...
    def limit_requests(self, max_bulk_bytes: int) -> None: ...
    def send(self, data: bytes) -> None: ...
    def send_when_confirmed(self, reply: bytes) -> None: ...
    def send_with_next(self, data: bytes) -> None: ...
    def send_now(self) -> None: ...
    def push(self, message: bytes) -> None: ...
    def answer_paced(self, chunks: list[bytes]) -> None: ...
    def when_sent(self, callback: Callable[[], None]) -> None: ...
    def output_bytes(self) -> int: ...
    def shared_output_bytes(self) -> int: ...
    def output_parts(self) -> int: ...
    def pending_bytes(self) -> int: ...
    def check_output_limit(self) -> bool: ...
    def may_queue(self, size: int) -> bool: ...
    def resume(self) -> None: ...
    def close(self, reason: str = ...) -> None: ...
    def close_after_reply(self) -> None: ...
