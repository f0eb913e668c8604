"""Empties a server, and finds out whether a test has changed more than its data."""

from dataclasses import dataclass

from ctl.core.execute.connect.fleet import Fleet
from ctl.snapshot import Address, parse_info
from node.resp.client import Reply, ReplyError

_SETTINGS = (("CONFIG", "GET", "*"), ("ACL", "LIST"), ("MODULE", "LIST"), ("DEBUG", "FAULT", "STATUS"))
_OF_ALL = (
    ("SCRIPT", "FLUSH"),
    ("SLOWLOG", "RESET"),
    ("ACL", "LOG", "RESET"),
    ("CONFIG", "RESETSTAT"),
)


@dataclass(frozen=True, slots=True)
class ServerFingerprint:
    """What `empty` does not restore."""

    run_id: str
    is_primary: bool
    replicas: int
    settings: list[Reply]


async def condition_of(fleet: Fleet, server: Address) -> ServerFingerprint:
    """Reads the state of a server that `empty` does not restore. Raises LinkError, ReplyError."""
    text = await fleet.call(server, "INFO", "server", "replication")
    replies = await fleet.pipeline(server, _SETTINGS)  # a server may lack some of these commands
    settings: list[Reply] = [reply for reply in replies if not isinstance(reply, ReplyError)]
    assert isinstance(text, bytes), text
    info = parse_info(text.decode(errors="replace"))
    return ServerFingerprint(
        info["run_id"], info["role"] == "master", int(info["connected_slaves"]), settings
    )


async def empty(fleet: Fleet, server: Address, condition: ServerFingerprint) -> None:
    """Empties a server.

    For a primary, this returns when its replicas are empty too. Raises LinkError, ReplyError.
    """
    of_primary = (("FLUSHALL",), ("FUNCTION", "FLUSH"), ("WAIT", condition.replicas, 0))
    commands = [*(of_primary if condition.is_primary else ()), *_OF_ALL]
    _, *replies = await fleet.pipeline(server, [("DEBUG", "CLOCK-OFFSET", 0), *commands])  # only Shoal has it
    for reply in replies:
        if isinstance(reply, ReplyError):
            raise reply
