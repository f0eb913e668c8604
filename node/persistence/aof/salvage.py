"""Salvages an AOF that is damaged in the middle: reads the commands after the damage, and cuts the file.

Commands after the damage may depend on lost ones, so they cannot be run safely. A salvaged file therefore
ends where the damage starts, and the later files are removed from the manifest. Nothing is deleted: all that
is removed from the data set stays in the directory under another name.
"""

import mmap
import os
import re
import shutil
from collections import Counter
from collections.abc import Generator, Iterator, Sequence
from dataclasses import replace
from itertools import chain, count

from node.base.files import replacing, sync_directory
from node.formats import aof_manifest as manifests
from node.formats.aof_manifest import AofFile, Manifest
from node.formats.aof_scan import AofFormatError, AofScanner, CommandBatch, Request
from node.persistence.files import keep_aside

BLOCK_BYTES = 1 << 20
_command = re.compile(rb"\*\d{1,9}\r\n\$\d{1,10}\r\n")


def commands_behind(path: str, offset: int) -> Iterator[Request]:
    """Yields the intact commands from `offset` on, skipping any damage. Raises OSError."""
    with open(path, "rb") as file:
        if os.fstat(file.fileno()).st_size <= offset:
            return
        with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
            while found := _command.search(data, offset):
                offset = max((yield from _run_of_commands(data, found.start())), found.start() + 1)


def _run_of_commands(data: mmap.mmap, offset: int) -> Generator[Request, None, int]:
    """Yields consecutive commands; returns the offset at which to search for more."""
    scanner = AofScanner(offset)
    try:
        for start in range(offset, len(data), BLOCK_BYTES):
            for item in scanner.feed(data[start : start + BLOCK_BYTES]):
                if type(item) is CommandBatch:
                    yield from item.commands
    except AofFormatError:
        pass
    return scanner.offset


def count_commands(path: str, offset: int) -> Counter[str]:
    """Counts the intact commands from `offset` on, by name. Raises OSError."""
    return Counter(
        argv[0].upper().decode("ascii", "backslashreplace") for argv in commands_behind(path, offset)
    )


def tail_name(path: str, offset: int) -> str:
    """An unused file name for the tail that starts at `offset`."""
    names = (f"{path}.cut-{offset}{suffix}" for suffix in chain([""], (f"-{n}" for n in count(2))))
    return next(name for name in names if not os.path.exists(name))


def copy_tail(path: str, offset: int, new_path: str) -> None:
    """Copies the bytes from `offset` on into a new file. Raises OSError."""
    with open(path, "rb") as file, replacing(new_path) as copy:
        file.seek(offset)
        shutil.copyfileobj(file, copy, BLOCK_BYTES)


def cut(path: str, size_bytes: int) -> str:
    """Cuts the file to `size_bytes`; returns the name under which the original is kept. Raises OSError."""
    with open(path, "rb") as original, replacing(path) as good:
        left = size_bytes
        while left and (block := original.read(min(left, BLOCK_BYTES))):
            good.write(block)
            left -= len(block)
        return keep_aside(path)


def forget(manifest_path: str, manifest: Manifest, files: Sequence[AofFile]) -> list[str]:
    """Takes increments out of the manifest; returns the names under which they are kept.

    Raises OSError, ManifestError.
    """
    manifests.write(
        manifest_path,
        replace(manifest, increments=tuple(file for file in manifest.increments if file not in files)),
    )
    directory = os.path.dirname(manifest_path)
    kept = []
    for file in files:  # future increments will reuse their names
        path = os.path.join(directory, file.name)
        kept.append(keep_aside(path))
        os.unlink(path)
    sync_directory(directory)
    return kept
