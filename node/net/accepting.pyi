import socket as sockets
from collections.abc import Callable

from node.client.client import Client
from node.dataset.changes import Changes
from node.dataset.database import Database
from node.engine.permissions import PermissionCache
from node.net.connections import Connections
from node.net.streams import Stream

AT_MAX_CLIENTS: bytes

class Accepting:
    socket: sockets.socket
    def __init__(
        self,
        socket: sockets.socket,
        only_address: bytes | None,
        accepted: Callable[[int, bytes, bytes], object],
        accepts_per_turn: Callable[[], int],
    ) -> None: ...
    def readable(self) -> bool: ...
    def accept(self, most: int) -> None: ...

class Admission:
    max_clients: int
    max_bulk_bytes: int
    is_protected: bool
    protected_error: bytes
    needs_login: bool
    permissions: PermissionCache | None
    when_full: Callable[[Callable[[Client], None] | None, int, bytes, bytes], None]
    def __init__(
        self, loop: Connections, databases: list[Database], changes: Changes, served: bytearray
    ) -> None: ...
    def __call__(self, fd: int, address: bytes, local_address: bytes) -> None: ...
    def admit_for(
        self, adopt: Callable[[Client], None] | None, fd: int, address: bytes, local_address: bytes
    ) -> None: ...
    def room(self) -> int: ...
    def refusal(self, address: bytes, uses_reserve: bool) -> bytes | None: ...
    def unread(self, client: Client, received: bytes) -> None: ...
    def connect_link(self, stream: Stream, origin_id: int) -> Client: ...
    def connect(self, fd: int, socket: object, address: bytes, local_address: bytes) -> Client: ...
