"""The objects that all services of a node share.

A service takes the context as its only positional argument, and its other dependencies by keyword. The
context holds no service, so a constructor still shows which services it depends on.
"""

from collections.abc import Callable
from dataclasses import dataclass

from node.base.clock import Clock
from node.base.state import ServerState
from node.base.timers import Timers
from node.client.registry import Clients
from node.config import table as directives
from node.config.config import Config
from node.dataset.changes import Changes
from node.dataset.database import Database, Policy
from node.net.loop import EventLoop
from node.observe.audit import AuditLog
from node.observe.internal_errors import InternalErrors
from node.observe.log import Log
from node.observe.stats import Stats


@dataclass(eq=False, repr=False, frozen=True, slots=True, kw_only=True)
class NodeContext:
    """Each field is the same object for as long as the node runs, so a service may keep a reference to it."""

    config: Config
    log: Log
    audit: AuditLog
    errors: InternalErrors
    clock: Clock
    stats: Stats
    server_state: ServerState
    timers: Timers
    loop: EventLoop
    clients: Clients
    databases: list[Database]
    changes: Changes  # shared by all databases, like `policy`
    policy: Policy
    on_compression_hint: list[Callable[[bytes], None]]  # loaders call them: see `node.memory.compression`


def create_context(config: Config, log: Log, clock: Clock, loop: EventLoop) -> NodeContext:
    """Creates the context of a node that has no data and no clients yet."""
    stats, server_state, changes = Stats(), ServerState(), Changes()
    policy = Policy(server_state)
    errors = InternalErrors(log, stats, log.die)
    timers = Timers(clock, loop.end_turn)
    return NodeContext(
        config=config,
        log=log,
        audit=AuditLog(log),
        errors=errors,
        clock=clock,
        stats=stats,
        server_state=server_state,
        timers=timers,
        loop=loop,
        clients=Clients(clock, server_state, timers, stats, errors.report),
        databases=_create_databases(config, changes, policy),
        changes=changes,
        policy=policy,
        on_compression_hint=[],
    )


def _create_databases(config: Config, changes: Changes, policy: Policy) -> list[Database]:
    are_unsharded = config[directives.CLUSTER_UNSHARDED_DATABASES]
    databases = [
        Database(index, changes, policy, is_unsharded=are_unsharded and index > 0)
        for index in range(config[directives.DATABASES])
    ]
    has_no_other = config[directives.CLUSTER_ENABLED] and len(databases) == 1
    for database in databases:
        database.databases, database.is_clustered = databases, has_no_other
    return databases
