"""Reads the nodes' audit logs."""

from collections.abc import Iterable
from functools import partial

from ctl.audit.plan import AuditedChange
from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.snapshot import Member
from node.resp.client import LinkError, ReplyError

NO_ANSWER = "does not answer"
NO_LOG = "keeps no audit log (Redis or Valkey)"


async def read_logs(fleet: Fleet, members: Iterable[Member]) -> tuple[list[AuditedChange], dict[str, str]]:
    """Returns the entries of all nodes, and by name why a node's are missing."""
    entries: list[AuditedChange] = []
    missing: dict[str, str] = {}

    async def read(member: Member) -> None:
        if member.address is None or not member.reachable:
            missing[member.name] = f"{NO_ANSWER}: {member.reason}"
            return
        try:
            reply = await fleet.call(member.address, "CLUSTER", "AUDIT")
        except LinkError as error:
            missing[member.name] = f"{NO_ANSWER}: {error}"
        except ReplyError as error:
            missing[member.name] = NO_LOG if "unknown sub" in error.text.lower() else f"refuses: {error.text}"
        else:
            for row in reply if isinstance(reply, list) else ():
                match row:
                    case [_, int(time_ms), _, bytes(kind), _, bytes(author), _, bytes(change), *_]:
                        texts = [text.decode("utf-8", "backslashreplace") for text in (kind, author, change)]
                        entries.append(AuditedChange(time_ms, texts[0], texts[1], texts[2], [member.name]))

    await concurrently(partial(read, member) for member in members)
    return entries, dict(sorted(missing.items()))
