"""The journal of a live import: all that it has put into the cluster, so that a new copy can replace it.

The file is a sequence of MessagePack records, in ctl's state directory:

    [FORMAT, source addresses, target node ids, selection]    first; identifies the import
    [run IDs]                                                 of the target's primaries
    [database, keys]                                          written before the keys are sent
    [database, keys, DELETED]                                 written once the import has deleted them
    [None, command]                                           removes a library or a search definition

A restart or a failover of those primaries may undo deletions, so the latest deleted names are kept. Other
records, which earlier versions wrote, are ignored.

A record that a kill has truncated is ignored, since its keys were not sent. A second file beside it
has the latest `History` of each source that the cluster has reached. A third has the ACL users that the
import has created. A cut-over renames the journal, since the source may be reopened and imported again.
"""

import os
import secrets
from collections import defaultdict, deque
from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import chain, islice
from pathlib import Path
from typing import Any

import msgpack

from ctl.backup.plan.selection import KeySelection
from ctl.changes.execute.journal.journal import state_directory
from ctl.errors import CtlError
from ctl.importing.plan import History
from ctl.snapshot import ClusterSnapshot
from ctl.sources.plan.origin import DataSource
from node.base.files import exists, replacing
from node.formats.batches.keys import KeyBatch
from node.formats.batches.names import NameTable

FORMAT = 1
SUFFIX, FINISHED_SUFFIX = ".import", ".imported"
DELETED = "deleted"
_PAIR = b"\x92"  # begins an array of two
RECORD_KEYS = 250_000
DELETED_KEYS = 1_000_000
"""How many deleted names of each database outlast a rewrite."""

Removal = tuple[bytes, ...]
"""The command that removes one library, index, alias or word of a dictionary."""


