"""Keeps a local primary from starting with less data than its replica, which would copy it.

Shoal's replicas take over instead, so this concerns those of Redis and Valkey.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from ctl.errors import CtlError
from ctl.execute.fleet import Fleet, concurrently
from ctl.execute.local.cluster import LocalCluster, LocalNode
from ctl.execute.local.node_conf import directory_of
from ctl.execute.local.node_files import loaded_file, parse_directives, read_text
from ctl.snapshot import keys_by_database, parse_info, server_name
from node.formats.rdb.errors import RdbError
from node.formats.rdb.file import Aux, RdbReader
from node.resp.client import LinkError, ReplyError

HEAD_BYTES = 4096


async def require_current_files(cluster: LocalCluster, nodes: Sequence[LocalNode], fleet: Fleet) -> None:
    """Raises CtlError if a running replica is ahead of the snapshot that one of `nodes` would load."""
    starting = {str(node.port): node for node in nodes if not node.is_sentinel}

    async def check(replica: LocalNode) -> None:
        try:
            reply = await fleet.call(cluster.address(replica), "INFO")
        except (LinkError, ReplyError):
            return
        info = parse_info(reply.decode(errors="replace") if isinstance(reply, bytes) else "")
        primary = starting.get(info.get("master_port", ""))
        if primary is None or server_name(info).startswith("shoal") or not keys_by_database(info):
            return
        text = read_text(cluster.conf_path(primary))
        kind, _, name = loaded_file(parse_directives(text)).partition(" ")
        home = directory_of(text) or cluster.node_directory(primary)
        if kind == "snapshot" and _saved_offset(home / name) < int(info["slave_repl_offset"]):
            promote = "failover" if cluster.watched else f"failover {replica.port} --force"
            raise CtlError(
                f"node {primary.port} would start with old data, and its replica {replica.port}, "
                "which may have the only copy of later writes, would copy that",
                f"Wait until the replica has taken over, or run `{cluster.program} {promote}`. "
                "To give up its keys, stop it first.",
            )

    if starting:
        await concurrently(partial(check, node) for node in cluster.servers if node.running)


def _saved_offset(snapshot: Path) -> int:
    """The replication offset at which a snapshot was taken; -1 if it is missing or has none."""
    with suppress(OSError, RdbError), snapshot.open("rb") as file:
        for item in RdbReader(relaxed=True).feed(file.read(HEAD_BYTES)):
            if isinstance(item, Aux) and item.name == b"repl-offset":
                return int(item.value)
    return -1
