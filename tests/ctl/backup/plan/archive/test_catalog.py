"""An archive's index.json."""

from dataclasses import replace
from itertools import product

import pytest

from archive_folders import checkpoint
from ctl.backup.plan.archive.catalog import (
    ArchiveCatalog,
    decode_catalog,
    encode_catalog,
    later_numbers,
    signposts,
)
from ctl.backup.plan.archive.index import ArchiveIndex, Period, StartingPoint
from ctl.backup.plan.backup import BackupError

INDEX = ArchiveIndex((StartingPoint("backup", 1, 5),), (Period(5, 9, ""), Period(20, 30, "a gap")))
CATALOG = ArchiveCatalog("archive", index=INDEX, resyncs={"resync-1.rdb": 1}, last_checkpoint=checkpoint(1))


def test_every_flipped_bit_and_truncation_is_detected() -> None:
    intact = encode_catalog(CATALOG)
    assert decode_catalog(intact) == CATALOG
    for offset, bit in product(range(len(intact)), range(8)):
        flipped = bytearray(intact)
        flipped[offset] ^= 1 << bit
        for data in (bytes(flipped), intact[:offset]):
            with pytest.raises(BackupError):
                decode_catalog(data)


def test_a_newer_format_is_not_called_damage() -> None:
    with pytest.raises(BackupError, match="has format 3, this ctl reads up to 2"):
        decode_catalog(b'{"kind": "shoal-archive", "format": 3}')


def test_names_cannot_leave_the_folder() -> None:
    with pytest.raises(BackupError, match="invalid file name"):
        decode_catalog(encode_catalog(replace(CATALOG, resyncs={"../notes": 1})))


def test_signposts_lead_from_any_index_to_the_latest() -> None:
    for latest in range(1, 130):
        assert signposts(latest + 1) <= signposts(latest) | {latest + 1}
        for number in range(latest):
            assert number < max(signposts(latest).intersection(later_numbers(number))) <= latest
