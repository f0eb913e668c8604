"""A directory that is followed when it is renamed or moved, as a working directory is."""

import os
import weakref
from contextlib import suppress
from dataclasses import dataclass

from node.base.platform import path_of_descriptor

AnyPath = str | os.PathLike[str]
_FLAGS = os.O_RDONLY | os.O_DIRECTORY


class Folder:
    """One that cannot be opened keeps its path. One that is deleted gives way to the next at its path."""

    def __init__(self, path: str) -> None:
        self._descriptor = -1
        with suppress(OSError):
            self._descriptor = os.open(path, _FLAGS)
            weakref.finalize(self, os.close, self._descriptor).atexit = False
        self._path = self._first_path = path_of_descriptor(self._descriptor) or path

    @property
    def path(self) -> str:
        """Where it is now. The disk is asked only after a change."""
        if (found := path_of_descriptor(self._descriptor)) not in ("", self._path):
            with suppress(OSError):
                self._follow(found)
        return self._path

    @property
    def has_moved(self) -> bool:
        return self.path != self._first_path

    def descriptor(self) -> int:
        """For `dir_fd`, with which not even a move during the call matters."""
        _ = self.path
        return self._descriptor

    def _follow(self, found: str) -> None:
        if os.path.lexists(found):
            if os.path.samestat(os.stat(found), os.fstat(self._descriptor)):  # not so after an unmount
                self._path = found
        elif found == f"{self._path} (deleted)":
            descriptor = os.open(self._path, _FLAGS)
            os.dup2(descriptor, self._descriptor, inheritable=False)
            os.close(descriptor)


@dataclass(frozen=True, slots=True)
class PathIn:
    """A path relative to a folder, for work that takes a while. Each use finds the folder again."""

    folder: Folder
    name: str = ""

    def __fspath__(self) -> str:
        return os.path.join(self.folder.path, self.name) if self.name else self.folder.path

    __str__ = __fspath__
