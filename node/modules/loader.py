"""Runs a module's file and validates its declarations for the command table.

The file runs as a Python module under a unique name, so two files with the same name do not collide and a
changed file is read again. Its `@command` declarations are moved out of `node.registry.spec.DECLARED`, which
keeps only the node's own. Nothing is registered here, so a module that raises or declares something invalid
changes nothing.
"""

import inspect
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from importlib.machinery import ModuleSpec, SourceFileLoader
from itertools import count
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple

from node.config.redis_modules import is_built_in
from node.registry.command import Command
from node.registry.keyspec import Index, KeyNum, KeySpec, Range
from node.registry.registry import CommandTable
from node.registry.spec import DECLARED, CommandSpec, Flag, Route

_numbers = count(1)


class ModuleError(Exception):
    """A module cannot be loaded or unloaded; the text says why."""


class ModuleFile(NamedTuple):
    """A module file that has been run. `settings` are its settings, with their defaults unless overridden."""

    name: str
    version: int
    specs: Sequence[CommandSpec]
    settings: dict[str, str]
    python: ModuleType
    text: bytes

    def hook(self, name: str) -> Callable[..., object] | None:
        """Returns the module's `on_load` or `on_unload`, if it has one. Raises ModuleError."""
        found = getattr(self.python, name, None)
        if found is not None and not callable(found):
            raise ModuleError(f"{name} is not a function")
        return found

    def forget(self) -> None:
        sys.modules.pop(self.python.__name__, None)


def read(path: Path) -> ModuleFile:
    """Runs the file. Raises ModuleError, leaving nothing behind."""
    if is_built_in(bytes(path)):
        raise ModuleError(f"{path.name} is built in, and need not be loaded")
    if {".so", ".dylib"} & {*path.suffixes}:
        raise ModuleError(
            f"{path.name} is a compiled module, and Shoal loads only modules written in Python. "
            "If no client needs it, remove it from the configuration"
        )
    try:
        text = path.read_bytes()
    except OSError as error:
        raise ModuleError(f"{path}: {error.strerror}") from None
    python = ModuleType(f"shoal_module_{next(_numbers)}")
    python.__file__ = str(path)
    # From Python 3.15 on, a traceback warns of a module without a loader.
    python.__spec__ = ModuleSpec(python.__name__, SourceFileLoader(python.__name__, str(path)))
    before = len(DECLARED)
    sys.modules[python.__name__] = python
    try:
        with others_code("it raised"):
            exec(compile(text, str(path), "exec"), python.__dict__)
        return _source(python, path, text, DECLARED[before:])
    except BaseException:
        del sys.modules[python.__name__]
        raise
    finally:
        del DECLARED[before:]


@contextmanager
def others_code(what: str) -> Iterator[None]:
    """Turns anything that a module's code raises, even SystemExit, into a ModuleError with its line."""
    try:
        yield
    except ModuleError:
        raise
    except (Exception, SystemExit) as error:  # the module's fault, whatever it is
        raise ModuleError(f"{what} {described(error)}") from error


def described(failed: BaseException) -> str:
    """An exception on one line: its type, its text, and the last line of the module in its traceback."""
    text = f"{type(failed).__name__}: {failed}" if str(failed) else type(failed).__name__
    trace, line = failed.__traceback__, None
    while trace is not None:
        if trace.tb_frame.f_globals.get("__name__", "").startswith("shoal_module_"):
            line = trace.tb_lineno
        trace = trace.tb_next
    text = text.replace("\r", " ").replace("\n", " ")
    return text if line is None else f"{text} (line {line})"


def _source(python: ModuleType, path: Path, text: bytes, specs: Sequence[CommandSpec]) -> ModuleFile:
    name = getattr(python, "NAME", path.stem)
    version = getattr(python, "VERSION", 1)
    settings = getattr(python, "SETTINGS", {})
    if type(name) is not str or not name.isascii() or not name.replace("-", "_").isidentifier():
        raise ModuleError("NAME must be a str of letters, digits, - and _")
    if type(version) is not int:
        raise ModuleError("VERSION must be an int")
    if type(settings) is not dict or not all(type(word) is str for pair in settings.items() for word in pair):
        raise ModuleError("SETTINGS must be a dict of str to str")
    if not specs:
        raise ModuleError("it declares no command")
    return ModuleFile(name, version, specs, dict(settings), python, text)


