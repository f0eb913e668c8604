"""Reads the ACL users of running nodes, copies them to other nodes, and saves them to the nodes' files."""

from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path

from ctl.access.plan.users import Users, arguments_of, parse_users, shared, understood
from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.core.execute.read.aof import await_aof
from ctl.core.execute.read.gather import refused
from ctl.core.plan.engines import keeps_import_mode
from ctl.errors import CtlError, UnreachableError
from ctl.inspection import user_digest
from ctl.snapshot import Address, NodeView, parse_info, server_name
from node.resp.client import LinkError, Reply, ReplyError


async def users_of(fleet: Fleet, node: Address) -> dict[str, str] | None:
    """Rules by user name; None if ACL LIST is unknown or denied to this user. Raises UnreachableError."""
    try:
        [reply] = await fleet.pipeline(node, [("ACL", "LIST")])
    except LinkError as error:
        raise UnreachableError(str(error)) from error
    if not isinstance(reply, list):
        return None
    return parse_users(line.decode(errors="surrogateescape") for line in reply if isinstance(line, bytes))


async def shared_users(fleet: Fleet, nodes: Iterable[Address]) -> dict[str, str]:
    """The users that are identical on all nodes that report theirs. Raises UnreachableError."""
    return shared(await reported_users(fleet, nodes))[0]


async def reported_users(fleet: Fleet, nodes: Iterable[Address]) -> list[dict[str, str]]:
    """The users of each node that reports them. Raises UnreachableError."""
    found: dict[Address, dict[str, str] | None] = dict.fromkeys(nodes)

    async def one(node: Address) -> None:
        found[node] = await users_of(fleet, node)

    await concurrently(partial(one, node) for node in found)
    return [users for users in found.values() if users is not None]


async def give_users(fleet: Fleet, node: Address, server: str, wanted: Users) -> list[str]:
    """Sets the `wanted` users on the node, which runs `server`; its other users stay as they are.

    Returns the names of the users that were added or changed. Raises CtlError.
    """
    try:
        has = await users_of(fleet, node) or {}
        given = [
            name
            for name, rules in wanted.items()
            if name not in has or user_digest(has[name]) != user_digest(rules)
        ]
        for name in given:
            rules = arguments_of(understood(wanted[name], server))
            await fleet.call(node, "ACL", "SETUSER", *_encoded([name, "reset", *rules]))
    except ReplyError as error:
        raise refused(node, "the other nodes' ACL users", error) from error
    except LinkError as error:
        raise UnreachableError(str(error)) from error
    return given


async def take_users(fleet: Fleet, node: Address, names: Sequence[str]) -> None:
    """Deletes these users from the node, and saves that. Raises CtlError."""
    if names:
        await delete_users(fleet, node, names)
        await save(fleet, node)


async def delete_users(fleet: Fleet, node: Address, names: Sequence[str]) -> None:
    """Deletes these users from the node, but not from its files. Raises CtlError."""
    if not names:
        return
    try:
        await fleet.call(node, "ACL", "DELUSER", *_encoded(names))
    except ReplyError as error:
        raise refused(node, "ACL DELUSER", error) from error
    except LinkError as error:
        raise UnreachableError(str(error)) from error


async def save(fleet: Fleet, node: Address, aof: Path | None = None) -> None:
    """Makes the node save its users and settings to its files. Raises CtlError if it has no files."""
    try:
        aclfile, info = await fleet.pipeline(node, [("CONFIG", "GET", "aclfile"), ("INFO", "server")])
        if isinstance(aclfile, ReplyError):
            raise aclfile
        if _value(aclfile):
            await fleet.call(node, "ACL", "SAVE")
        text = info.decode(errors="replace") if isinstance(info, bytes) else ""
        if (fields := parse_info(text)).get("config_file"):
            await rewrite_config(fleet, node, aof, server=server_name(fields))
        elif not _value(aclfile):
            raise CtlError(f"{node} was started without a config file, so it cannot save users and settings")
    except ReplyError as error:
        raise refused(node, "to save its users and settings", error) from error
    except LinkError as error:
        raise UnreachableError(str(error)) from error


async def rewrite_config(fleet: Fleet, node: Address, aof: Path | None = None, *, server: str) -> None:
    """Runs CONFIG REWRITE, with import-mode off meanwhile on servers that would save that temporary state.

    Raises ReplyError, LinkError and CtlError.
    """
    await await_aof(fleet, node, aof=aof)
    if (
        not keeps_import_mode(server)
        or _value(await fleet.call(node, "CONFIG", "GET", "import-mode")) != "yes"
    ):
        await fleet.call(node, "CONFIG", "REWRITE")
        return
    off, on = (("CONFIG", "SET", "import-mode", value) for value in ("no", "yes"))
    *queued, results = await fleet.pipeline(node, [("MULTI",), off, ("CONFIG", "REWRITE"), on, ("EXEC",)])
    for reply in (*queued, *(results if isinstance(results, list) else [results])):
        if isinstance(reply, ReplyError):
            raise reply


def _encoded(texts: Iterable[str]) -> list[bytes]:
    return [text.encode(errors="surrogateescape") for text in texts]


def _value(reply: Reply) -> str:
    """The value in a reply to CONFIG GET of one directive."""
    items: Iterable[Reply] = reply if isinstance(reply, list) else ()
    return next((item.decode(errors="replace") for item in list(items)[1:2] if isinstance(item, bytes)), "")


async def unite_users(fleet: Fleet, nodes: Sequence[NodeView]) -> None:
    """Gives each node the users that only others have. One node's become those of a new cluster."""
    found = await reported_users(fleet, [node.address for node in nodes])
    rare = {name: users[name] for users in found for name in users if any(name not in each for each in found)}
    for node in nodes if rare else ():
        await give_users(fleet, node.address, server_name(node.info), rare)
        # A node shares no user that is only in its files.
        await fleet.pipeline(node.address, [("ACL", "SETUSER", *_encoded([name])) for name in rare])
