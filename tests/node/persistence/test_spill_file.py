"""A spill file returns all that was written, or fails."""

import os
import random
from contextlib import closing
from pathlib import Path

import pytest

from node.persistence.spill_file import SpillFile


async def test_partial_writes_are_completed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    rng = random.Random(1)
    parts = [rng.randbytes(rng.randrange(20)) for _ in range(2000)]
    whole = b"".join(parts)
    monkeypatch.setattr(os, "writev", lambda fd, some: os.write(fd, b"".join(some)[: rng.randint(1, 50)]))
    with closing(SpillFile(str(tmp_path))) as file:
        await file.write(7, parts)
        assert await file.read(7, len(whole)) == whole
        with pytest.raises(OSError, match="ended too soon"):
            await file.read(8, len(whole))
    with pytest.raises(OSError, match="closed"):
        await file.write(0, parts)
