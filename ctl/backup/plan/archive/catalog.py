"""`index.json`: what an archive's sealed segments contain, and where they are.

Replacing this file commits every change to an archive, except for appends to the open segment. Nothing can be
restored without it, so a spare copy is written just before.

A store may skip or refuse an upload to a name that it has, and it cannot be listed. So its indexes are
numbered, and a reader finds the latest number bit by bit, from the highest: see `signposts`.
"""

import json
import re
from collections.abc import Sequence
from dataclasses import asdict, astuple, dataclass, field, replace

from ctl.backup.plan.archive.index import CHANGES, ArchiveIndex, Damage, Period, StartingPoint
from ctl.backup.plan.archive.lineage import Lineage
from ctl.backup.plan.archive.records import Checkpoint
from ctl.backup.plan.archive.segment import KIND, NewerFormatError, checkpoint_of, segment_name
from ctl.backup.plan.backup import BackupError, Json
from ctl.changes.plan.change_file import checksum_of

FORMAT = 2  # since format 2, the log may have settings
INDEX = "index.json"
SPARE_INDEX = "index-spare.json"
NEXT_INDEX = "next.json"
"""In a store, the first index of the archive that has followed this one."""
FIRST_INDEX = "first.json"
"""In a store, the first index of its first archive."""
DAMAGE = "damage.json"
REPLACE_INDEX = f"Replace it with a current copy, or move `{CHANGES}` away. The backups do not depend on it."

is_archive_name = re.compile(rf"{CHANGES}-[\dTZ-]+-[0-9a-f]{{8}}").fullmatch
is_file_name = re.compile(r"\w[\w.-]*").fullmatch


@dataclass(frozen=True, slots=True)
class ArchiveCatalog:
    """`name` is unique, and is the archive's directory in a store. `previous` is its predecessor there.

    The log runs from `first_segment` to `open_segment`. `resyncs` gives the segment of each Resync's file,
    which is stored and removed with it. A restart continues from `lineage` and `last_checkpoint`.

    The store has the segments in `range(first_stored, first_local)`. Its index reaches `stored_ms`, and has
    `stored_backup` as its latest starting point. `store_every_ms` is 0 without a store. That index has the
    number `index_number`. Of those before `pruned_number`, only that one's signposts are left.
    """

    name: str
    previous: str = ""
    index: ArchiveIndex = field(default_factory=ArchiveIndex)
    first_segment: int = 1
    open_segment: int = 1
    first_stored: int = 1
    first_local: int = 1
    stored_ms: int = 0
    stored_backup: str = ""
    store_every_ms: int = 0
    resyncs: dict[str, int] = field(default_factory=dict)
    lineage: Json = field(default_factory=lambda: Lineage().to_json())
    last_checkpoint: Checkpoint | None = None
    index_number: int = 0
    pruned_number: int = 0

    def files_of(self, segment: int) -> list[str]:
        return [*(file for file, number in self.resyncs.items() if number == segment), segment_name(segment)]

    def cut_at(self, point: StartingPoint) -> ArchiveCatalog:
        """Gives up the time before `point`."""
        cut = replace(self, first_segment=point.segment)
        return replace(cut, index=cut.retained(self.index))

    def retained(self, index: ArchiveIndex) -> ArchiveIndex:
        """The part of `index` that has not been cut."""
        kept = [each for each in index.starting_points if each.segment >= self.first_segment]
        return index.restricted_to(kept) if kept else index

    def kept_since_ms(self, keep_changes_s: float | None, now_ms: int, flushed_ms: int = 0) -> int:
        """The earliest time to keep. It counts from the archive's end or from now, since either may be that
        of a clock that was ahead. `flushed_ms` is the last checkpoint of the open segment, if it is known.
        """
        end_ms = max(flushed_ms, self.last_checkpoint.time_ms if self.last_checkpoint else 0)
        return min(end_ms, now_ms) - round(keep_changes_s * 1000) if keep_changes_s else 0

    def archived_until_ms(self, flushed_ms: int) -> int:
        """The time from which the lag counts, given that of the last checkpoint on disk. It stands still once
        the store is two uploads behind, and is 0 before the first starting point.
        """
        if not self.index.starting_points:
            return 0
        if not self.store_every_ms:
            return flushed_ms
        stored_ms = self.stored_ms or self.index.starting_points[0].time_ms
        return min(flushed_ms, stored_ms + 2 * self.store_every_ms)


