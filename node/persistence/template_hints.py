"""Lists the templates of hashes in snapshots, so that loaded hashes share their names as the originals did.

Each is an aux field, or annotations in an AOF of commands. Other servers ignore both, and the hashes
themselves are complete without them.
"""

from binascii import hexlify, unhexlify
from collections.abc import Callable, Iterator
from contextlib import suppress

from node.base.state import ServerState, StateFlag
from node.engine.core import templates
from node.formats.rdb.file import RdbWriter
from node.formats.rdb.foreign import BEFORE_KEYS, TEMPLATE_FIELD
from node.formats.rdb.primitives import RdbDialect
from node.formats.stream_marks import TEMPLATE_LEASE_S

_TAG = b"TEMPLATE:"  # then a piece of its names in hexadecimal; an empty piece ends them
_PIECE_BYTES = 480  # Redis reads annotations of up to 1 KB


class TemplateHints:
    """See `node.persistence.snapshot.AuxData`."""

    def __init__(self, server_state: ServerState, is_importing: Callable[[], bool]) -> None:
        self._server_state = server_state
        self._is_importing = is_importing
        self._lease_s = 0  # what is left of it; `sweep` runs every second

    def adopt(self, names: bytes) -> bool:
        """Keeps a template for hashes that RESTORE will bring. Returns whether it has no users yet."""
        self._lease_s = TEMPLATE_LEASE_S
        return templates.adopt(names)

    def sweep(self) -> None:
        """Frees unused templates, unless their hashes may be yet to load."""
        if StateFlag.LOADING not in self._server_state and StateFlag.ASYNC_LOADING not in self._server_state:
            templates.sweep(spares_adopted=self._lease_s > 0)
            self._lease_s = max(self._lease_s - 1, 0)
            if not self._is_importing():
                templates.end_copies()

    def follow_loading(self) -> None:
        """Keeps the old templates of an AOF's history from crowding out those of its last hashes."""
        templates.sweep(spares_adopted=True)

    def saved_records(
        self, writer: RdbWriter, when: int, _dialect: RdbDialect, _is_sync: bool
    ) -> Iterator[bytes]:
        in_use = templates.in_use() if when == BEFORE_KEYS else []
        return (writer.aux(TEMPLATE_FIELD, names) for names in in_use)

    def saved_commands(self) -> Iterator[bytes]:
        return map(_annotations, templates.in_use())


def _annotations(names: bytes) -> bytes:
    pieces = [names[at : at + _PIECE_BYTES] for at in range(0, len(names), _PIECE_BYTES)]
    return b"".join(b"#%b%b\r\n" % (_TAG, hexlify(piece)) for piece in [*pieces, b""])


class TemplateAnnotations:
    """Creates the templates that an AOF lists. A damaged one is ignored."""

    def __init__(self) -> None:
        self._digits = bytearray()

    def note(self, annotation: bytes) -> None:
        if annotation == _TAG:
            with suppress(ValueError):
                templates.adopt(unhexlify(self._digits))
            self._digits.clear()
        elif annotation.startswith(_TAG):
            self._digits += annotation.removeprefix(_TAG)
