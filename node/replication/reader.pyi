from socket import socket as Socket  # noqa: N812

import trio

from node.client.client import Client
from node.dataset.database import Policy
from node.dispatch.dispatcher import Dispatcher
from node.net.source import CompiledSource
from node.persistence.aof.buffer import AofBuffer
from node.replication.stream import Stream
from node.tls.socket import TlsSocket

class StreamReader(CompiledSource):
    client: Client
    socket: Socket | TlsSocket
    plain_fd: int
    last_io_ms: int
    slice_ns: int
    is_awaited: bool
    wants_sync: bool
    is_cleared: bool
    awaits_files: bool
    has_file: bool
    has_base: bool
    awaits_sync: bool
    long_restore: list[bytes] | None
    key_saved: trio.Event | None
    read_offset: int
    def __init__(
        self, client: Client, stream: Stream, file: AofBuffer, policy: Policy, dispatcher: Dispatcher
    ) -> None: ...
    def readable(self) -> bool: ...
    def add(self, data: bytes) -> None: ...
    def run(self) -> bool: ...
    def count_all(self) -> None: ...
    def synced(self) -> None: ...
    def acknowledge(self) -> None: ...
    def send_ack(self) -> bool: ...
