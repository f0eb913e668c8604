"""Modules: Python files that add their own commands.

A module is trusted: it runs in the node's process and may do whatever the node may. The safeguards are only
against its mistakes. The whole module is run and validated before any of it is registered
(`node.modules.loader`), so a module that raises or redeclares an existing command changes nothing. If a
handler raises or returns something that is not a reply, that command fails and the node carries on.

Module commands work like any others: in COMMAND, ACL rules, cluster slots, scripts, transactions and the fast
path. A module can be unloaded only when no client is blocked in one of its commands. An open transaction that
has queued one of them is then aborted.

Source: https://redis.io/commands/?name=module
"""

import re
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Any

from node.acl.service import Acl
from node.base.errors import CommandError
from node.base.quoting import quote
from node.client.blocks import Block
from node.client.client import Client
from node.context import NodeContext
from node.dispatch.deps import ClusterInfo
from node.dispatch.dispatcher import Dispatcher
from node.modules.access import ModuleCall
from node.modules.confinement import ConfinedCall
from node.modules.loader import ModuleError, ModuleFile, check, described, hung_together, others_code, read
from node.modules.native import Commands
from node.modules.slot_guard import SlotGuard
from node.modules.writes import WRITES
from node.observe.info import Fields, If, Provider, Size
from node.registry.built_in_modules import BUILT_IN_MODULES, BuiltInModule
from node.registry.command import Command
from node.registry.registry import CommandTable, Runner
from node.registry.spec import CommandSpec, Flag
from node.resp.encode import Encoder, array, bulk, bulks, error
from node.resp.encode import integer as number
from node.scripting.confinement import info_sections

_API = 1
_PLAIN = re.compile(rb"[A-Za-z0-9_./:=,+-]+")

Settings = Callable[[bytes], Mapping[bytes, bytes]]
"""Maps a module's name to the values for its settings, keyed by full name (`module.setting`)."""


@dataclass(eq=False, repr=False, frozen=True, slots=True)
class LoadedModule:
    """A loaded module."""

    source: ModuleFile
    path: bytes  # as it was given
    args: Sequence[bytes]
    commands: Sequence[Command]

    @property
    def name(self) -> bytes:
        return self.source.name.encode()

    @property
    def holders(self) -> list[Command]:
        """The commands that are not subcommands."""
        return [command for command in self.commands if b"|" not in command.name]


def _shown(path: bytes) -> str:
    return path.decode("utf-8", "surrogateescape")


