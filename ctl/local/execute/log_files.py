"""Reads the tails of log files and follows them."""

from collections.abc import AsyncGenerator, Mapping
from pathlib import Path

from ctl.core.execute.connect.polling import Polling

TAIL_BLOCK_BYTES = 64 * 1024


def tail(path: Path, line_count: int) -> tuple[list[str], int]:
    """The last lines, and the file's size when they were read. A missing file counts as empty."""
    try:
        with path.open("rb") as file:
            size = start = file.seek(0, 2)
            data = b""
            while start > 0 and data.count(b"\n") <= line_count:
                step = min(TAIL_BLOCK_BYTES, start)
                start -= step
                file.seek(start)
                data = file.read(step) + data
    except FileNotFoundError:
        return [], 0
    lines = data.decode(errors="replace").splitlines()
    return lines[-line_count:] if line_count else [], size


async def follow(paths: Mapping[str, Path], sizes: dict[str, int]) -> AsyncGenerator[tuple[str, str]]:
    """Yields (name, line) for every line written after `sizes`, for ever. A file that shrank is reread."""
    rest = dict.fromkeys(paths, b"")
    async for _ in Polling():
        for name, path in paths.items():
            data, sizes[name] = read_from(path, sizes[name])
            *lines, rest[name] = (rest[name] + data).split(b"\n")
            for line in lines:
                yield name, line.decode(errors="replace")


def read_from(path: Path, offset: int) -> tuple[bytes, int]:
    """The bytes after `offset`, and the file's size; the whole file if it has shrunk."""
    try:
        with path.open("rb") as file:
            if file.seek(0, 2) < offset:
                offset = 0
            file.seek(offset)
            data = file.read()
    except FileNotFoundError:
        return b"", 0
    return data, offset + len(data)
