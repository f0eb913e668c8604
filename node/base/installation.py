"""The installed modules: lists and finds them, and explains an import that fails.

A new version may be installed under a running node, which still has modules to import (`features.py`). So the
node records the size and modification time of each module's file when it starts, and refuses a file that has
changed since. The same record finds a module faster than Python's own search does.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from functools import cache
from importlib import import_module
from importlib.machinery import (
    EXTENSION_SUFFIXES,
    BuiltinImporter,
    ExtensionFileLoader,
    ModuleSpec,
    SourceFileLoader,
)
from typing import NamedTuple

MEND = "Install Shoal again (in a clone: make clean up)"

_PINNED = ("node", "gossip", "shoal")
_SUFFIXES = {suffix[1:] for suffix in (*EXTENSION_SUFFIXES, ".py")}


class ChangedFileError(ImportError):
    """A module's file was replaced or removed after the start."""


class _ModuleFile(NamedTuple):
    path: str
    version: tuple[int, int]
    package_folder: str  # empty unless the module is a package


def explain(failed: ImportError) -> str:
    """A one-line message for the user who started the program."""
    what = str(failed) or "a module cannot be loaded"
    return f"Shoal cannot run: {what.replace(os.linesep, ' ')}. {MEND}"


def pin_modules() -> None:
    """Makes this process import the server's modules only from the files that are installed now."""
    folders = [folder for name in _PINNED for folder in import_module(name).__path__]
    while folders:
        folders += (
            file.package_folder for file in _modules_in(folders.pop()).values() if file.package_folder
        )
    sys.meta_path.insert(sys.meta_path.index(BuiltinImporter), _PinnedFinder())


def load_packages(*names: str, recursive: bool = True) -> None:
    """Imports packages with all their modules, in alphabetical order. A name may also be a module's."""
    for name in names:
        for folder in getattr(import_module(name), "__path__", ()):
            for module, file in sorted(_modules_in(folder).items()):
                if not file.package_folder:
                    import_module(f"{name}.{module}")
                elif recursive:
                    load_packages(f"{name}.{module}")


class _PinnedFinder:
    def find_spec(
        self, name: str, folders: Sequence[str] | None, _target: object = None, /
    ) -> ModuleSpec | None:
        if not folders or name.partition(".")[0] not in _PINNED:
            return None
        file = _modules_in(folders[0]).get(name.rpartition(".")[2])
        if file is None:
            return None
        if _version_of(file.path) != file.version:
            raise ChangedFileError(f"{file.path} has changed since the node started", name=name)
        loader = SourceFileLoader if file.path.endswith(".py") else ExtensionFileLoader
        spec = ModuleSpec(name, loader(name, file.path), origin=file.path)
        spec.has_location = True
        if file.package_folder:
            spec.submodule_search_locations = [file.package_folder]
        return spec


@cache
def _modules_in(folder: str) -> dict[str, _ModuleFile]:
    """Returns the modules and packages of a folder by name, as they were at the first call."""
    modules = {}
    for entry in os.listdir(folder):
        name, _, suffix = entry.partition(".")
        if name and not name.startswith("__") and (suffix in _SUFFIXES or not suffix):
            package_folder = "" if suffix else f"{folder}/{name}"
            path = f"{folder}/{entry}" if suffix else f"{package_folder}/__init__.py"
            if version := _version_of(path):
                modules[name] = _ModuleFile(path, version, package_folder)
    return modules


def _version_of(path: str) -> tuple[int, int] | None:
    try:
        status = os.stat(path)
    except (FileNotFoundError, NotADirectoryError):
        return None
    return status.st_size, status.st_mtime_ns