class Modules:
    """Loads and unloads modules, and runs their commands.

    `bind` must be called first. `units` returns the dispatcher, which is created later.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        acl: Acl,
        units: Callable[[], Dispatcher],
        is_exporting: Callable[[int], bool],
        cluster_info: ClusterInfo | None,
    ) -> None:
        self._config = context.config
        self._log = context.log
        self._clients = context.clients
        self._services: dict[type, object] = {}
        self._table: CommandTable | None = None
        self.by_name: dict[bytes, LoadedModule] = {}
        self._acl = acl
        self._units = units
        self._is_exporting = is_exporting
        self._cluster_info = cluster_info
        context.config.contribute("loadmodule", self._config_lines)

    def bind(self, table: CommandTable, services: Mapping[type, object]) -> None:
        """Sets the table that modules add to, and the services that their handlers may need."""
        self._table, self._services = table, {**services, CommandTable: table}

    # Loading

    def load(self, path: bytes, args: Sequence[bytes], settings: Settings) -> None:
        """MODULE LOAD, LOADEX. On failure logs and raises ModuleError, and nothing has changed."""
        shown = _shown(path)
        try:
            source = read(Path(self._config.resolve(shown)))
            try:
                module = self._started(source, path, args, settings)
            except BaseException:
                source.forget()
                raise
        except ModuleError as wrong:
            self.log_failure(path, str(wrong))
            if isinstance(cause := wrong.__cause__, BaseException):
                self._log.notice("".join(traceback.format_exception(cause)).rstrip())
            raise
        self._register(module)
        self._log.notice(f"Module '{source.name}' loaded from {shown}")

    def log_failure(self, path: bytes, why: str) -> None:
        """Logs the reason; clients only learn that loading failed."""
        self._log.warning(f"Module {_shown(path)} failed to load: {why}")

    def _started(
        self, source: ModuleFile, path: bytes, args: Sequence[bytes], settings: Settings
    ) -> LoadedModule:
        assert self._table is not None, "bind comes first"
        if source.name.encode() in self.by_name:
            raise ModuleError(f"a module named {source.name} is already loaded")
        check(source.specs, self._table, self._acl.categories())
        _set(source, settings(source.name.encode()))
        commands = [self._command(source, spec) for spec in source.specs]
        on_load = source.hook("on_load")
        if on_load is not None:
            with others_code("on_load raised"):
                on_load(list(args))
        return LoadedModule(source, path, tuple(args), commands)

    def _command(self, source: ModuleFile, spec: CommandSpec) -> Command:
        spec = replace(spec, flags=spec.flags | Flag.MODULE, module=source.name)
        assert self._table is not None, "bind comes first"
        if spec.handler is None:
            return Command(spec, None)
        given: list[object] = []
        for need in spec.needs:
            if need is Commands:
                given.append(Commands(self._table, self._units, spec, self._cluster_info))
            elif need in self._services:
                given.append(self._services[need])
            else:
                raise ModuleError(f"{spec.name.decode()} needs {need.__name__}, which is not available")
        return Command(spec, self._guarded(source, spec, given))

    def _guarded(self, source: ModuleFile, spec: CommandSpec, given: list[object]) -> Runner:
        """Wraps the handler so that its failures become error replies."""
        handler: Callable[..., Any] = spec.handler  # type: ignore[assignment]
        may_wait = spec.waits or bool(spec.flags & Flag.BLOCKING)
        calls = any(isinstance(each, Commands) for each in given)
        name, may_be_confined = spec.name.decode(), spec.lacks_route or spec.derived.has_keys
        declared = Command(spec, None)  # the one that runs this handler would form a cycle with it
        module, sections = source.name, info_sections(source.text, b"INFO")

        def failed(why: str) -> bytes:
            self._log.warning(f"Module '{module}' failed in {name}: {why}")
            return error(f"ERR module '{module}' failed in {name}: {why}".encode("utf-8", "replace"))

        def run_handler(call: Any, argv: list[bytes], guard: SlotGuard) -> bytes | Block:
            is_confined = may_be_confined and (call.proxy is not None or call.origin_id)
            context = ConfinedCall(call, declared, guard) if is_confined else ModuleCall(call)
            selected = call.db
            try:
                with WRITES.during(spec, guard, call.changes):
                    reply: object = handler(*given, context, argv)
            except CommandError:
                raise
            except Exception as wrong:  # noqa: BLE001  the module's fault, whatever it is
                self._log.notice("".join(traceback.format_exception(wrong)).rstrip())
                return failed(described(wrong))
            finally:
                if is_astray := is_confined and call.db is not selected:  # only this node would know of it
                    call.db = selected
            if is_astray and not isinstance(reply, Block):
                return failed("it must not leave another database selected on a proxy port")
            if type(reply) is bytes and reply:
                return reply
            if isinstance(reply, Block):
                if may_wait and not call.in_unit:
                    return reply
                reply.cancel()
                return failed("it must not block here")
            return failed(f"it returned {type(reply).__name__} instead of a reply")

        def run(call: Any, argv: list[bytes]) -> bytes | Block:
            guard = SlotGuard(call, declared, argv, self._is_exporting)
            if not calls:
                return run_handler(call, argv, guard)
            if may_be_confined and (block := self._await_info(call, argv, sections)) is not None:
                return block
            with self._units().unit(call):
                try:
                    reply = run_handler(call, argv, guard)
                finally:
                    mixed = bool(call.changes.log)
                    if mixed:
                        call.rewrite()
                if mixed and type(reply) is bytes and reply[:1] != b"-":
                    return failed("it also changed a key directly; that change is not replicated")
                return reply

        return run

    def _await_info(self, client: Client, argv: list[bytes], sections: tuple[bytes, ...]) -> Block | None:
        """A Block if a command that may call INFO must wait for the other nodes' figures."""
        if self._cluster_info is None or client.in_unit or (client.proxy is None and not client.origin_id):
            return None
        if any(len(arg) == len(b"INFO") and arg.upper() == b"INFO" for arg in argv):
            sections = (b"all", *sections)
        return self._cluster_info.refresh(client, sections) if sections else None

    def _register(self, module: LoadedModule) -> None:
        assert self._table is not None, "bind comes first"
        self._table.add(hung_together(module.commands))
        self.by_name[module.name] = module
        self._changed()

    def _changed(self) -> None:
        assert self._table is not None, "bind comes first"
        self._acl.bind(self._table)

    # Unloading

    def unload(self, name: bytes) -> None:
        """Unloads a module. Raises ModuleError."""
        module = self.by_name.get(name)
        if module is None:
            raise ModuleError("no such module with that name")
        if any(self._waits_in(module, client) for client in self._clients):
            raise ModuleError(
                "the module has blocked clients. Please wait for them to be unblocked and try again"
            )
        on_unload = module.source.hook("on_unload")
        if on_unload is not None:
            with others_code("on_unload raised"):
                on_unload()
        gone = set(module.commands)
        for client in self._clients:
            if any(each in gone for each, _ in client.queued_requests()):
                client.break_transaction()
        assert self._table is not None, "bind comes first"
        self._table.remove(command.name for command in module.holders)
        del self.by_name[name]
        module.source.forget()
        self._changed()
        self._log.notice(f"Module {module.source.name} unloaded")

    def _waits_in(self, module: LoadedModule, client: Client) -> bool:
        return client.blocked is not None and client.last_command in module.commands

    # Reporting

    def listing(self, encoder: Encoder) -> bytes:
        """The module list for MODULE LIST and HELLO. It includes the built-in modules."""
        if not self.by_name:
            return _without_modules(encoder)
        modules = [
            _described(encoder, module.name, module.source.version, module.path, module.args)
            for module in self.by_name.values()
        ]
        return array([*modules, *_built_in(encoder)])

    def info(self) -> Provider:
        """INFO modules, including the built-in ones."""
        return If(Size(self.by_name), lambda: _info(self.by_name.values()), _info(()))

    def _config_lines(self) -> Iterator[bytes]:
        for module in self.by_name.values():
            args = (arg if _PLAIN.fullmatch(arg) else quote(arg) for arg in (module.path, *module.args))
            yield b" ".join([b"loadmodule", *args])


