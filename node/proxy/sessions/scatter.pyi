from collections.abc import Callable, Iterator

from node.proxy.forwarding.splitting import Part, Pieces
from node.proxy.peers.topology import Address
from node.proxy.sessions.base import BaseSession
from node.proxy.sessions.transactions import WatchedKeys

class Scatter:
    redirects: dict[int, Address]
    asks: bool
    on_done: Callable[[Part, bool], None] | None
    def __init__(self, session: BaseSession, pieces: Pieces, is_write: bool) -> None: ...
    def command(self) -> Iterator[object]: ...
    def transaction(self, watch: WatchedKeys | None, has_one_slot: bool) -> Iterator[object]: ...

def plan_split(session: BaseSession, pieces: Pieces, is_write: bool) -> Iterator[object]: ...
