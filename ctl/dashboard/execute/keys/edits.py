"""Edits an element, provided that it still holds what the user saw.

The comparison runs under WATCH and the edit in a transaction, so no write can come between them. That needs
no scripts, and works on every server. An edit whose outcome is unknown is never sent again.

Deleting a key or setting its TTL only requires the same type, so it works on a key that changes constantly.
"""

from collections.abc import Sequence

from ctl.core.execute.connect.call import checked
from ctl.core.execute.connect.redirects import REDIRECTS
from ctl.dashboard.execute.keys.session import RoutedKey
from ctl.dashboard.execute.keys.summaries import facts_of
from ctl.dashboard.plan.key_edits import SERIES, Command, Edit, command_line, commands_of, element_commands
from ctl.dashboard.plan.notation import Truncated, escape
from ctl.dashboard.plan.value_page import version_of
from ctl.errors import CtlError, UnreachableError
from node.resp.client import LinkError, ReplyError

ATTEMPTS = 20
"""A write to another element also aborts the transaction, though it is no conflict."""


async def prepare(key: RoutedKey, edit: Edit) -> list[Command]:
    """The commands of an edit. Raises CtlError if it is invalid or the value has changed; also LinkError and
    ReplyError.
    """
    commands = commands_of(edit)
    hint = "Nothing was written. Refresh the key."
    if escape(await key.call("TYPE")) != edit.type:
        raise CtlError("the key has been deleted or replaced since the page read it", hint)
    if not edit.is_of_element:
        return commands
    replies = checked(await key.pipeline(element_commands(edit.type, key.name, edit.element).reads))
    if any(isinstance(reply, Truncated) for reply in replies) or version_of(*replies) != edit.version:
        raise CtlError("the value has changed since the page read it", hint)
    if edit.type == SERIES and edit.action == "set":
        [[(_, old)]] = replies
        return [(*commands[0][:-1], await _duplicate_policy(key, float(edit.value) - float(old)))]
    if edit.type == "hash" and edit.action == "set":
        commands += await _restore_field_ttl(key, edit.element)
    return commands


async def apply(key: RoutedKey, edit: Edit, selection: str) -> None:
    """Raises what `prepare` does."""
    watch = [("WATCH", key.name)] if edit.can_conflict else []
    for _ in range(ATTEMPTS):
        # TYPE finds the key of a half-moved slot, whether or not the server redirects WATCH.
        checked(await key.pipeline([*watch, ("TYPE", key.name)]))
        watching = key.connection
        commands = await prepare(key, edit)
        if key.connection is watching and await _commit(key, commands):
            return
    raise CtlError(
        "the key is written too often to edit it safely",
        f"Nothing was written. Try again, or run: {command_line(edit.db, commands, selection)}",
    )


async def _duplicate_policy(key: RoutedKey, change: float) -> str:
    """Under LAST, a series with IGNORE would silently drop a small change to its newest sample."""
    if 0 < abs(change) <= float(facts_of(await key.call("TS.INFO")).get("ignoreMaxValDiff", 0)):
        return "MAX" if change > 0 else "MIN"
    return "LAST"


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
