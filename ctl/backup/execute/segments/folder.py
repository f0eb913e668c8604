"""An archive's files on disk, as both the writer and the reader see them."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path

from ctl.backup.execute.files import write_atomically, write_error
from ctl.backup.execute.series import is_here, locked, read_all
from ctl.backup.plan.archive.catalog import (
    DAMAGE,
    INDEX,
    REPLACE_INDEX,
    SPARE_INDEX,
    ArchiveCatalog,
    decode_catalog,
    decode_damage,
    encode_catalog,
    encode_damage,
    previous_archive_note,
)
from ctl.backup.plan.archive.index import CHANGES, ArchiveIndex, Damage, StartingPoint
from ctl.backup.plan.archive.records import Record
from ctl.backup.plan.archive.segment import NewerFormatError, SegmentCodec
from ctl.backup.plan.backup import BackupError
from ctl.errors import CtlError

SEGMENTS = "[0-9]" * 12 + ".log"


def archive_lock(folder: Path) -> AbstractContextManager[None]:
    return locked(folder, f".{CHANGES}.lock", "archiving changes", "Stop it, or use another folder.")


@contextmanager
def writing(directory: Path) -> Iterator[None]:
    """Turns an OSError into a CtlError."""
    try:
        yield
    except OSError as error:
        raise write_error(f"cannot write to {directory}", error, "What was archived is intact.") from error


def read_file(path: Path) -> bytes | None:
    """None if the file does not exist. Raises CtlError."""
    try:
        return path.read_bytes()
    except FileNotFoundError, NotADirectoryError:
        return None
    except OSError as error:
        raise CtlError(f"cannot read {path}: {(error.strerror or str(error)).lower()}") from error


def has_archive(folder: Path) -> bool:
    return read_file(folder / CHANGES / INDEX) is not None or any((folder / CHANGES).glob(SEGMENTS))


def read_catalog(folder: Path, on_damage: Callable[[str], None] = lambda _: None) -> ArchiveCatalog | None:
    """None if the folder has no archive. `on_damage` is told if the spare copy is used. Raises CtlError."""
    if not has_archive(folder):
        return None
    try:
        return _read_index(folder / CHANGES / INDEX)
    except NewerFormatError:
        raise
    except BackupError as error:
        try:
            catalog = _read_index(folder / CHANGES / SPARE_INDEX)
        except BackupError:
            raise error from None
        on_damage(f"{error.text}. Its spare copy is intact, and the archiver repairs it.")
        return catalog


def _read_index(path: Path) -> ArchiveCatalog:
    if (data := read_file(path)) is None:
        raise BackupError(f"{CHANGES}/{path.name} is missing", REPLACE_INDEX)
    return decode_catalog(data)


def write_catalog(directory: Path, catalog: ArchiveCatalog) -> None:
    """Raises OSError."""
    data = encode_catalog(catalog)
    for name in (SPARE_INDEX, INDEX):
        write_atomically(directory / name, data)


def usable_points(folder: Path, index: ArchiveIndex, *, stored_only: bool = False) -> list[StartingPoint]:
    """The starting points whose backups still exist, and have failed no test."""
    good = {
        each.name
        for each in read_all(folder)[0]
        if not each.record.failure and (each.record.stored or (not stored_only and is_here(folder, each)))
    }
    return [each for each in index.starting_points if each.backup in good]


def read_damage(folder: Path) -> list[Damage]:
    """What the last --verify found, and the uploads since. Raises CtlError."""
    return decode_damage(read_file(folder / CHANGES / DAMAGE) or b"[]")


def write_damage(folder: Path, damaged: Sequence[Damage]) -> None:
    """Raises CtlError."""
    with writing(folder / CHANGES):
        write_atomically(folder / CHANGES / DAMAGE, encode_damage(damaged))


def earlier_archives(folder: Path) -> list[str]:
    """A note if the store had an archive before the folder's, as after the loss of a cluster and its disk."""
    with suppress(CtlError):  # the backups do not depend on the index
        if (catalog := read_catalog(folder)) and catalog.previous:
            return [previous_archive_note(catalog.previous)]
    return []


def scan_open_segment(
    catalog: ArchiveCatalog, data: bytes | None, on_record: Callable[[Record], None]
) -> tuple[SegmentCodec, str]:
    """Returns the codec after the last intact record, and the damage that follows, if any."""
    codec = SegmentCodec(catalog.name, catalog.open_segment)
    if data is None:
        return codec, f"segment {codec.name} is missing"
    try:
        for record in codec.decode(data, is_sealed=False):
            on_record(record)
    except NewerFormatError:
        raise
    except BackupError as error:
        return codec, error.text
    return codec, ""


def require_current(folder: Path, catalog: ArchiveCatalog) -> None:
    """Raises BackupError if the log has gone on beyond the catalog, which must then be an old copy."""
    numbers = sorted(int(path.stem) for path in (folder / CHANGES).glob(SEGMENTS))
    if not numbers or numbers[-1] <= catalog.open_segment:
        return
    following = SegmentCodec(catalog.name, catalog.open_segment + 1)
    is_being_sealed = (
        numbers[-2:] == [catalog.open_segment, catalog.open_segment + 1]
        and read_file(folder / CHANGES / following.name) == following.header()
    )
    if not is_being_sealed:
        raise BackupError(f"{CHANGES}/{INDEX} is older than the segments beside it", REPLACE_INDEX)
