"""`ctl cluster archive` in a process of its own, which a test can kill.

with Archiver(tmp_path / "backups", "--addr", cluster.nodes[0].address) as archiver:
    ...  # write
    moment = archiver.moment()
    ...  # write more, then restore with `--at as_argument(moment)`
"""

import signal
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Self

import trio

from ctl.backup.execute.archive.reader import open_archive
from ctl.backup.execute.store import ObjectStore
from ctl.backup.plan.archive.index import ArchiveIndex
from ctl.backup.plan.archive.records import Record
from ctl.errors import CtlError
from shoal.testing.forks import Fork, ctl_server
from waiting import TIMEOUT_S, wait_until


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def as_argument(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="milliseconds")


class ArchiveFolder:
    """Reads an archive while it grows."""

    def __init__(self, folder: Path, store: ObjectStore | None = None) -> None:
        self.folder = folder
        self._store = store or ObjectStore()

    def index(self) -> ArchiveIndex:
        async def read() -> ArchiveIndex:
            async with open_archive(self.folder, self._store) as archive:
                return archive.index

        return trio.run(read)

    def records(self) -> list[Record]:
        """From the oldest starting point on."""

        async def read() -> list[Record]:
            async with open_archive(self.folder, self._store) as archive:
                return [record async for record in archive.records(archive.index.starting_points[0])]

        return trio.run(read)

    def moment(self) -> int:
        """A restorable Unix time in ms, with all writes made before this call and none made after it.

        That takes two checkpoints, since the first may have read its offsets before the call.
        """
        return self.wait_beyond(self.wait_beyond(now_ms()))

    def wait_beyond(self, time_ms: int) -> int:
        """The latest restorable time, once it is after `time_ms`."""
        return wait_until(lambda: self._later_ms(time_ms), "the archive catches up", not_yet=CtlError)

    def _later_ms(self, time_ms: int) -> int:
        return max((each.last_ms for each in self.index().periods if each.last_ms > time_ms), default=0)


class Archiver(ArchiveFolder):
    """`options` name the cluster. Entering starts it, and waits until there is something to restore."""

    def __init__(self, folder: Path, *options: object, store: ObjectStore | None = None) -> None:
        """`store` is only for reading the archive here; ctl gets its commands from `options`."""
        super().__init__(folder, store)
        self._command = ["cluster", "archive", str(folder), *map(str, options)]
        self._log = folder.with_name(f"{folder.name}.log")

    def __enter__(self) -> Self:
        self.start()
        try:
            self.moment()
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        assert "Traceback" not in self.output, self.output

    def start(self) -> None:
        with self._log.open("a") as log:
            self.process = Fork(ctl_server(), self._command, [log.fileno()] * 2, str(self._log.parent))

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def stop(self) -> int:
        """Ctrl-C. Returns the exit status."""
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(TIMEOUT_S)

    @property
    def output(self) -> str:
        """Standard output and error of all its runs."""
        return self._log.read_text()

    def wait_beyond(self, time_ms: int) -> int:
        try:
            return super().wait_beyond(time_ms)
        except AssertionError as failed:
            raise AssertionError(f"{failed}\n{self.output[-3000:]}") from failed

    def _later_ms(self, time_ms: int) -> int:
        assert self.process.poll() is None, "the archiver has exited"
        return super()._later_ms(time_ms)
