from collections.abc import Callable

from node.acl.logins import Logins
from node.client.client import Client
from node.net.accepting import Admission
from node.net.streams import Stream, Trunk
from node.proxy.peers.login import Login

class Introductions:
    admission: Admission
    def __init__(self, acl: Logins, release: Callable[[Client], object]) -> None: ...
    def introduction(self, trunk: Trunk | None, client: Client, login: Login) -> bytes: ...
    def accept(self, trunk: Trunk | None, stream: Stream, introduction: bytes) -> None: ...