def _set(source: ModuleFile, settings: Mapping[bytes, bytes]) -> None:
    """Applies the given values to the module's SETTINGS. Raises ModuleError."""
    for full_name, value in settings.items():
        holder, _, name = full_name.decode("utf-8", "replace").partition(".")
        if holder != source.name or name not in source.settings:
            raise ModuleError(f"it has no setting {holder}.{name}")
        source.settings[name] = value.decode("utf-8", "surrogateescape")
    if source.settings:
        source.python.SETTINGS.update(source.settings)


def _built_in(encoder: Encoder) -> list[bytes]:
    return [_described(encoder, each.name.encode(), each.version, b"", []) for each in BUILT_IN_MODULES]


@cache
def _without_modules(encoder: Encoder) -> bytes:
    return array(_built_in(encoder))


def _described(encoder: Encoder, name: bytes, version: int, path: bytes, args: Sequence[bytes]) -> bytes:
    return encoder.map(
        [
            (bulk(b"name"), bulk(name)),
            (bulk(b"ver"), number(version)),
            (bulk(b"path"), bulk(path)),
            (bulk(b"args"), bulks(args)),
        ]
    )


def _info(loaded: Iterable[LoadedModule]) -> Fields:
    modules: list[BuiltInModule | ModuleFile] = [*BUILT_IN_MODULES, *(module.source for module in loaded)]
    return [
        ("module", f"name={each.name},ver={each.version},api={_API},filters=0,usedby=[],using=[],options=[]")
        for each in modules
    ]
