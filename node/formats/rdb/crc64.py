"""The CRC-64 that ends RDB files and DUMP payloads.

It uses the Jones polynomial (0xad93d23594c935a9), reflected, with initial value 0 and no final inversion. So
the checksum of `a + b` is `crc64(b, crc64(a))`, and a stream can be checksummed incrementally.
"""

from node.engine.files.crc64 import crc64

__all__ = ["crc64"]
