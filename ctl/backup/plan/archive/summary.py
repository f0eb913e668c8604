"""What `backup --list` and `--verify` find out about an archive."""

from dataclasses import dataclass, field

from ctl.backup.plan.archive.index import ArchiveIndex


@dataclass(frozen=True, slots=True)
class ArchiveSummary:
    """`stored_ms` is how far the store alone reaches: 0 if nowhere, None without a store. `lag_s` is None if
    nothing can be restored. An end in the future counts as lag too, or it would hide a dead archiver.
    `verified`: every segment was read and is intact.
    """

    index: ArchiveIndex = field(default_factory=ArchiveIndex)
    lag_s: float | None = None
    stored_ms: int | None = None
    previous: str = ""
    damage: tuple[str, ...] = ()
    verified: bool = False
