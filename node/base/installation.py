"""Imports whole packages, and explains an import that fails.

A new version may be installed under a running process. So one that runs for long imports all that it may need
while it starts.
"""

import os
from importlib import import_module
from pkgutil import iter_modules


def explain(failed: ImportError) -> str:
    """A one-line message for the user who started the program."""
    what = str(failed).replace(os.linesep, " ") or "a module cannot be loaded"
    return f"Shoal cannot run: {what}. Install Shoal again (in a clone: make clean up)"


def load_packages(*names: str, recursive: bool = True) -> None:
    """Imports packages with all their modules, in alphabetical order. A name may also be a module's."""
    for name in names:
        for module in iter_modules(getattr(import_module(name), "__path__", ()), f"{name}."):
            if recursive or not module.ispkg:
                load_packages(module.name)
