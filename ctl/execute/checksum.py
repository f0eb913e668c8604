"""The CRC-64 of RDB files, RESTORE payloads and drill histories.

crcmod computes it a byte at a time. That is as good as anything for a key or a record, but twelve times
slower than the engine for long data, and 500 times slower where crcmod was installed without a compiler. So
those cases go to the engine, which is tested against crcmod.
"""

from __future__ import annotations

from collections.abc import Callable

import crcmod
from crcmod.crcmod import _usingExtension

from node.rdb.crc64 import crc64 as _engine_crc64

Data = bytes | bytearray | memoryview

JONES_POLYNOMIAL = 0x1AD93D23594C935A9
_SHORT_BYTES = 256 if _usingExtension else 0

_crcmod_crc64: Callable[[Data, int], int] = crcmod.mkCrcFun(JONES_POLYNOMIAL, initCrc=0, rev=True)


def crc64(data: Data, crc: int = 0) -> int:
    """The checksum of `data`, continuing from the checksum `crc` of what came before it."""
    return _crcmod_crc64(data, crc) if len(data) < _SHORT_BYTES else _engine_crc64(data, crc)
