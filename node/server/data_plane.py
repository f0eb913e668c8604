"""Assembles a node's data plane: see node/compiled."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from node.base.clock import Clock
from node.dispatch.blocking import Blocking
from node.dispatch.pubsub import TURN_MESSAGES, PubSub
from node.client.pushes import Pushes
from node.dispatch.tracking import Tracking
from node.dispatch.transactions import Transactions
from node.net import io_threads
from node.compiled import accepting, pings, places, plane, pubsub, scripts, sessions, telling, transactions, waiting
from node.config.config import Config
from node.config.table import EVENTS_PER_IO_THREAD, IO_THREADS
from node.keyspace.changes import Changes, EncodedSink, Sink
from node.keyspace.database import Database
from node.observe.access import Accesses
from node.observe.closer_look import CloserLook
from node.observe.commandstats import Timing
from node.observe.info import Info
from node.observe.stats import Stats
from node.registry.registry import Command
from node.resp.encode import RESP2, RESP3
from node.net.connection import Connection
from node.dispatch.propagation import After
from node.client.call import Call
from node.client.queue import Units
from node.client.session import Session

if TYPE_CHECKING:
    from node.net.io_threads import IoThreads
    from node.compiled.plane import Plane
    from node.compiled.scripts import Calls

places.learn(Connection, Session, Call, Database, Command, Changes, RESP2)
accepting.learn(Connection, Session, Call, Stats)


def make_io_threads(config: Config, epoll: int) -> IoThreads | None:
    """Creates the I/O threads; `io-threads` counts the main thread too. `epoll` is the reactor's."""
    if config[IO_THREADS] == 1:
        return None
    threads = io_threads.IoThreads(config[IO_THREADS] - 1, epoll)
    threads.expect(config[EVENTS_PER_IO_THREAD])
    config.on_change(EVENTS_PER_IO_THREAD, threads.expect)
    return threads


def make_plane(
    clock: Clock,
    stats: Stats,
    changes: Changes,
    after: After,
    timing: Timing,
    closer_look: CloserLook,
    pushes: Pushes,
    encoded: Mapping[Sink, EncodedSink],
    with_output: list[Connection],
    units: Callable[[], Units],
    open_transactions: Transactions,
    threads: IoThreads | None,
    accesses: Accesses,
    subscriptions: PubSub | None,
    tracking: Tracking,
    info: Info,
    blocking: Blocking,
) -> Plane:
    """`encoded` has the sinks that also accept a client's raw bytes; `with_output` is the reactor's; `units`
    returns the dispatcher. `subscriptions` is None where PUBLISH means something else.
    """
    made, within = (
        plane.Plane(
            clock,
            stats,
            changes,
            after,
            timing,
            closer_look,
            pushes,
            dict(encoded),
            with_output,
            threads,
            accesses.uses,
        )
        for _ in range(2)
    )
    for each in (made, within):
        pings.install(each)
        each.follow_tracking(tracking.invalidation, tracking.noticed)
        if subscriptions is not None:
            pubsub.install(each, subscriptions, *subscriptions.audiences(), TURN_MESSAGES, Session, RESP3)
    scripts.install(made, within)
    transactions.install(made, units, open_transactions, Session)
    sessions.install(made, Session)
    telling.install(made, info)
    waiting.install(made, blocking)
    return made


def make_calls(of_clients: Plane) -> Calls:
    """Creates the script runner; `of_clients` is the result of `make_plane`."""
    return scripts.Calls(of_clients)
