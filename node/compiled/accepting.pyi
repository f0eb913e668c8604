from collections.abc import Callable

from node.compiled.plane import Plane

class Entrance:
    def __init__(
        self,
        plane: Plane,
        epoll: int,
        sources: object,
        clients: object,
        make_model: Callable[[], tuple[object | None, int, Callable[[bytes], bool] | None]],
        gone: object,
    ) -> None: ...
    def forget(self) -> None: ...

def accept(
    listener: int,
    local_address: bytes | None,
    most: int,
    entrance: Entrance | None,
    other: Callable[[int, bytes, bytes], None],
) -> None: ...
def learn(connection: type, session: type, call: type, stats: type) -> None: ...
