"""The copies that a node keeps of its data before a doubtful full sync (`node.replication.data_loss`).

A copy is named by a prefix, and the name of the snapshot or of the AOF's directory. It stays until the
operator deletes it, except that the last prefix is used again when all are taken. Hard links suffice, because
a full sync writes new files. A further copy must leave room on the disk for those, or it is not made.
"""

import errno
import os
import shutil
from contextlib import suppress

from node.config import table as directives
from node.context import NodeContext
from node.formats.kept_names import KEPT_PREFIXES
from node.persistence import files
from node.persistence.aof.errors import AofError
from node.persistence.aof.service import Aof
from node.persistence.snapshot import Snapshots


class KeptFiles:
    """Makes the copies, and knows which there are."""

    def __init__(self, context: NodeContext, *, snapshots: Snapshots, aof: Aof) -> None:
        self._config = context.config
        self._log = context.log
        self._snapshots = snapshots
        self._aof = aof
        self._kept = self._find()

    def _find(self) -> list[str]:
        return [path for prefix in KEPT_PREFIXES for path in self._paths(prefix) if os.path.exists(path)]

    def _paths(self, prefix: str) -> tuple[str, str]:
        """Of a kept snapshot, and of a kept AOF."""
        config = self._config
        snapshot, aof = config[directives.DBFILENAME], config[directives.APPENDDIRNAME]
        return config.resolve(prefix + snapshot), config.resolve(prefix + aof)

    def shown(self) -> str | None:
        """The paths of the copies that the operator has not deleted, for INFO."""
        return ",".join(filter(os.path.exists, self._kept)) or None if self._kept else None

    def keep(self, *, is_saved: bool) -> None:
        """Keeps the data, if the node has persistence. A failure is only logged: the shard needs its replica.

        `is_saved`: the data has not changed since it was loaded. Otherwise, without an AOF, this blocks the
        server as SAVE does.
        """
        if not (self._aof.is_on or self._config[directives.SAVE]):
            return
        earlier = self._find()
        free = (paths for paths in map(self._paths, KEPT_PREFIXES) if not set(paths) & set(earlier))
        snapshot, aof = next(free, self._paths(KEPT_PREFIXES[-1]))
        kept, other = (aof, snapshot) if self._aof.holds_all else (snapshot, aof)
        try:
            if earlier and shutil.disk_usage(earlier[-1]).free < 2 * _size_bytes(earlier[-1]):
                raise OSError(errno.ENOSPC, "the earlier copies leave too little disk space")
            if self._aof.holds_all:
                self._link_aof(kept)
            else:
                self._keep_snapshot(kept, is_saved=is_saved)
        except (OSError, AofError) as error:
            self._log.warning(f"The master may lack data that cannot be kept here: {files.reason_of(error)}")
            return
        _remove(other)
        self._kept = self._find()
        replacing = ", in place of the previous copy" if kept in earlier or other in earlier else ""
        self._log.warning(f"The master may lack data that is here, so that is kept as {kept}{replacing}")

    def _link_aof(self, kept: str) -> None:
        self._aof.writer.write_out()
        self._aof.hold_files()
        links = self._aof.directory.keep_aside()
        _remove(kept)
        os.rename(links, kept)

    def _keep_snapshot(self, kept: str, *, is_saved: bool) -> None:
        temporary = self._config.resolve(f"temp-{os.path.basename(kept)}")
        _remove(temporary)
        if is_saved:
            with suppress(OSError):  # a file system without links
                os.link(self._config.resolve(self._config[directives.DBFILENAME]), temporary)
        if not os.path.exists(temporary):
            content = self._snapshots.rdb(compress=self._config[directives.RDBCOMPRESSION])
            files.write(temporary, self._snapshots.at_once(content), incremental_fsync=True)
        files.publish(temporary, kept)
        _remove(temporary)  # a rename leaves it if both names have one file


def _size_bytes(path: str) -> int:
    if not os.path.isdir(path):
        return os.path.getsize(path)
    return sum(os.path.getsize(os.path.join(path, name)) for name in os.listdir(path))


def _remove(path: str) -> None:
    shutil.rmtree(path, ignore_errors=True)
    with suppress(OSError):
        os.unlink(path)
