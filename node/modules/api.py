"""Everything that a module imports from Shoal: see docs/modules.md for how to write one.

What that page shows keeps working in the next release; other parts of the node may change with any version.

On a proxy port, `commands.call` of INFO gives the cluster's figures if `INFO` is a string in the module's
file or an argument of the request. Any command with `needs=Commands` then waits for those figures. In a
transaction or a script, it must ask for the section `server`, `modules` or `cluster`.

A command that is sent without its optional keys runs at any node of a proxy port, and gets an error for the
data of other nodes, also in an unsharded database. On ordinary ports, a command without keys that writes to
an unsharded database must be sent to its owner: other nodes reply MOVED.
"""

from node.base.errors import CommandError
from node.client.blocks import Block
from node.dataset.changes import EventClass
from node.engine.core.crc16 import key_slot
from node.modules.access import ModuleCall as Call
from node.modules.native import Commands
from node.modules.values import Array, Hash, LexRange, List, Opaque, ScoreRange, Set, Stream, Vectors, Zset
from node.modules.writes import MisuseError
from node.registry.args import NOT_INTEGER, SYNTAX, WRONG_TYPE, integer
from node.registry.keyspec import counted_keys, key, keys
from node.registry.spec import (
    ACCESS,
    ADMIN,
    BLOCKING,
    DELETE,
    DENYOOM,
    FAST,
    INSERT,
    LOADING,
    NOSCRIPT,
    OW,
    READONLY,
    RM,
    RO,
    RW,
    STALE,
    UPDATE,
    WRITE,
    Route,
    command,
    container,
)
from node.resp.encode import EMPTY_ARRAY, OK, ONE, ZERO, array, bulk, bulks, simple
from node.resp.encode import integer as number

__all__ = [
    "ACCESS",
    "ADMIN",
    "BLOCKING",
    "DELETE",
    "DENYOOM",
    "EMPTY_ARRAY",
    "FAST",
    "INSERT",
    "LOADING",
    "NOSCRIPT",
    "NOT_INTEGER",
    "OK",
    "ONE",
    "OW",
    "READONLY",
    "RM",
    "RO",
    "RW",
    "STALE",
    "SYNTAX",
    "UPDATE",
    "WRITE",
    "WRONG_TYPE",
    "ZERO",
    "Array",
    "Block",
    "Call",
    "CommandError",
    "Commands",
    "EventClass",
    "Hash",
    "LexRange",
    "List",
    "MisuseError",
    "Opaque",
    "Route",
    "ScoreRange",
    "Set",
    "Stream",
    "Vectors",
    "Zset",
    "array",
    "bulk",
    "bulks",
    "command",
    "container",
    "counted_keys",
    "integer",
    "key",
    "key_slot",
    "keys",
    "number",
    "simple",
]
