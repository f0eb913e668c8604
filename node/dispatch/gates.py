"""The checks on the full path, in Redis's order. A gate passes a request, refuses it, or makes it wait.

Source: the order of checks is that of Redis's command processing; the messages are those of Redis 7.2.
"""

from __future__ import annotations

from collections.abc import Callable

from node.acl.service import Acl
from node.base.guards import Guard, Guards
from node.client.registry import Clients
from node.engine.crc16 import key_slot
from node.key_migration.flight import KeysInFlight
from node.registry.registry import Command
from node.registry.spec import Flag
from node.resp.encode import error
from node.dispatch.dispatcher import Gate
from node.client.session import Block, Session

NOAUTH = b"-NOAUTH Authentication required.\r\n"
CROSSSLOT = b"-CROSSSLOT Keys in request don't hash to the same slot\r\n"
NOREPLICAS = b"-NOREPLICAS Not enough good replicas to write.\r\n"
READONLY = b"-READONLY You can't write against a read only replica.\r\n"
MASTERDOWN = b"-MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.\r\n"
MISCONF = (
    b"-MISCONF Shoal is configured to save RDB snapshots, but it's currently unable to persist to disk. "
    b"Commands that may modify the data set are refused because stop-writes-on-bgsave-error is enabled. "
    b"See the log for the reason.\r\n"
)
LOADING = b"-LOADING Shoal is loading the dataset in memory\r\n"

Route = Callable[[Session, Command, list[bytes], int, list[bytes], bool], bytes | None]
"""(session, command, argv, slot, keys, asking) → None if the slot is served here, else redirect or error."""

_IN_SUBSCRIBER_MODE = frozenset(
    (
        b"SUBSCRIBE", b"UNSUBSCRIBE", b"PSUBSCRIBE", b"PUNSUBSCRIBE", b"SSUBSCRIBE", b"SUNSUBSCRIBE",
        b"PING", b"QUIT", b"RESET",
    )
)  # fmt: skip
_MAY_WRITE = Flag.WRITE | Flag.MAY_REPLICATE


def authentication(acl: Acl) -> Gate:
    """Refuses unauthenticated clients when a password is set."""

    def gate(session: Session, command: Command, _argv: list[bytes]) -> bytes | None:
        if session.authenticated or command.flags & Flag.NO_AUTH or not acl.required:
            return None
        return NOAUTH

    return gate


def permission(acl: Acl) -> Gate:
    """Refuses what the session's user may not do."""

    def gate(session: Session, command: Command, argv: list[bytes]) -> bytes | None:
        if not session.restricted:
            return None
        refusal = acl.refusal(session, command, argv)
        return None if refusal is None else error(refusal)

    return gate


def in_transaction(session: Session, command: Command, _argv: list[bytes]) -> bytes | None:
    """Refuses what cannot be queued."""
    if session.queue is not None and command.flags & Flag.NO_MULTI:
        return b"-ERR Command not allowed inside a transaction\r\n"
    return None


def routing(route: Route | None) -> Gate:
    """Finds the request's slot; in a cluster (`route` given) refuses keys of several slots and redirects."""

    def gate(session: Session, command: Command, argv: list[bytes]) -> bytes | None:
        asking = session.asking
        if asking and session.queue is None and command.name != b"MULTI":
            session.asking = False  # it applies to one command or one transaction
            session.update_guard()
        if not command.has_keys:
            return None
        try:
            keys = [argv[position] for position, _ in command.keys_of(argv)]
        except ValueError:
            return None  # the handler reports the malformed request
        if not keys:
            return None
        slot = session.call.slot = key_slot(keys[0])
        if route is None or session.from_primary:
            return None
        if any(key_slot(key) != slot for key in keys[1:]):
            return CROSSSLOT
        return route(session, command, argv, slot, keys, asking)

    return gate


