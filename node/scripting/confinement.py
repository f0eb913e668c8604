"""What a script or a module's command may call for a client of a proxy port.

It runs at one node and cannot wait for others. So a call is refused if its reply would cover only one shard.
"""

from __future__ import annotations

import re

from node.registry.command import Command
from node.registry.spec import Route
from node.resp.encode import RESP2, RESP3, error
from node.scripting.key_analysis import strings_and_fields

_WHOLE_AT_ONE_NODE = frozenset(
    b"""FT._LIST FT._NAMES FT.DICTDUMP FT.SYNDUMP FT.EXPLAIN FT.EXPLAINCLI
    CLUSTER|HELP CLUSTER|INFO CLUSTER|KEYSLOT CLUSTER|MYID CLUSTER|MYSHARDID CLUSTER|NODES CLUSTER|REPLICAS
    CLUSTER|SHARDS CLUSTER|SLAVES CLUSTER|SLOTS""".split()
)
_WHOLE_SECTIONS = (b"# Server\r", b"# Modules\r", b"# Cluster\r")
_WHOLE_FIELDS = (b"role:", b"maxmemory_policy:")
_PARTIAL_INFO = (
    b"ERR On a proxy port, INFO in a script or a module would give the figures of one shard. "
    b"Ask for INFO server, or send INFO by itself."
)


def needs_other_nodes(command: Command, is_unsharded: bool) -> bool:
    """Whether a call is refused. INFO is not, but its reply must pass `whole_info`."""
    if command.spec.names_keys or (command.uses_database and is_unsharded):
        return False
    if command.name in _WHOLE_AT_ONE_NODE or command.name == b"INFO":
        return False
    return command.route == Route.FANOUT or command.route >= Route.SESSION


def whole_info(reply: bytes, script: bytes) -> bytes:
    """Returns INFO's reply without the figures of one shard.

    If there are any, it is an error unless `script` names a field that is left and none that is removed.
    """
    if reply.startswith(b"-"):
        return reply
    text = reply.partition(b"\r\n")[2][:-2].removeprefix(b"txt:")
    kept, removed, is_whole = list[bytes](), list[bytes](), True
    for line in text.splitlines(keepends=True):
        if line.startswith(b"#"):
            is_whole = line.startswith(_WHOLE_SECTIONS)
        (kept if is_whole or line.startswith(_WHOLE_FIELDS) else removed).append(line)
    if removed:
        named = b" ".join(strings_and_fields(script))
        words = set(re.findall(rb"\w+", named))
        left, gone = _field_names(kept), _field_names(removed)
        reads_kept = (b"version" in named and b"redis_version" in left) or words & left
        prefixes = tuple(word for word in words - left if b"_" in word)
        reads_removed = words & gone or any(name.startswith(prefixes) for name in gone)
        if not reads_kept or reads_removed or re.search(rb"\bdb[\d%(]|keys=|stat_", named):
            return error(_PARTIAL_INFO)
    return (RESP3 if reply.startswith(b"=") else RESP2).verbatim(b"".join(kept))


def _field_names(lines: list[bytes]) -> set[bytes]:
    return {line.partition(b":")[0] for line in lines}
