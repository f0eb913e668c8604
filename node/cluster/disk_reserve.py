"""Disk space that a node holds back, so that it can replace nodes.conf on a full disk.

It would otherwise have to exit, just when its data may be in memory alone. The space belongs to a file
without a name, so the system frees it however the process ends.
"""

import os
from contextlib import suppress

from node.base.folder import Folder

_STEP_BYTES = 16 << 10
_SPARE_BYTES = 8 * _STEP_BYTES  # other writers may take some of what is released


class DiskReserve:
    def __init__(self, folder: Folder) -> None:
        self._folder = folder
        self._descriptor = -1
        self._size_bytes = 0

    def fill(self, file_bytes: int, unused_name: str) -> None:
        """Grows as far as the disk allows, until it has room for a file of twice that size."""
        missing_bytes = 2 * file_bytes + _SPARE_BYTES - self._size_bytes
        if missing_bytes < _STEP_BYTES:
            return
        with suppress(OSError):
            if self._descriptor < 0:
                directory = self._folder.descriptor()
                self._descriptor = os.open(unused_name, os.O_WRONLY | os.O_CREAT, 0o600, dir_fd=directory)
                os.unlink(unused_name, dir_fd=directory)
            filling = os.urandom(missing_bytes)  # some file systems compress
            self._size_bytes += os.pwrite(self._descriptor, filling, self._size_bytes)

    def release_some(self) -> bool:
        """Returns False if nothing is left."""
        if self._size_bytes:
            self._size_bytes = max(self._size_bytes - _STEP_BYTES, 0)
            with suppress(OSError):
                os.ftruncate(self._descriptor, self._size_bytes)
                return True
        return False

    def close(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
        self._descriptor, self._size_bytes = -1, 0
