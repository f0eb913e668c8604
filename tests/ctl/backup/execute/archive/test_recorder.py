"""The archiver's memory while the disk is slow."""

import os
import threading
from pathlib import Path

import pytest
import trio
import trio.testing

from ctl.backup.execute.archive.recorder import UNFLUSHED_BYTES_MAX, Recorder
from ctl.backup.execute.archive.writer import open_writer
from ctl.backup.execute.store import ObjectStore
from ctl.backup.plan.archive.records import Chunk, Position
from waiting import TIMEOUT_S

PIECE = bytes(1 << 20)


async def test_a_link_waits_for_a_stalled_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def receive() -> None:
        for offset in range(0, 3 * UNFLUSHED_BYTES_MAX, len(PIECE)):
            await recorder.add_chunk(Chunk(Position("a", offset), PIECE))

    disk_works = threading.Event()
    async with open_writer(tmp_path, ObjectStore(), print) as writer, trio.open_nursery() as nursery:
        recorder = Recorder(writer, print)
        monkeypatch.setattr(os, "fsync", lambda _: disk_works.wait(TIMEOUT_S))
        nursery.start_soon(receive)
        await trio.testing.wait_all_tasks_blocked()
        stalled_at = recorder.end_of("a")
        disk_works.set()
    assert stalled_at == UNFLUSHED_BYTES_MAX + len(PIECE)
    assert recorder.end_of("a") == 3 * UNFLUSHED_BYTES_MAX