def redirecting(clients: Clients, guards: Guards, primary: Callable[[], tuple[str, int] | None]) -> Gate:
    """Outside a cluster: redirects clients with CLIENT CAPA redirect from a replica to `primary`.

    Writes are always redirected, and reads unless the client sent READONLY. While the node is paused, as when
    FAILOVER makes it a replica, these clients wait: otherwise they would be redirected back and forth.
    """

    def gate(session: Session, command: Command, _argv: list[bytes]) -> bytes | Block | None:
        if not session.follows_redirects:
            return None
        whom = primary()
        wanted = Flag.WRITE if session.readonly else Flag.WRITE | Flag.READONLY
        if whom is None or not command.flags & wanted:
            return None
        if session.queue is not None and session.queue.broken and command.name == b"EXEC":
            return None
        if Guard.PAUSED in guards:
            return clients.postpone(session)
        return error(b"REDIRECT %b:%d" % (whom[0].encode(), whom[1]))

    return gate


def subscriber_mode(session: Session, command: Command, _argv: list[bytes]) -> bytes | None:
    """Refuses what a RESP2 client must not ask for while it is subscribed."""
    if not session.in_subscriber_mode or command.name in _IN_SUBSCRIBER_MODE:
        return None
    return (
        b"-ERR Can't execute '%b': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed "
        b"in this context\r\n" % command.title
    )


def monitoring(session: Session, command: Command, _argv: list[bytes]) -> bytes | None:
    """Refuses keyspace access to a MONITOR client. EXEC passes: its requests were checked one by one."""
    if session.monitors and command.flags & (_MAY_WRITE | Flag.READONLY) and command.name != b"EXEC":
        return b"-ERR Replica can't interact with the keyspace\r\n"
    return None


def conditions(guards: Guards) -> Gate:
    """Refuses what the node's condition does not allow: see node.base.guards."""
    held = guards.held

    def gate(session: Session, command: Command, _argv: list[bytes]) -> bytes | None:
        if not held or session.from_primary:
            return None
        flags = command.flags
        if Guard.DISK in guards and (flags & Flag.WRITE or command.name == b"PING"):
            return MISCONF
        if flags & Flag.WRITE:
            if Guard.FEW_REPLICAS in guards:
                return NOREPLICAS
            if Guard.REPLICA in guards:
                return READONLY
        if Guard.STALE in guards and not flags & Flag.STALE:
            return MASTERDOWN
        if Guard.LOADING in guards and not flags & Flag.LOADING:
            return LOADING
        if Guard.LOADING_BESIDE in guards and flags & Flag.NO_ASYNC_LOADING:
            return LOADING
        return None

    return gate


def busy(guards: Guards, text: Callable[[], bytes]) -> Gate:
    """Refuses all but a few commands during a long-running script; `text` returns the error message."""

    def gate(_session: Session, command: Command, _argv: list[bytes]) -> bytes | None:
        if Guard.BUSY not in guards or command.flags & Flag.ALLOW_BUSY:
            return None
        return error(text())

    return gate


def in_flight(flight: KeysInFlight) -> Gate:
    """Delays requests that would write keys being migrated to another server."""

    def gate(session: Session, command: Command, argv: list[bytes]) -> Block | None:
        if not len(flight) or session.from_primary or (session.queue is not None and command.name != b"EXEC"):
            return None
        return flight.hindrance(session, command, argv)

    return gate


def writable_file(guards: Guards, failure: Callable[[], str]) -> Gate:
    """Refuses writes while the append-only file is unwritable, and PING so that health checks notice."""

    def gate(session: Session, command: Command, _argv: list[bytes]) -> bytes | None:
        if Guard.APPEND_ONLY not in guards or session.from_primary:
            return None
        if not command.flags & _MAY_WRITE and command.name != b"PING":
            return None
        return error(b"MISCONF Errors writing to the AOF file: %b" % failure().encode())

    return gate


def pausing(clients: Clients, guards: Guards) -> Gate:
    """Makes requests wait while the node is paused."""

    def gate(session: Session, command: Command, _argv: list[bytes]) -> Block | None:
        if Guard.PAUSED not in guards or session.from_primary or session.is_replica:
            return None
        pause = clients.paused()
        if pause is not None and (pause.all_commands or command.flags & _MAY_WRITE):
            return clients.postpone(session)
        return None

    return gate
