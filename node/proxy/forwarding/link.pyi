from collections.abc import Callable

from node.client.client import Client
from node.net.connections import Connections
from node.proxy.forwarding.reply_order import Place

class Forwarded(Place):
    number: int
    key: int
    slot: int
    reply_count: int
    is_write: bool
    blocks: bool
    replies: list[bytes] | None
    def take_request(self) -> bytes: ...

class Link(Client):
    on_push: Callable[[bytes], None] | None
    on_long_reply: Callable[[int], None] | None
    origin: Client
    node: tuple[str, int]
    is_native: bool
    was_ready: bool
    refusal: bytes | None
    is_idle: bool
    def connect(self, loop: Connections, fd: int, socket: object, origin: Client) -> None: ...
    def ask(
        self,
        requests: bytes,
        reply_count: int,
        callback: Callable[[list[bytes] | None], None],
    ) -> None: ...
    def tell(self, requests: bytes, reply_count: int) -> None: ...
    def retire(self) -> None: ...
    def report_loss(self) -> None: ...
