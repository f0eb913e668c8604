"""The commands, one file per group. Importing a file declares its commands."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache
from importlib import import_module
from pkgutil import iter_modules

from node import engine
from node.registry.spec import DECLARED


@cache
def load_all() -> None:
    """Imports every file of this package, but not the packages in it, and all of the engine.

    Raises LookupError if a command without keys declares no route.
    """
    _load(__name__, __path__)
    for found in iter_modules(engine.__path__, f"{engine.__name__}."):
        module = import_module(found.name)
        if found.ispkg:
            _load(found.name, module.__path__)
    if missing := [spec.name.decode() for spec in DECLARED if spec.lacks_route]:
        raise LookupError(f"Commands without keys must declare a route: {', '.join(missing)}")


@cache
def load_for_sentinels() -> None:
    """Imports the commands that only a sentinel has."""
    from node.commands import sentinel_mode

    _load(sentinel_mode.__name__, sentinel_mode.__path__)


def _load(package: str, path: Iterable[str]) -> None:
    for module in iter_modules(path):
        if not module.ispkg:
            import_module(f"{package}.{module.name}")
