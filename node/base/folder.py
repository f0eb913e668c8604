"""A directory that is followed when it is renamed or moved, as a working directory is."""

from __future__ import annotations

import os
import weakref
from contextlib import suppress

from node.base.platform import path_of_descriptor


class Folder:
    """One that cannot be opened, or has been deleted or unmounted, keeps its last path."""

    def __init__(self, path: str) -> None:
        self._path, self._real_path, self._descriptor = path, "", -1
        with suppress(OSError):
            self._descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
            weakref.finalize(self, os.close, self._descriptor).atexit = False
            self._real_path = path_of_descriptor(self._descriptor)

    @property
    def path(self) -> str:
        """Where it is now. The disk is asked only after a change."""
        if (real_path := path_of_descriptor(self._descriptor)) != self._real_path:
            with suppress(OSError):
                if os.path.samestat(os.stat(real_path), os.fstat(self._descriptor)):
                    self._path = real_path
            self._real_path = real_path
        return self._path