# Validating declarations


def check(specs: Sequence[CommandSpec], table: CommandTable, categories: Sequence[str]) -> None:
    """Raises ModuleError at the first declaration that the table cannot take."""
    new: set[bytes] = set()
    for spec in specs:
        try:
            _check_form(spec, categories)
            if b"|" not in spec.name and table.is_taken(spec.name):
                raise ModuleError("a command of this name already exists")
            if spec.name in new:
                raise ModuleError("it is declared twice")
            holder = spec.name.partition(b"|")[0]
            if holder != spec.name and holder not in new:
                raise ModuleError(f"no container {holder.decode()} is declared above it")
        except ModuleError as error:
            raise ModuleError(f"{_shown(spec.name)}: {error}") from None
        new.add(spec.name)


def _shown(name: Any) -> str:
    return name.decode("utf-8", "backslashreplace") if type(name) is bytes else repr(name)


def _check_form(spec: CommandSpec, categories: Sequence[str]) -> None:
    name: Any = spec.name
    if type(name) is not bytes:
        raise ModuleError("the name of a command must be bytes")
    if not name or name != name.upper() or not all(0x21 <= byte <= 0x7E for byte in name):
        raise ModuleError("the name of a command must be printable ASCII in upper case")
    arity: Any = spec.arity
    if type(arity) is not int or arity == 0 or abs(arity) < (2 if b"|" in name else 1):
        raise ModuleError("invalid arity: it counts the command and subcommand names; negative is a minimum")
    flags: Any = spec.flags
    if type(flags) is not int:
        raise ModuleError("flags must come from node.modules.api, joined by |")
    if spec.flags & Flag.WRITE and spec.flags & Flag.READONLY:
        raise ModuleError("a command cannot be both WRITE and READONLY")
    if spec.route not in (None, Route.ANYWHERE, Route.HERE, Route.ONE_NODE):
        raise ModuleError("its route must be Route.ANYWHERE, Route.HERE or Route.ONE_NODE")
    for category in spec.categories:
        if category not in categories:
            raise ModuleError(f"there is no category {category}")
    for each in spec.keys:
        _check_keys(each, arity)
    if spec.handler is not None:
        _check_signature(spec)


def _check_keys(spec: Any, arity: int) -> None:
    if not isinstance(spec, KeySpec):
        raise ModuleError("keys must be declared with key(), keys() or counted_keys()")
    if not isinstance(spec.begin, Index):
        return
    last = spec.begin.index
    if isinstance(spec.find, Range):
        last += max(spec.find.last, 0)
    if last < 1 or (last >= abs(arity) and not isinstance(spec.find, KeyNum)):
        raise ModuleError(f"argument {last} is declared as a key, but the arity does not guarantee it")


def _check_signature(spec: CommandSpec) -> None:
    assert spec.handler is not None
    given = [*spec.needs, "call", "argv"]
    try:
        inspect.signature(spec.handler).bind(*given)
    except TypeError, ValueError:
        raise ModuleError(f"its handler must take {len(given)} arguments") from None
    if inspect.iscoroutinefunction(spec.handler):
        raise ModuleError("its handler must not be async: handlers cannot await")


def hung_together(commands: Sequence[Command]) -> dict[bytes, Command]:
    """The commands by name, with subcommands attached to their containers."""
    by_name: dict[bytes, Command] = {}
    for command in commands:
        holder, _, sub = command.name.partition(b"|")
        if not sub:
            by_name[command.name] = command
            continue
        container = by_name[holder]
        if container.subcommands is None:
            container.subcommands = {}
        container.subcommands[sub] = command
    return by_name
