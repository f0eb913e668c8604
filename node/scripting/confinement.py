"""What a script or a module's command may call for a client of a proxy port.

It runs at one node and cannot wait for others. So a call is refused if its reply would cover only one shard.
"""

from __future__ import annotations

import re

from node.dispatch.checks import SlotMark
from node.registry.command import Command
from node.registry.spec import Route
from node.resp.encode import RESP2, RESP3, error
from node.scripting.key_analysis import patterns_for_result

_WHOLE_AT_ONE_NODE = frozenset(
    b"""FT._LIST FT._NAMES FT.DICTDUMP FT.SYNDUMP FT.EXPLAIN FT.EXPLAINCLI
    CLUSTER|HELP CLUSTER|INFO CLUSTER|KEYSLOT CLUSTER|MYID CLUSTER|MYSHARDID CLUSTER|NODES CLUSTER|REPLICAS
    CLUSTER|SHARDS CLUSTER|SLAVES CLUSTER|SLOTS""".split()
)
_OF_ONE_SLOT = (b"CLUSTER|COUNTKEYSINSLOT", b"CLUSTER|GETKEYSINSLOT")
_WHOLE_SECTIONS = (b"# Server\r", b"# Modules\r", b"# Cluster\r")
_WHOLE_FIELDS = (b"role:", b"maxmemory_policy:")
# The source of a Lua pattern that begins with a field's name and cannot reach another line.
_WITHIN_FIELD = rb"""(?x) (?:\\r)? (?:\\n)? (?P<name> \w*version | \w+(?=:) ) (?: :%s[*?]? )?
    (?: [\w:=,()+*?-] | %[adluwxS.-] | \[ (?:[\w.-]|%[adluwx.-])+ \] | \.(?=\(?%?[d\d]) )*
    (?: \[\^ (?:\\[rn]|%[sc])+ \] [+*-]? | \.- )? \)? (?: \\[rn]\?? | %[sc] | \[\\r\\n\] )? (?:\\n)?"""
_PARTIAL_INFO = (
    b"ERR On a proxy port, INFO in a script or a module would give the figures of one shard. "
    b"Ask for INFO server, or send INFO by itself."
)


def needs_other_nodes(
    command: Command, argv: list[bytes], is_unsharded: bool, own_slot: int, served: bytearray
) -> bool:
    """Whether a call is refused. INFO is not, but its reply must pass `whole_info`.

    `own_slot` is that of the request that makes the call, and negative if it has none.
    """
    if command.name in _OF_ONE_SLOT:
        return not (own_slot >= 0 and argv[2] == b"%d" % own_slot and served[own_slot] == SlotMark.SERVED)
    if command.spec.names_keys or (command.uses_database and is_unsharded):
        return False
    if command.name in _WHOLE_AT_ONE_NODE or command.name == b"INFO":
        return False
    return command.route == Route.FANOUT or command.route >= Route.SESSION


def whole_info(reply: bytes, script: bytes) -> bytes:
    """Returns INFO's reply without the figures of one shard.

    If there are any, it is an error unless `script` provably cannot tell that they are missing: it only
    matches the reply against literal patterns, each within a field that is left.
    """
    if reply.startswith(b"-"):
        return reply
    text = reply.partition(b"\r\n")[2][:-2].removeprefix(b"txt:")
    kept, is_whole, is_trimmed = list[bytes](), True, False
    for line in text.splitlines(keepends=True):
        if line.startswith(b"#"):
            is_whole = line.startswith(_WHOLE_SECTIONS)
            is_trimmed |= not is_whole
        is_kept = is_whole or line.startswith((b"#", b"\r", *_WHOLE_FIELDS))
        kept.append(line if is_kept else b"#\r\n")  # a loop can count the lines
    if is_trimmed:
        patterns = patterns_for_result(script, b"info")
        names = {line.partition(b":")[0] for line in kept}
        if not patterns or not all(_stays_within(pattern, names) for pattern in patterns):
            return error(_PARTIAL_INFO)
    return (RESP3 if reply.startswith(b"=") else RESP2).verbatim(b"".join(kept))


def _stays_within(pattern: bytes | None, names: set[bytes]) -> bool:
    """Versions are never removed, so a script may also look for that of another server."""
    found = re.fullmatch(_WITHIN_FIELD, pattern or b"")
    return found is not None and (found["name"] in names or found["name"].endswith(b"version"))
