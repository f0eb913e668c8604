"""Edits a key, provided that it still holds what the user saw.

The comparison runs under WATCH and the edit in a transaction, so no write can come between them. That needs
no scripts, and works on every server. An edit whose outcome is unknown is never sent again.
"""

from __future__ import annotations

from collections.abc import Sequence

from ctl.dashboard.execute.keys.connection import checked
from ctl.dashboard.execute.keys.session import RoutedKey
from ctl.dashboard.execute.keys.values import read_key
from ctl.dashboard.plan.key_edits import Command, Edit, command_line, commands_of, element_commands
from ctl.dashboard.plan.notation import Truncated, escape
from ctl.dashboard.plan.value_page import version_of
from ctl.errors import CtlError, UnreachableError
from ctl.execute.redirects import REDIRECTS
from node.resp.client import LinkError, ReplyError

ATTEMPTS = 20
"""A write to another element also aborts the transaction, though it is no conflict."""


async def prepare(key: RoutedKey, edit: Edit) -> list[Command]:
    """The commands of an edit. Raises CtlError if it is invalid or the value has changed; also LinkError and
    ReplyError.
    """
    commands = commands_of(edit)
    if await _current_version(key, edit) != edit.version:
        hint = "Nothing was written. Refresh the key and try again"
        anyway = "." if edit.is_of_element else f", or run: {command_line(edit.db, commands)}"
        raise CtlError("the value has changed since the page read it", hint + anyway)
    if edit.type == "hash" and edit.action == "set":
        commands += await _restore_field_ttl(key, edit.element)
    return commands


async def apply(key: RoutedKey, edit: Edit) -> None:
    """Raises what `prepare` does."""
    for _ in range(ATTEMPTS):
        # TYPE finds the key of a half-moved slot, whether or not the server redirects WATCH.
        checked(await key.pipeline([("WATCH", key.name), ("TYPE", key.name)]))
        watching = key.connection
        commands = await prepare(key, edit)
        if key.connection is watching and await _commit(key, commands):
            return
    raise CtlError(
        "the key is written too often to edit it safely",
        f"Nothing was written. Try again, or run: {command_line(edit.db, commands)}",
    )


async def _current_version(key: RoutedKey, edit: Edit) -> str | None:
    if escape(await key.call("TYPE")) != edit.type:
        return None
    if not edit.is_of_element:
        return (await read_key(key, edit.page)).version
    replies = checked(await key.pipeline(element_commands(edit.type, key.name, edit.element).reads))
    return None if any(isinstance(reply, Truncated) for reply in replies) else version_of(*replies)


async def _restore_field_ttl(key: RoutedKey, name: bytes) -> list[Command]:
    """HSET clears a field's TTL."""
    try:
        [at_ms] = await key.call("HPEXPIRETIME", "FIELDS", 1, name)
    except ReplyError as error:
        if "unknown command" in error.text:
            return []
        raise
    return [("HPEXPIREAT", key.name, at_ms, "FIELDS", 1, name)] if at_ms >= 0 else []


async def _commit(key: RoutedKey, commands: Sequence[Command]) -> bool:
    """False if nothing was written, because the key was changed or moved."""
    # MULTI is sent first: if it were refused in one pipeline with the commands, they would run unguarded.
    checked(await key.connection.pipeline([("ASKING",), ("MULTI",)] if key.asking else [("MULTI",)]))
    try:
        replies = await key.connection.pipeline([*commands, ("EXEC",)])
    except LinkError as error:
        raise UnreachableError(str(error), "The edit may have been made. Refresh the key to see.") from error
    if any(isinstance(reply, ReplyError) and reply.code in (*REDIRECTS, "TRYAGAIN") for reply in replies):
        return False
    results = checked(replies)[-1]
    checked(results or [])
    return results is not None
