"""A disk without threads for exports: a mock clock would jump ahead while a thread works."""

import errno
from collections.abc import Sequence

import pytest
import trio


class FakeDisk:
    """Replaces a spool's file. The operation named in `failing` raises OSError."""

    def __init__(self) -> None:
        self.data = bytearray()
        self.failing = ""
        self.write_s = 0.0
        self.is_closed = False

    async def write(self, offset: int, parts: Sequence[bytes]) -> None:
        await trio.sleep(self.write_s)
        self._check("write")
        self.data[offset:] = b"".join(parts)

    async def read(self, offset: int, size: int) -> bytes:
        await trio.lowlevel.checkpoint()
        self._check("read")
        return bytes(self.data[offset : offset + size])

    def close(self) -> None:
        self.is_closed = True

    def _check(self, operation: str) -> None:
        if operation == self.failing:
            raise OSError(errno.EIO, "Input/output error")


@pytest.fixture
def disk(monkeypatch: pytest.MonkeyPatch) -> FakeDisk:
    fake = FakeDisk()
    monkeypatch.setattr("node.persistence.spool.SpillFile", lambda _directory: fake)
    return fake
