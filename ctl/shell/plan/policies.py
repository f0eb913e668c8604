"""Which nodes of a cluster get a command without keys, and how their replies become one.

The servers say so in their command tips. `_POLICIES` adds what the tips lack, and repeats those that must
also hold for a user who is denied COMMAND.
"""

import random
import re
from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain
from typing import Any, NamedTuple

from ctl.shell.plan.table import Argv, Spec

Merge = Callable[[Sequence[Any]], Any]
CHOOSE_NODE = "choose a node with NODE or --node"
DATABASE_WIDE = frozenset({"dbsize", "flushdb", "keys", "randomkey", "scan"})
FLUSHES = frozenset({"flushall", "flushdb"})
ON_ALL_KEYS = DATABASE_WIDE | FLUSHES
BY_SLOT_NUMBER = frozenset({"cluster|countkeysinslot", "cluster|getkeysinslot"})
WRITING_SCRIPTS = frozenset({"eval", "evalsha", "fcall"})
SCRIPTS = WRITING_SCRIPTS | {f"{name}_ro" for name in WRITING_SCRIPTS}
WAITS = frozenset({"wait", "waitaof"})
RECONFIGURING = frozenset({"acl|deluser", "acl|load", "acl|setuser", "config|set"})
"""Unless the cluster shares these changes, they are incomplete until a failed node has them too."""


class ByNode(dict[bytes, Any]):
    """Replies that were not merged, by the address of their node."""


class Policy(NamedTuple):
    """Without `merge`, replies are shown by node, unless `is_uniform` and they are all the same."""

    with_replicas: bool
    merge: Merge | None = None
    is_uniform: bool = False


def _first(replies: Sequence[Any]) -> Any:
    return replies[0]


def _union(replies: Sequence[Any]) -> list[Any]:
    return list(dict.fromkeys(chain.from_iterable(replies)))


def _random(replies: Sequence[Any]) -> Any:
    return random.choice([reply for reply in replies if reply is not None] or [None])


def _numbers(combine: Merge) -> Merge:
    """Combines numbers, also those at the same position of arrays and maps."""

    def merge(replies: Sequence[Any]) -> Any:
        if isinstance(replies[0], dict):
            return {name: merge([reply[name] for reply in replies]) for name in replies[0]}
        if isinstance(replies[0], list):
            return [merge(column) for column in zip(*replies, strict=True)]
        return combine(replies) if isinstance(replies[0], int) else replies[0]

    return merge


_SUM, _MIN, _MAX = _numbers(sum), _numbers(min), _numbers(max)
_MERGES = {"agg_sum": _SUM, "agg_min": _MIN, "agg_max": _MAX, "agg_logical_and": _MIN, "agg_logical_or": _MAX}
_on_primaries, _on_all_nodes = partial(Policy, False), partial(Policy, True)
_COMMANDS = {
    _on_primaries(_SUM): "dbsize",
    _on_primaries(_union): "keys",
    _on_primaries(_random): "randomkey",
    _on_primaries(_MIN): "script|exists wait waitaof",
    _on_primaries(_first): "flushall flushdb function|delete function|flush function|load function|restore",
    _on_primaries(is_uniform=True): "function|kill script|kill",
    _on_primaries(): "info",
    _on_all_nodes(_union): "pubsub|channels pubsub|shardchannels",
    _on_all_nodes(_SUM): "pubsub|numpat pubsub|numsub pubsub|shardnumsub",
    _on_all_nodes(is_uniform=True): """
        acl|deluser acl|dryrun acl|getuser acl|list acl|load acl|save acl|setuser acl|users
        bgrewriteaof bgsave config|get config|resetstat config|rewrite config|set ft.config module|list
        save script|flush script|load""",
    _on_all_nodes(): "acl|log client|list cluster|links cluster|myid cluster|myshardid lastsave role",
}
_POLICIES = {name: policy for policy, names in _COMMANDS.items() for name in names.split()}
_ON_ANY_NODE = BY_SLOT_NUMBER.union(
    ["himport|discard", "himport|discardall", "himport|prepare", "memory|usage", "ping"],
    [f"client|{name}" for name in ["getname", "id", "info", "setinfo", "setname"]],
    [f"cluster|{name}" for name in ["info", "keyslot", "nodes", "replicas", "shards", "slaves", "slots"]],
)
_ON_CHOSEN_NODE = frozenset(
    ["asking", "client|caching", "client|import-source", "client|tracking", "trimslots"]
)
"""These lack the admin flag, but would affect only the keys of one node."""
_MAY_ADMINISTER = re.compile(
    r"(client|cluster|commandlog|debug|failover|function\|stats|hotkeys|latency|memory|module|pfselftest"
    r"|replicaof|shutdown|slaveof|slowlog)\b"
).match

SPLIT: dict[str, tuple[int, Merge]] = {
    "mget": (1, lambda replies: list(chain.from_iterable(replies))),
    "mset": (2, _first),
    **dict.fromkeys(("del", "exists", "touch", "unlink"), (1, _SUM)),
}
"""Commands that can run key by key: their arguments per key, and how to merge the replies."""
ACROSS_SLOTS = frozenset({*SPLIT, "exec", "json.mget", "watch"})
"""Commands whose keys may be in any slots on a proxy port."""


def policy_of(spec: Spec) -> Policy | None:
    """None if one node can answer."""
    if spec.name in _POLICIES:
        return _POLICIES[spec.name]
    request = spec.tips.get("request_policy")
    if request not in ("all_nodes", "all_shards") or spec.name in _ON_ANY_NODE:
        return None
    response = spec.tips.get("response_policy", "")
    return Policy(request == "all_nodes", _MERGES.get(response), response.endswith("_succeeded"))


def needs_node(spec: Spec, *, has_table: bool) -> bool:
    """Whether the command acts on one node, which the user must therefore choose."""
    if spec.key_at or spec.name in _ON_ANY_NODE or policy_of(spec):
        return False
    is_admin = b"admin" in spec.flags if has_table else bool(_MAY_ADMINISTER(spec.name))
    return is_admin or spec.name in _ON_CHOSEN_NODE


def is_keyless_script(spec: Spec, argv: Argv) -> bool:
    return spec.name in SCRIPTS and len(argv) > 2 and argv[2] == b"0"