class ImportJournal:
    """Finds the journal of an earlier run, if there is one. All methods raise CtlError."""

    def __init__(self, origin: DataSource, target: ClusterSnapshot, selection: KeySelection) -> None:
        self._sources = {str(node) for node in (*origin.nodes, *origin.replicas)}
        self._targets = {member.node_id for member in target.members}
        self._selection = str(selection)
        self._run_ids = {each.view.info.get("run_id", "") for each in target.primaries if each.view}
        self._keys: dict[int, NameTable] | None = None
        self._deleted: dict[int, dict[bytes, None]] = defaultdict(dict)  # oldest first; loaded with `keys`
        self._deleted_count = 0
        self._definitions: set[Removal] | None = None
        self._directory = state_directory()
        paths = (sorted(self._directory.glob(f"*{suffix}")) for suffix in (SUFFIX, FINISHED_SUFFIX))
        self._earlier = earlier = next(filter(self._is_ours, chain(*paths)), None)
        self.exists = earlier is not None
        self.is_finished = earlier is not None and earlier.suffix == FINISHED_SUFFIX
        self.path = (earlier or self._directory / secrets.token_hex(8)).with_suffix(SUFFIX)
        self._users_path = self.path.with_suffix(".users")
        self._histories_path = self.path.with_suffix(".sources")

    def _is_ours(self, path: Path) -> bool:
        """One common node on each side is enough, since either may have changed its members."""
        match next(self._read(path), None):
            case [version, list(sources), list(targets), self._selection] if version == FORMAT:
                return not self._sources.isdisjoint(sources) and not self._targets.isdisjoint(targets)
        return False

    def _records(self) -> Iterator[Any]:
        if self._earlier is not None:
            yield from islice(self._read(self._earlier), 1, None)

    def _earlier_definitions(self) -> Iterator[Removal]:
        for record in self._records():
            if record[0] is None:
                yield from _removals_in(record[1])

    @property
    def definitions(self) -> set[Removal]:
        """The imported libraries and search definitions. Some may have been removed since."""
        if self._definitions is None:
            self._definitions = set(self._earlier_definitions())
        return self._definitions

    @property
    def keys(self) -> dict[int, NameTable]:
        """By database, the keys that the import has written and not deleted. Others are the cluster's own."""
        if self._keys is None:
            self._keys = defaultdict(NameTable)
            for record in self._records():
                match record:
                    case [int(db), keys]:
                        self._keys[db].update(keys)
                    case [int(db), keys, _]:
                        self._note_deleted(db, keys)
        return self._keys

    def _note_deleted(self, db: int, keys: Collection[bytes]) -> None:
        self.keys[db].difference_update(keys)
        deleted = self._deleted[db]
        for key in keys:
            deleted[key] = deleted.pop(key, None)

    def may_have_lost_deletions(self) -> bool:
        """Whether a primary of the cluster has restarted or failed over since the last run."""
        match next(self._records(), None):
            case [list(run_ids)]:
                return not self._run_ids.issuperset(run_ids)
        return False

    def deleted_among(self, db: int, keys: Container[bytes]) -> set[bytes]:
        """Those that the import has deleted lately, and not written since."""
        imported = self.keys[db]
        return {key for key in self._deleted[db] if key in keys and key not in imported}

    def users(self) -> dict[str, list[str]]:
        """For each, the run IDs of the source's primaries when it was copied."""
        return dict(self._read(self._users_path)) if exists(self._users_path) else {}

    def record_users(self, users: Mapping[str, list[str]]) -> None:
        self._replace(self._users_path, users.items())

    def histories(self) -> list[History]:
        """Empty for the journal of an earlier version."""
        if not exists(self._histories_path):
            return []
        records = self._read(self._histories_path)
        return [History(*record) for record in records if len(record) == len(History._fields)]

    @property
    def predates_marks(self) -> bool:
        """Whether an earlier version has left it, which did not mark the import mode that it turned on."""
        return self.exists and not self.is_finished and not exists(self._histories_path)

    def record_histories(self, histories: Iterable[History]) -> None:
        self._replace(self._histories_path, histories)

    def require_writable(self) -> None:
        """Writes nothing."""
        folder = next(each for each in (self._directory, *self._directory.parents) if os.path.exists(each))
        with accessing(self._directory):
            if not folder.is_dir() or not os.access(folder, os.W_OK | os.X_OK):
                raise OSError(0, f"{folder} is not a writable folder")

    def begin(
        self, imported: Mapping[int, NameTable], own: Mapping[int, NameTable], definitions: set[Removal]
    ) -> None:
        """Starts the journal anew, with only what the cluster still has from an earlier copy. The rest of
        that copy counts as deleted. Its `own` keys stay so after a restart, even under deleted names.
        """
        for db, keys in self.keys.items():
            self._deleted[db] = dict.fromkeys(keys.difference(imported.get(db, ()))) | self._deleted[db]
        self.keys.clear()
        self.keys.update({db: NameTable(keys) for db, keys in imported.items()})
        for db, keys in own.items():
            for key in self.deleted_among(db, keys):
                del self._deleted[db][key]
        self._definitions = set(definitions)
        self._rewrite()
        with accessing(self._directory):
            self.path.with_suffix(FINISHED_SUFFIX).unlink(missing_ok=True)

    def _rewrite(self) -> None:
        header = (FORMAT, sorted(self._sources), sorted(self._targets), self._selection)
        removals = ((None, each) for each in self.definitions)
        for db, names in self._deleted.items():
            self._deleted[db] = dict.fromkeys(deque(names, DELETED_KEYS))
        deleted = ((*record, DELETED) for record in _in_records(self._deleted))
        first = [header, [sorted(self._run_ids)]]
        self._replace(self.path, chain(first, removals, deleted, _in_records(self.keys)))
        self._deleted_count = 0

    def record_keys(self, keys: KeyBatch) -> bytearray:
        """Returns a mask of those that were recorded before."""
        known = self.keys[keys.db].has(keys)
        if new := keys.without(known):
            self._append(_PAIR + msgpack.packb(keys.db) + new.packed_names())
            self.keys[keys.db].update(new)
        return known

    def forget_keys(self, db: int, keys: Iterable[bytes]) -> None:
        """Rewrites the file once most of it is outdated."""
        if known := {key for key in keys if key in self.keys[db]}:
            self._append(msgpack.packb((db, list(known), DELETED)))
            self._note_deleted(db, known)
            self._deleted_count += len(known)
            if self._deleted_count > RECORD_KEYS + sum(map(len, self.keys.values())):
                self._rewrite()

    def record_removal(self, command: Sequence[bytes]) -> None:
        self._append(msgpack.packb((None, command)))
        self.definitions.update(_removals_in(command))

    def finish(self) -> None:
        with accessing(self._directory):
            self.path.replace(self.path.with_suffix(FINISHED_SUFFIX))
            self._histories_path.unlink(missing_ok=True)

    def _replace(self, path: Path, records: Iterable[object]) -> None:
        """The file is private, because the name of a key may be a secret."""
        with accessing(self._directory):
            self._directory.mkdir(parents=True, exist_ok=True)
            with replacing(path) as file:
                file.writelines(map(msgpack.packb, records))

    def _append(self, record: bytes) -> None:
        with accessing(self._directory), self.path.open("ab") as file:
            file.write(record)

    def _read(self, path: Path) -> Iterator[Any]:
        with accessing(self._directory), path.open("rb") as file:
            try:
                yield from map(tuple, msgpack.Unpacker(file, max_buffer_size=0))
            except (ValueError, TypeError) as error:
                raise CtlError(
                    f"{path}, the journal of an import, is damaged",
                    "Remove it, and the keys which that import has written.",
                ) from error


@contextmanager
def accessing(directory: Path) -> Iterator[None]:
    """Turns an OSError in the state directory into a CtlError."""
    try:
        yield
    except OSError as error:
        raise CtlError(
            f"cannot keep the import's journal in {directory}: {error.strerror}",
            "XDG_STATE_HOME names another place.",
        ) from error


def _removals_in(command: Sequence[bytes]) -> list[Removal]:
    return [(*command[:2], word) for word in command[2:]] if command[0] == b"FT.DICTDEL" else [(*command,)]


def _in_records(imported: Mapping[int, Iterable[bytes]]) -> Iterator[tuple[int, list[bytes]]]:
    for db, keys in imported.items():
        left = iter(keys)
        while some := list(islice(left, RECORD_KEYS)):
            yield db, some
