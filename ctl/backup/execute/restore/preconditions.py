"""Asks nodes whether they would run commands, without running any."""

import re
from collections.abc import Mapping, Sequence
from itertools import count

from ctl.core.execute.connect.fleet import Fleet, as_ctl_errors
from ctl.core.execute.read.gather import hint_for, refused
from ctl.core.execute.read.memory import memory_remedy
from ctl.errors import CtlError, UnreachableError
from ctl.snapshot import Address, ClusterSnapshot
from gossip.slots import key_slot
from node.resp.client import LinkError, ReplyError

_REFUSAL = re.compile("unknown (sub)?command|no permissions to run", re.IGNORECASE).search
_REFUSES_ALL_KEYS = re.compile(r"OOM|NOREPLICAS|MISCONF|CLUSTERDOWN|ERR unknown|NOPERM .* to run").match


async def require_commands(
    fleet: Fleet, node: Address, lines: Sequence[str], verb: str, hints: Mapping[str, str] | None = None
) -> None:
    """Raises CtlError if a command is unknown or forbidden. None of them runs: each is queued in a
    transaction, which is discarded. ACL DRYRUN answers for those that a transaction cannot have.
    """
    try:
        async with await fleet.connect(node) as client:
            for argv in map(str.split, lines):
                user = fleet.credentials.user or "default"
                verdict, begun = await client.pipeline([("ACL", "DRYRUN", user, *argv), ("MULTI",)])
                if begun == b"OK":
                    queued, _ = await client.pipeline([argv, ("DISCARD",)])
                    verdict = (
                        queued.text.encode()
                        if _REFUSAL(str(queued)) and isinstance(queued, ReplyError)
                        else verdict
                    )
                if isinstance(verdict, bytes) and _REFUSAL(why := verdict.decode(errors="replace")):
                    why = why.partition(", with args")[0]
                    text = f"the {verb} needs {argv[0]}, which {node} refuses: {why}"
                    raise CtlError(text, (hints or {}).get(argv[0], ""))
    except LinkError as error:
        raise UnreachableError(str(error), hint_for(error.reason)) from error


async def require_writes(fleet: Fleet, snapshot: ClusterSnapshot) -> None:
    """Queues writes on each primary and discards them. Raises CtlError if one would refuse all keys."""
    for member in snapshot.primaries:
        if member.address is None or not member.line.slots:
            continue
        key = next(key for number in count() if key_slot(key := b"%d" % number) in member.line.slots)
        with as_ctl_errors():
            async with await fleet.connect(member.address) as client:
                if await client.pipeline([("MULTI",)]) != [b"OK"]:
                    continue
                replies = await client.pipeline([("SET", key, ""), ("RESTORE", key, 0, ""), ("DISCARD",)])
        for reply in replies[:-1]:
            if isinstance(reply, ReplyError) and _REFUSES_ALL_KEYS(reply.text):
                error = refused(member.address, "writes", reply)
                if reply.code == "OOM":
                    error.hint = await memory_remedy(fleet, member.address)
                raise error
