"""Turns a shard's archived replication stream into an append-only file.

A replica hides the keys of an atomic slot migration until its primary reports the outcome. Here they are
written at once, and the migration's messages are dropped. The checkpoint's slots decide which keys count,
so it does not matter whether an import was still running, had failed, or had not yet reported its success.
"""

import re
from collections import Counter, deque
from collections.abc import Iterable, Iterator, Mapping
from itertools import pairwise, takewhile
from operator import itemgetter
from pathlib import Path

from ctl.backup.execute.filters import served
from ctl.backup.plan.archive.lineage import Extent, ReplayPath
from ctl.backup.plan.archive.records import Chunk
from ctl.backup.plan.backup import BackupError, OwnedKeyFilter
from ctl.backup.plan.selection import EVERYTHING, KeySelection
from ctl.backup.plan.stream import FLUSHING, IGNORED, RELATIVE, Argv, database, databases
from ctl.core.execute.keys.rdb import Cutter
from ctl.core.plan.engines import is_since
from gossip.slots import SlotSet
from node.formats.aof_scan import AofFormatError, AofScanner, CommandBatch
from node.formats.batches.keys import KeyBatch
from node.formats.batches.requests import writes
from node.formats.rdb.errors import RdbError
from node.formats.rdb.foreign import CATALOG
from node.resp.client import encode_command

_DROPPED = IGNORED - {b"multi", b"exec"}
_WITH_DATABASES = frozenset({b"swapdb", b"move", b"copy"})
_INSPECTED = _DROPPED | _WITH_DATABASES | FLUSHING | {b"select", b"cluster"}
_DROP_SEARCH_DEFINITIONS = (b"FT._MERGE", b"")
_LIMIT_ENTRIES_READ = b"""
local info = redis.call('XINFO', 'STREAM', KEYS[1])
for at = 1, #info, 2 do
    if info[at] == 'entries-added' and tonumber(ARGV[3]) > info[at + 1] then
        local added = string.format('%d', info[at + 1])
        redis.call('XGROUP', 'SETID', KEYS[1], ARGV[1], ARGV[2], 'ENTRIESREAD', added)
    end
end
"""


