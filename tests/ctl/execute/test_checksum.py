"""ctl's CRC-64, on both sides of the length at which the engine takes over."""

from __future__ import annotations

import random
import subprocess
import sys

from ctl.execute.checksum import crc64


def test_check_value() -> None:
    assert crc64(b"123456789") == 0xE9C6D914C4B8D9CA


def test_short_and_long_pieces_continue_each_other() -> None:
    data = random.Random(1).randbytes(5000)
    for cut in (0, 1, 255, 256, 4900, 5000):
        assert crc64(memoryview(data)[cut:], crc64(bytearray(data[:cut]))) == crc64(data)


WITHOUT_EXTENSION = """
import sys
sys.modules["crcmod._crcfunext"] = None
from crcmod.crcmod import _sizeMap
_sizeMap.update({16: [None, None], 64: [None, None]})

from ctl.execute.checksum import crc64
from gossip.slots import key_slot
print(key_slot(b"123456789"), hex(crc64(b"123456789")))
"""


def test_the_slow_loops_of_a_crcmod_without_its_extension_are_not_used() -> None:
    ran = subprocess.run(
        [sys.executable, "-c", WITHOUT_EXTENSION], capture_output=True, text=True, check=True
    )
    assert ran.stdout.split() == ["12739", "0xe9c6d914c4b8d9ca"]
