"""Recognises commands that another server ran but this one does not understand.

A command from a primary or an append-only file has succeeded once. It can fail here for two reasons. Either
this node does not understand it, because the command, an option or a format comes from a newer server, this
node has fewer databases, or a module crashes here. Or the data differs from the data that it first ran on.
"""

import re

from node.registry.command import Command

_BEGINNINGS = (
    b"err syntax error",
    b"err unknown ",
    b"err unrecognized ",
    b"err unsupported ",
    b"err wrong number of arguments",
    b"err db index is out of range",
    b"err bad data format",  # RESTORE of an unknown type or encoding
    b"err dump payload version",
)
_OTHER_DATABASE = b"is not allowed in cluster mode"  # any database but the first
_MODULE_CRASH = re.compile(rb"ERR module '.*?' failed in \S+: (?!it )")  # a crash is never propagated

_CONDITIONAL = (
    b"_CREATEIFNX _ALTERIFNX _DROPIFX _DROPINDEXIFX _ALIASADDIFNX _ALIASDELIFX _RESTOREIFNX".split()
)
PROPAGATED_NAMES = {
    **{prefix + name: b"FT._MERGE" for prefix in (b"FT.", b"_FT.") for name in _CONDITIONAL},
    **{
        b"_FT." + name: b"FT." + name
        for name in b"SYNUPDATE ALIASUPDATE DICTADD DICTDEL SUGADD SUGDEL".split()
    },
}
"""The internal names that Redis's search module propagates, and the commands that handle them. Only a
primary, a file and a slot migration can use them. See `node.formats.rdb.search_commands`.
"""


def is_foreign(command: Command | None, text: bytes) -> bool:
    """Whether a command failed because it is not understood here. `command` is None if its name is unknown;
    `text` is the error without its dash.
    """
    is_unknown = command is None or text.lower().startswith(_BEGINNINGS)
    return is_unknown or _OTHER_DATABASE in text or bool(_MODULE_CRASH.match(text))
