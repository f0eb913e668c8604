"""What a script or a module's command may call for a client of a proxy port.

It runs at one node and cannot wait for others. So a call is refused if its reply would cover only one shard.
A client of a node's own port, such as `ctl shell`, gets the same for its scripts with SCRIPT CONFINE.
"""

import re

from node.base.remedies import ANY_KEYS
from node.dispatch.checks import SlotMark
from node.registry.command import Command
from node.registry.spec import Route

_WHOLE_AT_ONE_NODE = frozenset(
    b"""FT._LIST FT._NAMES FT.DICTDUMP FT.SYNDUMP FT.EXPLAIN FT.EXPLAINCLI
    CLUSTER|HELP CLUSTER|INFO CLUSTER|KEYSLOT CLUSTER|MYID CLUSTER|MYSHARDID CLUSTER|NODES CLUSTER|REPLICAS
    CLUSTER|SHARDS CLUSTER|SLAVES CLUSTER|SLOTS""".split()
)
_OF_ONE_SLOT = (b"CLUSTER|COUNTKEYSINSLOT", b"CLUSTER|GETKEYSINSLOT")
_STRING = rb"""b?(?:['"]|\[=*\[)%b(?:['"]|\]=*\])"""  # in Lua or Python


def needs_other_nodes(
    command: Command, argv: list[bytes], is_unsharded: bool, own_slot: int, served: bytearray
) -> bool:
    """Whether a call is refused. INFO is not, since `node.proxy.script_info` answers it.

    `own_slot` is that of the request that makes the call, and negative if it has none.
    """
    if command.name in _OF_ONE_SLOT:
        return not (own_slot >= 0 and argv[2] == b"%d" % own_slot and served[own_slot] == SlotMark.SERVED)
    if command.spec.names_keys or (command.uses_database and is_unsharded):
        return False
    if command.name in _WHOLE_AT_ONE_NODE or command.name == b"INFO":
        return False
    return command.route == Route.FANOUT or command.route >= Route.SESSION


def stays_in_one_shard(command: Command) -> bool:
    """Whether a call needs only keys, which the primary of `cluster-one-shard` has all."""
    return command.uses_database or command.route == Route.FANOUT or command.name == b"FLUSHALL"


def remedy(command: Command, caller: bytes) -> bytes:
    """The advice for a call that `needs_other_nodes`."""
    if command.uses_database:
        return b"Send it outside %b, or %b." % (caller, ANY_KEYS)
    return b"Send it outside %b." % caller if command.route <= Route.SESSION else b"Send it to one node."


def info_sections(text: bytes, name: bytes) -> tuple[bytes, ...]:
    """The arguments that a script's or a module's text may give to INFO, whose name is `name`.

    Only a string literal counts as the name. A call with computed arguments may ask for `all`.
    """
    text, name = text.lower(), name.lower()
    if name not in text:  # every new script comes here
        return ()
    sections: set[bytes] = set()
    call = _STRING % re.escape(name) + rb"(?=((?:\s*,\s*%b){0,32})(\s*\))?)" % (_STRING % rb"\w+")
    for arguments, bracket in re.findall(call, text):
        sections.update(re.findall(_STRING % rb"(\w+)", arguments) or [b"default"])
        if not bracket:
            sections.add(b"all")
    return tuple(sections)