class ChangeFile:
    """The commands that lead from the snapshot `base` to the end of `path`.

    `original_names` undoes rename-command, by lower-case new name. The methods raise BackupError, OSError.
    `restarted_ttl` is a selected key with a relative TTL, as Redis before 7.0 sends them.
    """

    def __init__(
        self,
        aof: Path,
        base: Path,
        path: ReplayPath,
        original_names: Mapping[bytes, bytes],
        selection: KeySelection = EVERYTHING,
    ) -> None:
        self.aof = aof
        self.base = base
        self.shard = path.base
        self.commands: Counter[bytes] = Counter()
        self.databases = {0, *map(int, path.base.databases)}
        self._missing = deque(each for each in path.extents if each.start < each.end)
        self._original_names = original_names
        self._limits_entries_read = _limits_entries_read(path.base.server)
        self._inspected = _INSPECTED.union(original_names, [b"xgroup"] if self._limits_entries_read else [])
        self.restarted_ttl: bytes | None = None
        self._selection = selection
        if path.base.server.startswith("redis ") and not is_since(path.base.server, ("redis", (7,))):
            self._inspected |= RELATIVE | {b"set", b"restore", b"restore-asking"}
        self._scanner = AofScanner(skips_empty_lines=True)
        self._selected = 0

    def begin(self) -> None:
        """Writes what a node ignores in the snapshot: keys in transit, and the selected database."""
        cutter = Cutter()
        with self.aof.open("wb") as file:
            try:
                for keys in _keys_in_transit(self.base, cutter):
                    file.write(encode_command([b"SELECT", keys.db]))
                    file.write(writes(keys, replace=True))
            except RdbError as error:
                raise BackupError(f"{self.base.name} is damaged: {error}") from error
            self._selected = cutter.stream_db
            self.databases.add(self._selected)
            file.write(encode_command([b"SELECT", self._selected]))

    def add(self, chunk: Chunk) -> int:
        """Takes the part of `chunk` that comes next on the path, and returns its size."""
        if not self._missing:
            return 0
        wanted, first = self._missing[0], chunk.start.offset
        if chunk.start.replication_id != wanted.replication_id or first > wanted.start:
            return 0
        data = chunk.data[wanted.start - first : wanted.end - first]
        self._missing.popleft()
        if wanted.start + len(data) < wanted.end:
            self._missing.appendleft(Extent(wanted.replication_id, wanted.start + len(data), wanted.end))
        try:
            with self.aof.open("ab") as file:
                batches = (each for each in self._scanner.feed(data) if isinstance(each, CommandBatch))
                file.writelines(map(self._encoded, batches))
        except AofFormatError as error:
            raise BackupError(f"the archived stream {wanted.replication_id} is damaged: {error}") from error
        if not self._missing and self._scanner.rest:
            raise BackupError(f"the archived stream {wanted.replication_id} ends in the middle of a command")
        return len(data)

    def _encoded(self, batch: CommandBatch) -> bytes:
        """Most batches are copied as they are."""
        names, data = Counter(map(itemgetter(0), batch.commands)), bytes(batch.data)
        if not self._inspected.isdisjoint(map(bytes.lower, names)):
            commands = list(self._translated(batch.commands))
            names = Counter(map(itemgetter(0), commands))
            data = b"".join(map(encode_command, commands))
        for name, number in names.items():
            self.commands[name.lower()] += number
        return data

    def _translated(self, commands: Iterable[list[bytes]]) -> Iterator[Argv]:
        for argv in commands:
            name = argv[0].lower()
            if name in self._inspected:
                name = argv[0] = self._original_names.get(name, name)
                yield from self._inspect(name, argv)
            else:
                yield argv

    def _inspect(self, name: bytes, argv: Argv) -> list[Argv]:
        if name == b"ping" and argv[-1].startswith(CATALOG):  # see node.search.catalog.feed
            return [(b"FT._MERGE", argv[-1].removeprefix(CATALOG))]
        if name in _DROPPED:
            return []
        if name == b"cluster":
            return _slot_deletions(argv)
        if name == b"xgroup" and self._limits_entries_read:
            counts = [value for option, value in pairwise(argv[5:]) if option.lower() == b"entriesread"]
            return [argv, *((b"EVAL", _LIMIT_ENTRIES_READ, b"1", *argv[2:5], each) for each in counts[-1:])]
        is_selected = self._selection.target_db(self._selected) is not None
        if is_selected and _has_relative_ttl(name, argv) and self._selection.matches(argv[1]):
            self.restarted_ttl = argv[1]
        if name == b"select":
            self._selected = database(argv[-1])
        self.databases |= databases(argv, self._selected)
        flushes_indexes = name == b"flushall" or (name == b"flushdb" and self._selected == 0)
        if flushes_indexes and not self.shard.server.startswith("shoal"):  # Shoal propagates their removal
            return [argv, _DROP_SEARCH_DEFINITIONS]
        return [argv]


def _has_relative_ttl(name: bytes, argv: Argv) -> bool:
    if name.startswith(b"restore"):
        return argv[2] != b"0" and b"absttl" not in map(bytes.lower, argv[4:])
    return name in RELATIVE or (name == b"set" and not {b"ex", b"px"}.isdisjoint(map(bytes.lower, argv[3:])))


def _limits_entries_read(server: str) -> bool:
    """Redis 8.4 limits XGROUP's ENTRIESREAD to the entries added, but propagates the client's number.

    Shoal trusts a propagated number, as Valkey and older versions of Redis do.
    """
    version = re.match(r"redis (\d+)\.(\d+)", server)
    return version is not None and tuple(map(int, version.groups())) >= (8, 4)


def _slot_deletions(argv: Argv) -> list[Argv]:
    """What a CLUSTER command does to keys. An import replaces any leftovers in its slots."""
    match [arg.lower() for arg in argv[1:]]:
        case [b"flushslot", *_]:
            return [argv]
        case [b"syncslots", b"establish", *options] if b"slotsrange" in options:
            bounds = list(takewhile(bytes.isdigit, options[options.index(b"slotsrange") + 1 :]))
            return [(b"TRIMSLOTS", b"RANGES", b"%d" % (len(bounds) // 2), *bounds)]
    return []


def _keys_in_transit(base: Path, cutter: Cutter) -> Iterator[KeyBatch]:
    """The keys of running imports, which Valkey saves. Without any, only the head of the file is read."""
    for item in cutter.read(base):
        if type(item) is KeyBatch:
            if not cutter.importing:
                return
            if keys := served(item, OwnedKeyFilter(SlotSet(cutter.importing), has_unsharded=False)):
                yield keys
