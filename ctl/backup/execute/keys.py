"""Finds the keys of commands by asking the servers, so that ctl needs no command table of its own."""

from collections.abc import Sequence
from typing import NamedTuple

from ctl.backup.plan.stream import Argv, CommandInfo, command_table, title_of
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.gather import refused
from ctl.errors import CtlError
from ctl.snapshot import Address
from node.resp.client import Reply, ReplyError

TIMEOUT_S = 30.0


class KeyFinder(NamedTuple):
    used: list[bytes]
    written: list[bytes]


async def commands_of(fleet: Fleet, node: Address) -> dict[bytes, CommandInfo]:
    """The node's command table. Raises CtlError, LinkError."""
    try:
        reply = await fleet.call(node, "COMMAND", timeout_s=TIMEOUT_S)
    except ReplyError as error:
        raise refused(node, "COMMAND", error) from error
    assert isinstance(reply, list), reply
    return command_table(reply)


async def find_keys(
    commands: Sequence[Argv], target: tuple[Fleet, Address], source: tuple[Fleet, Address]
) -> list[KeyFinder]:
    """The keys of each command. The source is asked about those that the target does not understand; all
    their keys count as written. Raises CtlError for a command without keys, LinkError.
    """
    questions = [(b"COMMAND", b"GETKEYSANDFLAGS", *argv) for argv in commands]
    replies = await target[0].pipeline(target[1], questions, timeout_s=TIMEOUT_S) if commands else []
    found = []
    for argv, reply in zip(commands, replies, strict=True):
        keys = _parsed(reply)
        if not keys.used:
            keys = _parsed((await source[0].pipeline(source[1], [(b"COMMAND", b"GETKEYS", *argv)]))[0])
        if not keys.used:
            raise CtlError(f"the source received {title_of(argv[0])}, and no server can name its keys")
        found.append(keys)
    return found


async def written_keys(fleet: Fleet, node: Address, commands: Sequence[Argv]) -> list[list[bytes] | None]:
    """The keys that each command writes; None if the node does not understand it. Raises LinkError."""
    questions = [(b"COMMAND", b"GETKEYSANDFLAGS", *argv) for argv in commands]
    return [
        None
        if isinstance(reply, ReplyError) and "no key arguments" not in reply.text
        else _parsed(reply).written
        for reply in await fleet.pipeline(node, questions, timeout_s=TIMEOUT_S)
    ]


def _parsed(reply: Reply) -> KeyFinder:
    keys = KeyFinder([], [])
    for item in reply if isinstance(reply, list) else ():
        match item:
            case [bytes(key), list(flags)] if b"RO" in flags:
                keys.used.append(key)
            case [bytes(key), _] | bytes(key):
                keys.used.append(key)
                keys.written.append(key)
    return keys
