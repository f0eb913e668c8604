"""What only other servers can hold is named and passed over, and nothing behind it is lost."""

import pytest

from node.formats.rdb.crc64 import crc64
from node.formats.rdb.errors import RdbUnsupportedError
from node.formats.rdb.file import Item, Key, RdbReader
from node.formats.rdb.value import load_payload

# The module that made it, ABCD, lets it be ignored, or does not.
_METADATA = {
    ignorable: b"\xf3\x01" + (0x108300 | ignorable).to_bytes(4, "little") + b"\x05\x02xy\x00"
    for ignorable in (0, 1)
}


def _read(records: bytes) -> list[Item]:
    reader = RdbReader()
    whole = b"REDIS0014" + records + b"\x00\x01l\x01v\xff" + bytes(8)
    items = [item for at in range(len(whole)) for item in reader.feed(whole[at : at + 1])]
    return items + list(reader.close())


def test_metadata_of_modules_are_ignored_where_they_may_be() -> None:
    expiring = b"\xfc" + bytes(7) + b"\x01" + _METADATA[1] + b"\x00\x01k\x01w"
    assert _read(expiring)[0] == Key(b"k", b"w", 1 << 56)
    with pytest.raises(RdbUnsupportedError, match="metadata of the module class ABCD is not supported"):
        _read(_METADATA[0] + b"\x00\x01k\x01w")


def test_metadata_stand_in_payloads_too() -> None:
    for ignorable, metadata in _METADATA.items():
        body = metadata + b"\x00\x01w\x0e\x00"
        payload = body + crc64(body).to_bytes(8, "little")
        if ignorable:
            assert load_payload(payload) == b"w"
        else:
            with pytest.raises(RdbUnsupportedError, match="module class ABCD"):
                load_payload(payload)
