"""Preallocated space at the end of a text file, for lines that must survive a killed process.

Lines are copied into a memory mapping of the file, which costs no system call and, above all, no wait. A
`write` extends the file, so it waits for any file system commit in progress: up to a tenth of a second while
others sync. The unused space consists of empty lines.
"""

import os
from mmap import PAGESIZE, mmap

RESERVE_BYTES = 64 * 1024


class PreallocatedSpace:
    """Space after the current contents of `descriptor`'s file, which must be open for reading and writing.

    Raises OSError if the space cannot be allocated.
    """

    def __init__(self, descriptor: int) -> None:
        end = os.fstat(descriptor).st_size
        if os.pwrite(descriptor, b"\n" * RESERVE_BYTES, end) != RESERVE_BYTES:
            raise OSError("no room")
        start = end - end % PAGESIZE
        self._memory = mmap(descriptor, end - start + RESERVE_BYTES, offset=start)
        self._at = end - start

    def add(self, lines: bytes) -> bool:
        """Returns False, and adds nothing, unless the lines fit with an empty line after them."""
        end = self._at + len(lines)
        if end >= len(self._memory):
            return False
        self._memory[self._at : end] = lines
        self._at = end
        return True

    def close(self) -> None:
        """Unmaps the space; the lines stay in the file."""
        self._memory.close()
