"""Reads the hash templates of Redis 8.10 (RDB 15): field names that many hashes share.

    opcode 242  a template: its number, a count, and the names
    type 30     a listpack of the template's number and the values
    type 32     the template's number, and the values one by one
    type 29     names, and then as type 30. The names are 0 and a listpack, or 1, a count and the strings
    type 31     names, and then the values one by one

DUMP writes the last two, and the engine reads them. All become ordinary hashes.

Source: Redis's description of the feature, and what other readers expect. No such file was available.
"""

from node.formats.rdb.errors import RdbError
from node.formats.rdb.primitives import Reader
from node.formats.rdb.value import Value, read_value

OP_TEMPLATE = 242
SINCE_VERSION = 15
CODES = _LISTPACK, _SHARED_LISTPACK, _ARRAY, _SHARED_ARRAY = range(29, 33)
_LISTPACK_HEADER_BYTES = 6
_INTEGER_BYTES = {0xF1: 2, 0xF2: 3, 0xF3: 4, 0xF4: 8}


class HashTemplates:
    """The templates of one file. The methods raise RdbError."""

    def __init__(self) -> None:
        self._by_number: dict[int, tuple[int, bytes]] = {}  # the count, and the names as type 31 has them

    def read(self, reader: Reader) -> None:
        number, start = reader.read_length(), reader.pos
        count = reader.read_length()
        _skip_strings(reader, count)
        if not count or number in self._by_number:
            raise reader.error(f"the hash template {number} is empty or defined twice")
        self._by_number[number] = count, b"\1" + reader.data[start : reader.pos]

    def read_hash(self, code: int, reader: Reader) -> Value:
        """Reads a value of one of CODES."""
        if code in (_LISTPACK, _ARRAY):
            return read_value(code, reader)
        start = reader.pos
        number = reader.read_length() if code == _SHARED_ARRAY else _first_number(reader.read_string())
        if number not in self._by_number:
            raise reader.error("a hash with an unknown template")
        count, names = self._by_number[number]
        if code == _SHARED_ARRAY:
            start = reader.pos
            _skip_strings(reader, count)
        body = Reader(names + reader.data[start : reader.pos], limits=reader.limits)
        try:
            return read_value(_ARRAY if code == _SHARED_ARRAY else _LISTPACK, body)
        except RdbError as error:
            raise reader.error(error.text) from None


def _skip_strings(reader: Reader, count: int) -> None:
    for _ in range(count):
        reader.read_string()


def _first_number(listpack: bytes) -> int:
    """Returns the first entry, or -1 if it is not a natural number."""
    entry = listpack[_LISTPACK_HEADER_BYTES : _LISTPACK_HEADER_BYTES + 9].ljust(2, b"\xff")
    if entry[0] < 0x80:
        return entry[0]
    if entry[0] & 0xF0 == 0xC0:
        return (entry[0] & 0x0F) << 8 | entry[1]
    size = _INTEGER_BYTES.get(entry[0])
    return -1 if size is None else int.from_bytes(entry[1 : 1 + size], "little", signed=True)
