"""Decides between the snapshot and an AOF that was left behind while `appendonly` was off.

File times cannot decide: files get copied, and nodes may share a directory. So a snapshot has an aux field,
which other servers skip. It names the AOF by a fingerprint, and counts only while the AOF still matches it.

| field          | the node that saved the snapshot              | a start with `appendonly yes`       |
|----------------|-----------------------------------------------|-------------------------------------|
| `with AOF`     | was writing that AOF, and then exited         | loads the AOF                       |
| `after AOF`    | had all of its data, and went on without it   | loads the snapshot, keeps the AOF   |
| `beside AOF N` | never loaded it, but took writes on port N    | fails, unless it is on another port |
| `of ID`        | was writing the AOF with that ID              | loads the AOF                       |

Any other snapshot is ignored, as in Redis. But if no directive has asked for the AOF, whoever has just put a
snapshot there expects it to be loaded. So the node then refuses to start.
"""

import hashlib
import os
import re
from contextlib import suppress
from itertools import takewhile

from node.config import table as directives
from node.context import NodeContext
from node.formats import aof_manifest as manifests
from node.formats.rdb.errors import RdbError
from node.formats.rdb.file import Aux, RdbReader
from node.formats.stream_marks import USAGE
from node.persistence.aof.directory import AofDirectory
from node.persistence.aof.errors import AofError
from node.persistence.aof.positions import TAG
from node.persistence.snapshot import LINEAGE_FIELD, StreamPosition

SAMPLE_BYTES = 4096

_final_positions = re.compile(rb"(#(%b|%b)[-0-9a-f: ]*\r\n)+\Z" % (TAG, USAGE))


class Lineage:
    """Tracks how the data in memory relates to the AOF on disk."""

    def __init__(self, context: NodeContext, directory: AofDirectory) -> None:
        self._config = context.config
        self._changes = context.changes
        self._directory = directory
        self._after = self._beside = b""  # the field, if that relation holds
        self._has_diverged = False

    def start(self) -> bool:
        """Compares the files at startup; True if the snapshot supersedes the AOF. Raises AofError."""
        config = self._config
        if not (aof := _fingerprint(self._directory)):
            return False
        path = config.resolve(config[directives.DBFILENAME])
        field, after = _saved_field(path), b"after %b" % aof
        self._beside = b"beside %b %d" % (aof, config[directives.PORT] or config[directives.TLS_PORT])
        self._has_diverged = field == self._beside
        if self._has_diverged and config[directives.APPENDONLY]:
            raise AofError(
                f"The snapshot {path} is newer than the AOF in {self._directory.path}, but was saved with "
                "appendonly off by a node that had not loaded that AOF. Each may have writes that the other "
                "lacks. Move away the one that you do not want, and start again."
            )
        if field in (after, b"with %b" % aof):
            self._after = after
        return field == after

    def exit_position(self) -> StreamPosition | None:
        """The final snapshot's position, if the AOF had the same data and has not been edited since."""
        aux = _saved_aux(self._config.resolve(self._config[directives.DBFILENAME])) if self._after else {}
        return StreamPosition.parse(aux)

    def require_no_later_snapshot(self, aof_id: str, written_s: float) -> None:
        """For an AOF that was loaded. Raises AofError."""
        path = self._config.resolve(self._config[directives.DBFILENAME])
        if directives.APPENDONLY not in self._config.implied or not os.path.isfile(path):
            return
        is_own = self._after or _saved_field(path) == field_of(aof_id)
        if not is_own and os.path.getmtime(path) > written_s:
            raise AofError(
                f"The snapshot {path} is newer than the AOF in {self._directory.path}, and was not saved "
                "from it. Move away the one that you do not want, and start again."
            )

    def supersede(self) -> None:
        """Records that memory has all that the AOF holds, and that later changes do not go there."""
        aof = _fingerprint(self._directory)
        self._after, self._beside = aof and b"after %b" % aof, b""

    def diverge(self) -> None:
        """Records that a full sync has replaced the data."""
        self._has_diverged = True

    def field_with_aof(self) -> bytes:
        """The field for a snapshot of exactly the data that the AOF has now."""
        aof = _fingerprint(self._directory)
        return aof and b"with %b" % aof

    def field_without_aof(self) -> bytes:
        """The field for a snapshot while the AOF is off; empty if there is nothing to say."""
        return self._after or (self._beside if self._has_diverged or self._changes.total else b"")


def field_of(aof_id: str) -> bytes:
    """The field for a snapshot while the AOF grows."""
    return b"of %b" % aof_id.encode()


def _fingerprint(directory: AofDirectory) -> bytes:
    """Hashes the name, size and both ends of each file. Empty if there is no readable AOF.

    Positions and marks at the end do not count, because they may be added after the final save.
    """
    digest = hashlib.blake2b(digest_size=16)
    with suppress(OSError, manifests.ManifestError):
        if (manifest := manifests.read(directory.manifest_path)) is None:
            return b""
        for file in manifest.files:
            digest.update(os.fsencode(file.name))
            if os.path.isfile(path := directory.path_of(file)):
                digest.update(_sample(path))
        return digest.hexdigest().encode()
    return b""


def _sample(path: str) -> bytes:
    with open(path, "rb") as file:
        start = file.seek(max(0, file.seek(0, os.SEEK_END) - SAMPLE_BYTES))
        size = start + len(_final_positions.sub(b"", file.read(SAMPLE_BYTES)))
        length = min(size, SAMPLE_BYTES)
        head, tail = (os.pread(file.fileno(), length, at) for at in (0, size - length))
        return b"%d:%b%b" % (size, head, tail)


def _saved_field(path: str) -> bytes:
    """The field in the snapshot's header; empty if there is none."""
    return _saved_aux(path).get(LINEAGE_FIELD, b"")


def _saved_aux(path: str) -> dict[bytes, bytes]:
    aux = {}
    if os.path.isfile(path):
        with suppress(OSError, RdbError), open(path, "rb") as file:
            for item in takewhile(lambda each: type(each) is Aux, RdbReader().feed(file.read(SAMPLE_BYTES))):
                if type(item) is Aux:
                    aux[item.name] = item.value
    return aux
