import socket as sockets

from gossip.member import LinkId
from gossip.wire import FrameReader
from node.dispatch.channels import Channels
from node.net.source import CompiledSource
from node.net.turns import Turns
from node.tls.socket import TlsSocket

class Traffic:
    sent: list[int]
    received: list[int]
    send_limit_bytes: int
    flagged: set[BusLink]
    heard: set[BusLink]
    def __init__(self, loop: Turns, channels: Channels) -> None: ...

class BusLink(CompiledSource):
    id: LinkId
    socket: sockets.socket | TlsSocket
    address: tuple[str, int]
    reader: FrameReader
    events: int
    is_direct: bool
    may_offer_receipts: bool
    is_open: bool
    has_ended: bool
    undelivered: int
    unsent_bytes: int
    def __init__(
        self,
        traffic: Traffic,
        link_id: LinkId,
        peer: sockets.socket | TlsSocket,
        address: tuple[str, int],
        reader: FrameReader,
    ) -> None: ...
    def begin(self, received: bytes) -> None: ...
    def close(self) -> None: ...
    def hung_up(self) -> None: ...
    def receive(self) -> list[tuple[int, bytes]]: ...
    def deliver(self, frame: bytes, is_admitted: bool) -> None: ...
    def take_heard_ms(self) -> int: ...
    def queue(self, frame: bytes) -> None: ...
    def offer_receipts(self) -> None: ...
    def write(self) -> None: ...
