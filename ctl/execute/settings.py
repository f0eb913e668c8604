"""What nodes have set: CONFIG GET of all of them."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from ctl.execute.call import call_each
from ctl.execute.fleet import Fleet
from ctl.execute.gather import refused
from ctl.snapshot import Address, ClusterSnapshot, NodeView
from node.resp.client import LinkError, ReplyError

NODE_TIMEOUT_DEFAULT_MS = 15_000
CONFIG = ("CONFIG",)


async def current_settings(
    fleet: Fleet, snapshot: ClusterSnapshot, names: Sequence[str]
) -> dict[str, dict[str, str]]:
    """These directives by node id; one that a node does not know is not there. Raises CtlError."""
    return await settings_of(fleet, snapshot.views, names, CONFIG)


async def settings_of(
    fleet: Fleet, views: Iterable[NodeView], names: Sequence[str], command: Sequence[str]
) -> dict[str, dict[str, str]]:
    """As `current_settings`, of these nodes. `command` is what stands before GET."""
    ids = {view.address: view.myself.node_id for view in views}
    current: dict[str, dict[str, str]] = {node: {} for node in ids.values()}
    for name in names:
        for answer in await call_each(fleet, list(ids), [*command, "GET", name]):
            if isinstance(answer.reply, ReplyError):
                raise refused(answer.node, f"{' '.join(command)} GET {name}", answer.reply)
            assert isinstance(answer.reply, list), answer.reply
            texts = [word.decode(errors="replace") for word in answer.reply if isinstance(word, bytes)]
            found = dict(zip(texts[::2], texts[1::2], strict=True))
            if name in found:
                current[ids[answer.node]][name] = found[name]
    return current


async def node_timeout(fleet: Fleet, nodes: Sequence[Address]) -> int:
    """In milliseconds, of the first node that tells it; Redis's default where CONFIG is not allowed."""
    for node in nodes:
        try:
            reply = await fleet.call(node, "CONFIG", "GET", "cluster-node-timeout")
        except (LinkError, ReplyError):
            continue
        if isinstance(reply, list) and len(reply) == 2 and isinstance(reply[1], bytes):
            return int(reply[1])
    return NODE_TIMEOUT_DEFAULT_MS
