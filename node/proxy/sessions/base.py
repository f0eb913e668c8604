"""The state of a session that its components share, and what sessions need of their node."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import cached_property
from typing import NamedTuple

from gossip.state import ClusterState
from node.base.eager import EagerTasks
from node.base.timers import Timers
from node.client.registry import Clients
from node.config.config import Config
from node.dispatch.invalidation import Invalidation
from node.observe.info import Info
from node.proxy.peers.pool import LinkManager
from node.proxy.peers.retries import RetryingSender
from node.proxy.sessions.lifetime import PooledSession
from node.proxy.sessions.lineages import Lineages
from node.proxy.sessions.redirection import Redirection
from node.proxy.sessions.topology_watchers import TopologyWatchers
from node.proxy.shared_info import InfoCache
from node.proxy.shared_state import SharedState
from node.scripting.scripts import ScriptCache
from node.scripting.supervision import ScriptSupervisor
from node.shared_settings.service import SharedSettings


class SessionDeps(NamedTuple):
    config: Config
    clients: Clients
    timers: Timers
    links: LinkManager
    start: Callable[[Callable[[], Awaitable[None]]], None]  # a task
    tasks: EagerTasks
    watchers: TopologyWatchers
    lineages: Lineages


@dataclass
class ServerDeps:
    """What the commands about the server (INFO, CONFIG, CLIENT) need of their node."""

    config: Config
    clients: Clients
    state: ClusterState
    info: Info
    shared: SharedState
    settings: SharedSettings
    runs: ScriptSupervisor
    scripts: ScriptCache
    invalidation: Invalidation
    silent_until_s: dict[str, float] = field(default_factory=dict)  # by node ID
    bare_info: InfoCache = field(default_factory=InfoCache)  # for INFO without arguments


class BaseSession(PooledSession):
    """What transactions and tracking use of a `Session`."""

    redirection: Redirection | None = None
    follows_moves = False  # for WATCH

    @cached_property
    def sender(self) -> RetryingSender:
        return RetryingSender(self.deps.config, self.deps.links.topology, self.client)
