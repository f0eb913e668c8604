"""How much memory a temporary node needs for the keys of an RDB file.

The file's size is a poor guide: it repeats the field names that hashes share in memory, and compresses
strings. So the memory use that the server stated in the file's header counts first.
"""

from contextlib import suppress
from pathlib import Path

from node.formats.rdb.errors import RdbError
from node.formats.rdb.file import Aux, RdbReader

HEADER_BYTES = 1024
KEY_BYTES = 60
"""A rough guess of the memory that a key takes beyond its size in the file."""


def loaded_bytes(rdb: Path, keys: int, server: str) -> int:
    """`server` wrote the file, and is empty if unknown. Another server's figure is only an upper bound."""
    guessed = KEY_BYTES * keys
    with suppress(OSError, RdbError), rdb.open("rb") as file:  # loading reports a missing or damaged file
        guessed += rdb.stat().st_size
        for item in RdbReader().feed(file.read(HEADER_BYTES)):
            if type(item) is Aux and item.name == b"used-mem" and item.value.isdigit():
                stated = int(item.value) or guessed
                return stated if server.startswith("shoal") else min(stated, guessed)
    return guessed
