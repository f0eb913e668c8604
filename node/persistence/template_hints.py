"""Lists the templates of hashes in snapshots, so that loaded hashes share their names as the originals did.

Each is an aux field, which other servers ignore. The hashes themselves are complete without them.
"""

from __future__ import annotations

from collections.abc import Iterator

from node.base.state import ServerState, StateFlag
from node.engine.core import templates
from node.formats.rdb.file import RdbWriter
from node.formats.rdb.foreign import BEFORE_KEYS
from node.formats.rdb.primitives import RdbDialect

TEMPLATE_FIELD = b"shoal-template"


class TemplateHints:
    """See `node.persistence.snapshot.AuxData`."""

    def __init__(self, server_state: ServerState) -> None:
        self._server_state = server_state

    def sweep(self) -> None:
        """Frees unused templates, unless their hashes may be yet to load."""
        if StateFlag.LOADING not in self._server_state and StateFlag.ASYNC_LOADING not in self._server_state:
            templates.sweep()

    def saved_records(
        self, writer: RdbWriter, when: int, _dialect: RdbDialect, _is_sync: bool
    ) -> Iterator[bytes]:
        in_use = templates.in_use() if when == BEFORE_KEYS else []
        return (writer.aux(TEMPLATE_FIELD, names) for names in in_use)

    def saved_commands(self) -> Iterator[bytes]:
        return iter(())
