from collections.abc import Callable, Iterator

from node.proxy.pieces import Part, Pieces
from node.proxy.session import Session
from node.proxy.topology import Address
from node.proxy.transactions import Watch

class Scatter:
    redirects: dict[int, Address]
    asks: bool
    on_done: Callable[[Part, bool], None] | None
    def __init__(self, session: Session, pieces: Pieces, is_write: bool) -> None: ...
    def command(self) -> Iterator[object]: ...
    def transaction(self, watch: Watch | None, has_one_slot: bool) -> Iterator[object]: ...

def plan_split(session: Session, pieces: Pieces, is_write: bool) -> Iterator[object]: ...
