"""Quick imports, which take most of a short verb's time."""

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from types import ModuleType

RARELY_USED = (
    "_colorize", "bz2", "compression.zstd", "getpass", "hashlib", "hmac", "idna", "lzma", "secrets", "ssl",
    "statistics", "tempfile",
)  # fmt: skip
"""Slow modules that ctl or its libraries import for most verbs. Python 3.14 has no lazy imports."""


class _Deferred(ModuleType):
    """Stands for a module, which it imports when an attribute is read."""

    def __getattr__(self, name: str) -> object:
        if sys.modules.get(self.__name__) is self:
            del sys.modules[self.__name__]
        return getattr(import_module(self.__name__), name)


@contextmanager
def quick_imports() -> Iterator[None]:
    """Imports within it defer the `RARELY_USED` modules, and are never searched for garbage."""
    stand_ins = {name: _Deferred(name) for name in RARELY_USED if name not in sys.modules}
    sys.modules.update(stand_ins)
    gc.disable()
    try:
        yield
        gc.freeze()
    finally:
        gc.enable()
        for name in [name for name in stand_ins if sys.modules.get(name) is stand_ins[name]]:
            del sys.modules[name]
