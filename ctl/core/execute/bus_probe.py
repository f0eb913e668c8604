"""Tests of the cluster bus: whether nodes answer at the addresses that they announce, and whether two nodes
accept each other's certificates.
"""

from collections.abc import Sequence
from contextlib import suppress

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.read.gather import reply_text
from ctl.core.execute.read.settings import readable_settings
from ctl.core.execute.runner import run
from ctl.core.plan.bus_contact import ANNOUNCE_IP
from ctl.core.plan.steps import OnEvent
from ctl.membership.plan.create import meet_command
from ctl.membership.plan.steps import plan_announcement
from ctl.snapshot import Member, NodeView, parse_info
from node.resp.client import LinkError, ReplyError

PATIENCE_S = 10.0


async def require_announced(
    fleet: Fleet, nodes: Sequence[NodeView], joined: Sequence[NodeView], on_event: OnEvent, timeout_s: float
) -> None:
    """Waits until those of `nodes` that have just `joined` answer at the IP addresses that they announce.

    Raises CtlError.
    """
    for node in joined if len(nodes) > 1 else ():
        if (own := node.myself.address) and own.host != node.ip_address.host:
            settings = await readable_settings(fleet, node.address, ANNOUNCE_IP)
            if settings.get(ANNOUNCE_IP) == own.host:
                await run(plan_announcement(nodes, node, own.host), fleet, on_event, timeout_s=timeout_s)


async def connects_over_tls(fleet: Fleet, node: Member, other: Member) -> bool | None:
    """Whether `node` can open a bus connection to `other`. None without TLS there, or if they refuse the
    test.

    CLUSTER MEET opens a new bus connection even to a known node, and that node counts the message.
    """
    if node.view is None or other.view is None or not node.line.bus_port:
        return None
    sender, receiver = node.view.address, other.view.address
    if await readable_settings(fleet, sender, "tls-cluster") != {"tls-cluster": "yes"}:
        return None

    async def received() -> str | None:
        info = parse_info(reply_text(await fleet.call(receiver, "CLUSTER", "INFO")))
        return info.get("cluster_stats_messages_meet_received")

    with suppress(LinkError, ReplyError):
        before = await received()
        async for _ in Polling(PATIENCE_S, every_s=0.05):
            if " handshake " not in reply_text(await fleet.call(sender, "CLUSTER", "NODES")):
                if await received() != before:
                    return True
                await fleet.call(sender, *meet_command(other.view))
        return await received() != before
    return None
