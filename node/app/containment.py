"""Contains a bug in serving one client, so that it costs that client its connection and nothing more.

An unexpected exception is caught as close to its origin as possible, because little state needs repair there:

- in a handler, or in the retry of a blocked command: the client gets an error reply and is then closed. A
  transaction or script ends at that command;
- in code that only observes a command (MONITOR, the slow log, notifications): the command completes, and its
  client is then closed;
- in a timer or task that works for blocked clients: `Clients.abort`;
- anywhere else between a client's socket and its replies: the event loop closes the connection at once.

A handler that failed may have changed keys, and replaying its request would not repeat just those changes. So
the keys are propagated as they are now, each as a RESTORE or a DEL.

The node exits with status 1, without saving, if memory, the AOF and replicas may disagree.
That follows a bug:

- while loading data, applying its primary's stream or propagating a change;
- in a write without keys, such as FLUSHALL;
- inside the engine, except in a read-only command;
- in background work, such as the cluster bus, slot migration, saving or expiry.
"""

from contextlib import suppress
from typing import TYPE_CHECKING

from node.base.parallel import runs_in_parallel, with_node_lock, worker_number
from node.client.client import Client
from node.client.table import INTERNAL_ERROR
from node.context import NodeContext
from node.dataset.changes import EventClass
from node.dispatch.dispatcher import Dispatcher
from node.dispatch.propagation import PropagationLog
from node.formats.rdb.value import dump_payload
from node.net.listen import Listener
from node.net.loop import EventSource
from node.net.pending import Pending
from node.registry.command import Command
from node.registry.spec import Flag

if TYPE_CHECKING:
    from sys import UnraisableHookArgs

_RELOADS = ([b"DEBUG", b"RELOAD"], [b"DEBUG", b"LOADAOF"])


class Containment:
    """One per node. Each method takes an exception that its caller has just caught."""

    def __init__(self, context: NodeContext, *, propagation: PropagationLog, dispatcher: Dispatcher) -> None:
        self._errors = context.errors
        self._clients = context.clients
        self._propagation = propagation
        self.dispatchers = [dispatcher]  # by thread
        self._loop = context.loop

    def handler_failed(self, error: Exception, client: Client, command: Command, argv: list[bytes]) -> bytes:
        """Applies the command's changes, and returns the text of its error.

        In a transaction or script, raises `error` instead. That ends the unit, whose own failure is reported.
        """
        self._salvage(error, client, command, argv)
        if client.in_unit:
            raise error
        self._clients.abort(error, [client])
        return INTERNAL_ERROR[1:-2]

    def retry_failed(self, error: Exception, client: Client, command: Command, argv: list[bytes]) -> None:
        """A blocked command was being retried. Afterwards its client is no longer blocked."""
        self._salvage(error, client, command, argv)
        self._clients.abort(error, [client])

    def _salvage(self, error: Exception, client: Client, command: Command, argv: list[bytes]) -> None:
        """Propagates whatever a failed command may have changed, or stops the node."""
        if client.from_primary:
            self._errors.stop(error, "while applying the primary's stream or the append-only file")
        if (command.is_write and not command.has_keys) or [arg.upper() for arg in argv[:2]] in _RELOADS:
            self._errors.stop(error, f"in {command.name.decode()}, which may have changed any data")
        if command.is_write:
            with suppress(ValueError):  # the arguments name no keys, so the handler has changed none
                for position, _ in command.keys_of(argv):
                    client.changed(EventClass.GENERIC, b"", argv[position])
        self._apply_by_value(client)

    def observer_failed(self, error: BaseException, client: Client | None) -> None:
        """The running command is not affected, and continues."""
        self._clients.abort(error, [client])

    def propagation_failed(self, error: Exception) -> None:
        self._errors.stop(error, "while propagating changes")

    def source_failed(self, error: Exception, source: EventSource | Client) -> None:
        """The event loop was serving `source`; all code that ran for it has been unwound."""
        if isinstance(source, Pending):  # its connection may have replaced it
            source = self._loop.source(source.socket.fileno()) or source
        if isinstance(source, Client):
            self._connection_failed(error, source)
        elif isinstance(source, Pending):
            self._errors.report(error)
            source.end("internal error")
            source.socket.close()
        elif isinstance(source, Listener):
            self._errors.report(error)
            source.pause()
        else:
            raise error

    def _connection_failed(self, error: Exception, client: Client) -> None:
        if self._propagation.depth and not self._loop.is_pumping:
            self.propagation_failed(error)
        self._errors.report(error, client)
        self._apply_by_value(client)
        client.close("internal error")

    def _apply_by_value(self, client: Client) -> None:
        """Applies the log of changes, and propagates each of its keys with its current value."""
        changes = client.changes
        if not changes:
            return
        try:
            changed = dict.fromkeys((index, key) for _, _, key, index in changes.log if changes.sinks)
            changes.rewritten = [(index, _recreating(client, index, key)) for index, key in changed]
        except Exception as error:  # noqa: BLE001  the changes must not be skipped, whatever the cause
            self.propagation_failed(error)
        self.dispatchers[0].apply_changes(client)

    def unraisable(self, event: UnraisableHookArgs) -> None:
        """For `sys.unraisablehook`: compiled code has abandoned a function that cannot raise, and goes on.

        In the engine, that may have skipped a step of a write that is propagated in full.
        """
        with_node_lock(self._contain_unraisable, event)

    def _contain_unraisable(self, event: UnraisableHookArgs) -> None:
        error = event.exc_value or event.exc_type()
        client, command = self.dispatchers[worker_number() if runs_in_parallel() else 0].current()
        is_read = command is not None and command.flags & Flag.READONLY
        if isinstance(error, MemoryError):  # nothing can be raised from here
            error = RuntimeError(f"out of memory in {event.object!r}")
        if isinstance(event.object, str) and event.object.startswith("node.engine.") and not is_read:
            self._errors.stop(error, f"in {event.object}, which may have left a change incomplete")
        self._clients.abort(error, [client])


def _recreating(client: Client, index: int, key: bytes) -> list[bytes]:
    """The command that gives `key` of database `index` its current value and expiry, or removes it."""
    database = client.databases[index]
    value = database.peek(key, database.key_slot(key), client.now_ms)
    if value is None:
        return [b"DEL", key]
    return [
        b"RESTORE",
        key,
        b"%d" % (database.expiry(key) or 0),
        dump_payload(value),
        b"REPLACE",
        b"ABSTTL",
    ]