def numbered_index(number: int) -> str:
    return f"index-{number:012}.json"


def signposts(number: int) -> set[int]:
    """The indexes that stay in a store while `number` is the latest: the powers of two up to it, and the
    number itself with any of its lowest bits cleared. `later_numbers` leads along them from anywhere.
    """
    return {each for bit in range(number.bit_length()) for each in (1 << bit, number >> bit << bit)}


def later_numbers(number: int) -> list[int]:
    """Highest first. If there is any later index, one of these is its signpost."""
    bits = reversed(range(number.bit_length() + 1))
    return [(number >> bit | 1) << bit for bit in bits if not number >> bit & 1]


def previous_archive_note(name: str) -> str:
    return (
        f"The store has an earlier archive, which ctl never removes: `ctl cluster history {name}` shows it."
    )


def oldest_needed(
    present: Sequence[StartingPoint], usable: Sequence[StartingPoint], since_ms: int
) -> StartingPoint | None:
    """Where the log must begin to restore all times from `since_ms` on; None if no backup is left.

    A backup that is present but not usable may be repaired, so that alone does not cost it its changes.
    """
    if old_enough := [each for each in usable if each.time_ms <= since_ms]:
        return old_enough[-1]
    return present[0] if present else None


def encode_catalog(catalog: ArchiveCatalog) -> bytes:
    document = {"format": FORMAT, "kind": KIND, **asdict(catalog)}
    document["last_checkpoint"] = catalog.last_checkpoint and astuple(catalog.last_checkpoint)
    return json.dumps({**document, "checksum": checksum_of(document)}, separators=(",", ":")).encode()


def decode_catalog(data: bytes, hint: str = REPLACE_INDEX) -> ArchiveCatalog:
    """Raises BackupError."""
    try:
        document = json.loads(data)
        if document["kind"] != KIND:
            raise ValueError("it is not the index of an archive")
        if document["format"] > FORMAT:
            raise NewerFormatError(f"{CHANGES}/{INDEX}", document["format"], FORMAT)
        if document["checksum"] != checksum_of(document):
            raise ValueError("the checksum does not match")
        fields = {name: document[name] for name in ArchiveCatalog.__dataclass_fields__ if name in document}
        index = fields["index"]
        points = tuple(StartingPoint(**each) for each in index["starting_points"])
        periods = tuple(Period(**each) for each in index["periods"])
        ambiguous = tuple((first_ms, last_ms) for first_ms, last_ms in index.get("ambiguous", ()))
        fields["index"] = ArchiveIndex(points, periods, index["damage"], ambiguous)
        fields["last_checkpoint"] = fields["last_checkpoint"] and checkpoint_of(fields["last_checkpoint"])
        if not all(
            map(is_file_name, [fields["name"], *fields["resyncs"], *(each.backup for each in points)])
        ):
            raise ValueError("invalid file name")
        return ArchiveCatalog(**fields)
    except (ValueError, KeyError, TypeError) as error:
        raise BackupError(f"{CHANGES}/{INDEX} is damaged: {error}", hint) from error


def encode_damage(damaged: Sequence[Damage]) -> bytes:
    return json.dumps([asdict(each) for each in damaged], indent=1).encode()


def decode_damage(data: bytes) -> list[Damage]:
    """An unreadable record counts as empty: a restore still checks each file that it uses."""
    try:
        return [
            Damage(int(each["segment"]), int(each["intact_ms"]), str(each["text"]))
            for each in json.loads(data)
        ]
    except ValueError, KeyError, TypeError:
        return []
