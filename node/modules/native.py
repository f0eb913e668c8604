"""Lets a module's command call the server's commands.

All calls from one handler form a unit (`node.dispatch.dispatcher`): other clients see all of it or nothing.
These calls are propagated to replicas and the AOF between MULTI and EXEC, instead of the module's command. So
replicas do not need the module, and results that depend on a clock or on chance are the same everywhere.
"""

from collections.abc import Callable
from typing import Any

import hiredis

from node.base.errors import CommandError
from node.base.remedies import SAME_TAG
from node.client.client import Client
from node.dispatch.checks import SlotMark
from node.dispatch.deps import ClusterInfo
from node.dispatch.dispatcher import Dispatcher
from node.engine.core.crc16 import key_slot
from node.modules.access import ModuleCall
from node.modules.confinement import UNKNOWN_COUNT, ConfinedCall, UnknownCount
from node.modules.slot_guard import SLOT_MOVES
from node.modules.writes import WRITES, MisuseError
from node.registry.command import Command
from node.registry.registry import CommandTable
from node.registry.spec import CommandSpec, Flag
from node.resp.encode import RESP2, error
from node.scripting.confinement import needs_other_nodes, remedy

_ONE_SHARD = b"ERR '%b' runs on one shard, so it cannot call '%b' on a proxy port. %b"
_NOT_SERVED = b"ERR %b: a key is in a slot that this node does not serve. Give the keys %b."
_UNKNOWN_COUNT = error(UNKNOWN_COUNT)


class Commands:
    """The commands that one handler may call; `needs=Commands` passes it as the handler's first argument."""

    def __init__(
        self,
        table: CommandTable,
        units: Callable[[], Dispatcher],
        spec: CommandSpec,
        cluster_info: ClusterInfo | None = None,
    ) -> None:
        self._cluster_info = cluster_info
        self._table = table
        self._units = units
        self._title = spec.name.decode()
        self._may_write = bool(spec.flags & Flag.WRITE)

    def call(self, call: ModuleCall, *args: bytes) -> Any:
        """Runs a command and returns its reply as a value: bytes, int, None, or a list of these.

        Raises CommandError with the text of an error reply, and MisuseError.
        """
        reply = self.reply(call, *args)
        if reply is _UNKNOWN_COUNT:
            return UnknownCount()
        reader = hiredis.Reader()
        reader.feed(reply)
        value = reader.gets()
        if isinstance(value, hiredis.ReplyError):
            raise CommandError(str(value).encode("utf-8", "surrogateescape"))
        return value

    def reply(self, call: ModuleCall, *args: bytes) -> bytes:
        """Like `call`, but returns the raw RESP2 reply, even an error. Raises MisuseError."""
        argv = list(args)
        WRITES.record(call.client.changes)
        if call.client.changes.log:
            raise MisuseError(f"{self._title} calls commands after changing a key directly")
        command = self._found(argv)
        if not isinstance(call, ConfinedCall):
            return self._run(call, command, argv)
        is_whole, reach = call.has_whole_database, call.reach
        if needs_other_nodes(command, argv, is_whole, reach.slot, call.client.served):
            advice = remedy(command, b"the module")
            return error(_ONE_SHARD % (self._title.lower().encode(), command.title, advice))
        if command.has_keys and not (reach.has_keys or is_whole):
            return error(reach.refusal)
        needs_whole = command.uses_database or (command.has_keys and not reach.has_keys)
        if needs_whole and is_whole and not call.client.db.is_unsharded:
            call.client.db.policy.count_one_shard_request()
        reply = self._run(call, command, argv)
        if command.name == b"PUBLISH" and reply.startswith(b":"):
            return _UNKNOWN_COUNT
        if command.name == b"INFO" and self._cluster_info is not None:
            return self._cluster_info.reply(call.client, argv[1:], reply)
        return reply

    def _run(self, call: ModuleCall, command: Command, argv: list[bytes]) -> bytes:
        client = call.client
        before = client.db, client.slot, client.reply
        keys = [argv[position] for position, _ in command.keys_of(argv)] if command.has_keys else []
        if not client.from_primary and not all(_is_served(client, command, key) for key in keys):
            return error(_NOT_SERVED % (argv[0], SAME_TAG))
        if command.is_write and WRITES.may_miss_pause(client.db, keys):
            return error(WRITES.worded(SLOT_MOVES))
        client.reply = RESP2
        try:
            return self._units().run_within(client, command, argv)
        finally:
            client.db, client.slot, client.reply = before
            if command.is_write:
                WRITES.mark_written()

    def _found(self, argv: list[bytes]) -> Command:
        if not argv or not all(type(arg) is bytes for arg in argv):
            raise MisuseError(f"{self._title} calls a command with arguments that are not bytes")
        command = self._table.lookup(argv[0])
        if command is not None and command.subcommands and len(argv) > 1:
            command = command.subcommands.get(argv[1].upper())
        name = argv[0].decode("utf-8", "backslashreplace")
        if command is None or not command.arity_fits(len(argv)):
            raise MisuseError(f"{self._title} calls {name}: unknown command or wrong number of arguments")
        if command.flags & Flag.NOSCRIPT:
            raise MisuseError(f"{self._title} calls {name}, which no command may call")
        if command.is_propagated and not self._may_write:
            raise MisuseError(f"{self._title} calls {name}, but does not declare WRITE")
        return command


def _is_served(client: Client, command: Command, key: bytes) -> bool:
    """A shard channel has its own slot, even if the database is unsharded."""
    mark = client.served[client.db.key_slot(key) if command.names_keys else key_slot(key)]
    return mark == SlotMark.SERVED or (mark == SlotMark.MIGRATING and client.peek(key) is not None)
