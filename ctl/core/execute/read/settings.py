"""Reads the settings of all nodes with CONFIG GET."""

import re
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain

from ctl.core.execute.connect.call import call_each
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.gather import refused
from ctl.errors import CtlError
from ctl.inspection import parse_config
from ctl.snapshot import Address, ClusterSnapshot, NodeView
from node.resp.client import LinkError, ReplyError

NODE_TIMEOUT_DEFAULT_MS = 15_000
REFUSE_EMPTY = "replica-refuse-empty-primary"
CONFIG = ("CONFIG",)
_NOT_IDEMPOTENT = ("requirepass", "tls-", "port", "bind")
_NUMERIC = ("acllog-max-len", "lfu-decay-time", "tcp-keepalive")


async def current_settings(
    fleet: Fleet, snapshot: ClusterSnapshot, names: Sequence[str]
) -> dict[str, dict[str, str]]:
    """These directives' values, by node id; those that a node does not know are omitted. Raises CtlError."""
    return await settings_of(fleet, snapshot.views, names, CONFIG)


async def settings_of(
    fleet: Fleet, views: Iterable[NodeView], names: Sequence[str], command: Sequence[str]
) -> dict[str, dict[str, str]]:
    """Like `current_settings`, for these nodes. `command` is the command that precedes GET."""
    ids = {view.address: view.myself.node_id for view in views}
    current: dict[str, dict[str, str]] = {node: {} for node in ids.values()}
    for name in names:
        for answer in await call_each(fleet, list(ids), [*command, "GET", name]):
            if isinstance(answer.reply, ReplyError):
                raise refused(answer.node, f"{' '.join(command)} GET {name}", answer.reply)
            assert isinstance(answer.reply, list), answer.reply
            texts = [item.decode(errors="replace") for item in answer.reply if isinstance(item, bytes)]
            found = dict(zip(texts[::2], texts[1::2], strict=True))
            if name in found:
                current[ids[answer.node]][name] = found[name]
    return current


async def readable_settings(fleet: Fleet, node: Address, *names: str) -> dict[str, str]:
    """The node's values of these directives; empty if it refuses or does not answer."""
    [answer] = await call_each(fleet, [node], ("CONFIG", "GET", *names))
    return parse_config(answer.reply) or {}


async def require_accepted(fleet: Fleet, snapshot: ClusterSnapshot, values: Mapping[str, str]) -> None:
    """Raises CtlError if a node would refuse one of `values`. Nothing is changed.

    CONFIG SET checks its pairs in order before it applies any, and names the first bad one. So a bad pair at
    the end makes it a mere check. Servers before Redis 7 take only one pair, and stay unchecked.

    After a refusal, Redis 8 applies the old values again. So directives for which that has an effect are left
    out: requirepass would replace all passwords of the default user.
    """
    if any(member.server.startswith("redis") for member in snapshot.members):
        values = {name: value for name, value in values.items() if not name.startswith(_NOT_IDEMPOTENT)}
    for last in [name for name in _NUMERIC if name not in values][:1]:
        command = ["CONFIG", "SET", *chain.from_iterable(values.items()), last, "dry-run"]
        for answer in await call_each(fleet, [view.address for view in snapshot.views], command):
            error = answer.reply
            if isinstance(error, ReplyError) and not re.search(f"'{last}'|(?i:wrong number)", error.text):
                refusal = refused(answer.node, " ".join(["CONFIG SET", *values]), error)
                raise CtlError(refusal.text, "Nothing was changed.", status=refusal.status)


async def node_timeout(fleet: Fleet, nodes: Sequence[Address]) -> int:
    """The node timeout in milliseconds, from the first node that reports it; otherwise Redis's default."""
    for node in nodes:
        try:
            reply = await fleet.call(node, "CONFIG", "GET", "cluster-node-timeout")
        except LinkError, ReplyError:
            continue
        if isinstance(reply, list) and len(reply) == 2 and isinstance(reply[1], bytes):
            return int(reply[1])
    return NODE_TIMEOUT_DEFAULT_MS
