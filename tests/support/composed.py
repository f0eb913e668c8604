"""Records of Redis releases that the tests cannot run.

All are composed from descriptions of the formats. None was written by a server.
"""

import listpacks
from node.formats.rdb.file import RdbWriter
from node.formats.rdb.primitives import Writer

GERMAN, CHINESE = 9, 4
HASH = {b"age": b"42", b"name": b"ada" * 30}
_AUX_HEAD_BYTES = 12  # the opcode, the identifier, and when the record is written


def rdb(*records: bytes) -> bytes:
    """A file of version 15, without a checksum."""
    return b"REDIS0015" + b"".join(records) + b"\xff" + bytes(8)


def payload(body: bytes) -> bytes:
    return body + b"\x0f\x00" + bytes(8)


def encoded(*items: int | bytes) -> bytes:
    """Lengths and strings."""
    writer = Writer()
    for item in items:
        if isinstance(item, int):
            writer.write_length(item)
        else:
            writer.write_string(item)
    return bytes(writer.out)


def index_items(version: int, language: int = GERMAN) -> list[int | float | bytes]:
    """The index `i` with the alias `a`: h VECTOR HNSW, f VECTOR FLAT, t TEXT."""
    shape = [0, 2, 0] + [0] * (version >= 21)
    graph = [1024, 8, 50, 10] if version < 25 else [8, 50, 10, 0.25] + [1] * (version >= 27)
    return [
        *(b"i\0", 0x8053, 3),
        *(b"h\0", 0, 16, 0, -1, 8, *([2, 1, 0] if version >= 22 else [1]), *shape, *graph),
        *(b"f\0", 0, 16, 0, -1, 8, 0, *shape, *[1024, 1024] * (version < 25)),
        *(b"t\0", 0, 1, 0, -1, 0, 1.0),
        *(b"HASH\0", 1, b"\0", 0, 0, 0, 0, 1.0, language, *[0] * (version >= 24)),
        *(-1000, 1, b"a\0"),
    ]


def indexes(version: int, language: int = GERMAN) -> bytes:
    return b"".join(RdbWriter().module_aux(b"ft_index0", version, 1, [1, *index_items(version, language)]))


def restoring(version: int) -> list[bytes]:
    """What a slot migration sends for that index."""
    record = b"".join(RdbWriter().module_aux(b"ft_index0", version, 1, index_items(version)))
    return [b"_FT._RESTOREIFNX", b"SCHEMA", b"%d" % version, record[_AUX_HEAD_BYTES:-1]]


def series(version: int) -> bytes:
    """The key `s` in the layout of version 7, without samples or a duplicate policy."""
    items: list[int | float | bytes] = [b"s", 5000, 4096, 2, 0, 0.0, 0, 0, 0, 1, b"room", b"hall", 0, 0]
    record = b"".join(RdbWriter().module_aux(b"TSDB-TYPE", version, 1, items))
    return b"\x07\x01s" + record[1:10] + record[_AUX_HEAD_BYTES:]


def templated(number: int) -> bytes:
    """A template, and HASH in the keys `packed` and `array`."""
    values = listpacks.encode([b"%d" % number, *HASH.values()])
    return b"\xf2" + encoded(number, 2, *HASH, 30, b"packed", values, 32, b"array", number, *HASH.values())
