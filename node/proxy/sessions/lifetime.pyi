from collections.abc import Callable

from node.client.client import Client
from node.proxy.forwarding.request_order import RequestOrder
from node.proxy.peers.pool import LinkPool
from node.proxy.sessions.base import ServerDeps, SessionDeps
from node.proxy.sessions.session import Session
from node.proxy.sessions.tracking import Tracker

class PooledSession(RequestOrder):
    deps: SessionDeps
    server: ServerDeps
    pool: LinkPool
    closers: list[Callable[[], None]]
    tracker: Tracker | None
    def choose_pool(self) -> None: ...
    def has_plain_link(self) -> bool: ...
    def close_pools(self) -> None: ...

class Sessions:
    open: set[Session]
    is_draining: bool
    def __init__(self, session_type: type[Session], deps: SessionDeps) -> None: ...
    def quiet_s(self) -> float: ...
    def adopt(self, server: ServerDeps, client: Client) -> None: ...
    def removed(self, client: Client) -> None: ...
