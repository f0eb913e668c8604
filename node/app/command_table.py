"""Builds the command table: binds the handlers' services, the ACL rules, and renamed commands."""

import os
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from node.acl.files import AclFileError
from node.acl.service import Acl
from node.app.process import CannotStartError
from node.commands import load_all, load_for_sentinels
from node.config.file import ConfigFileError, ConfigLine
from node.dispatch.vsim_jobs import VsimHandler, VsimJobs
from node.engine.command import EngineHandler
from node.key_migration.restore_jobs import COMMANDS as RESTORES
from node.key_migration.restore_jobs import RestoreJobs
from node.key_migration.restoring import RestoreHandler
from node.modules.loader import ModuleError
from node.modules.service import Modules
from node.observe.access import AccessRecorder
from node.registry.registry import CommandTable, freeze
from node.registry.renames import RenameError, rename
from node.registry.spec import DECLARED, FOR_SENTINELS, CommandSpec

_ALSO_FOR_SENTINELS = frozenset(
    (b"ACL", b"AUTH", b"CLIENT", b"COMMAND", b"HELLO", b"PING", b"PSUBSCRIBE", b"PUNSUBSCRIBE", b"SHUTDOWN")
    + (b"SUBSCRIBE", b"UNSUBSCRIBE")
)


def command_table(
    services: Iterable[object],
    lines: Mapping[str, Sequence[ConfigLine]],
    acl: Acl,
    modules: Modules,
    *,
    as_sentinel: bool,
) -> CommandTable:
    """All commands, or a sentinel's, bound to `services`. `lines` holds the configuration's `user`,
    `rename-command` and `loadmodule` lines, and module settings.

    Raises ConfigFileError, and CannotStartError for an invalid user.
    """
    load_all()
    by_type: Mapping[type, Any] = {type(service): service for service in services}
    table = freeze(_of_sentinels() if as_sentinel else DECLARED, by_type)
    for command in table.commands.values():
        if type(command.spec.handler) is not EngineHandler:
            continue
        if command.name in RESTORES:
            command.run = RestoreHandler(by_type[RestoreJobs], by_type[AccessRecorder], command)
        elif command.spec.waits:
            command.run = VsimHandler(by_type[VsimJobs], command)
    acl.bind(table)
    if renames := lines.get("rename-command", ()):
        _rename(table, renames)
    modules.bind(table, by_type)
    _load_modules(modules, lines)
    try:
        acl.load_at_start(lines.get("user", ()))
    except AclFileError as error:
        raise CannotStartError(f"Aborting startup because of ACL errors: {error}") from None
    return table


def _of_sentinels() -> list[CommandSpec]:
    load_for_sentinels()
    shared = [spec for spec in DECLARED if spec.name.partition(b"|")[0] in _ALSO_FOR_SENTINELS]
    return [*shared, *FOR_SENTINELS]


def _load_modules(modules: Modules, lines: Mapping[str, Sequence[ConfigLine]]) -> None:
    """Must run before users are read, whose rules may name module commands. Raises ConfigFileError."""
    settings = {name.encode(): several[-1] for name, several in lines.items() if "." in name}
    # Skip duplicates: CONFIG REWRITE copies loadmodule from includes and the command line to the main file.
    for line in {os.path.abspath(line.args[1]): line for line in lines.get("loadmodule", ())}.values():
        try:
            modules.load(line.args[1], line.args[2:], lambda name: _settings_of(name, settings))
        except ModuleError as error:
            raise ConfigFileError(f"Can't load module: {error}", line) from None
    for name, line in settings.items():
        if name.partition(b".")[0] not in modules.by_name:
            raise ConfigFileError("This setting belongs to a module that no loadmodule line loads", line)


def _settings_of(module: bytes, lines: Mapping[bytes, ConfigLine]) -> Mapping[bytes, bytes]:
    return {name: b" ".join(line.args[1:]) for name, line in lines.items() if name.startswith(module + b".")}


def _rename(table: CommandTable, lines: Sequence[ConfigLine]) -> None:
    for line in lines:
        try:
            _, name, new_name = line.args
            rename(table, name, new_name)
        except ValueError:
            raise ConfigFileError("Bad directive or wrong number of arguments", line) from None
        except RenameError as refused:
            raise ConfigFileError(str(refused), line) from None
