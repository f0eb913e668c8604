"""Finds a local node that was down while an interrupted rotation added the new password."""

from ctl.changes.execute.journal.journal import is_interrupted
from ctl.core.execute.connect.call import call_each
from ctl.core.execute.connect.fleet import Fleet
from ctl.errors import CtlError
from ctl.local.execute.cluster import LocalCluster
from node.resp.client import ReplyError


async def require_rotated(cluster: LocalCluster, program: str = "ctl cluster") -> None:
    """Raises CtlError if a node lacks the new password, and no running rotation will add it."""
    for node in cluster.running if is_interrupted(cluster, "rotate-password") else ():
        async with Fleet(cluster.sentinel_credentials if node.is_sentinel else cluster.credentials) as fleet:
            [answer] = await call_each(fleet, [cluster.address(node)], ("PING",))
        if isinstance(answer.reply, ReplyError) and answer.reply.code == "WRONGPASS":
            raise CtlError(
                f"the nodes are running, but {answer.node} has missed an unfinished password rotation",
                f"`{program} resume` gives it the new password.",
            )
