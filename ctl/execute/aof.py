"""Waits for a node's first AOF.

Until the rewrite that `appendonly yes` starts has ended, a node has no AOF or an outdated one. Its
configuration file must not make it start from that, so ctl waits before it saves the settings.
INFO cannot tell that rewrite from a routine one. After a failure, only that one is scheduled again or
leaves a size of 0.
"""

from __future__ import annotations

from collections.abc import Callable

import trio

from ctl.errors import CtlError, UnreachableError
from ctl.execute.fleet import Fleet
from ctl.execute.gather import refused, reply_text
from ctl.snapshot import Address, parse_info
from node.resp.client import LinkError, ReplyError

POLL_EVERY_S = 0.05
BEGINS_WITHIN_S = 30.0
"""A replica whose sync has failed begins no rewrite until the next one."""


class NoAofError(CtlError):
    """A node has `appendonly yes`, but has failed to write its AOF."""


async def await_aof(
    fleet: Fleet, node: Address, say: Callable[[str], None] = lambda _: None, *, is_new: bool = False
) -> None:
    """Raises NoAofError if the rewrite fails. With `is_new`, an AOF that the node has may be outdated."""
    busy_s = trio.current_time()
    while True:
        info = await _persistence(fleet, node)
        is_scheduled = info.get("aof_rewrite_scheduled") == "1"
        is_running = info.get("aof_rewrite_in_progress") == "1"
        has_failed = info.get("aof_last_bgrewrite_status") == "err"
        is_missing = has_failed and info.get("aof_base_size") == info.get("aof_current_size") == "0"
        if not (is_new or is_missing or (info.get("aof_enabled") == "1" and (is_scheduled or is_running))):
            return
        if is_running or (is_scheduled and "1" in (info.get("rdb_bgsave_in_progress"), info.get("loading"))):
            busy_s = trio.current_time()
        elif not (is_scheduled or has_failed):
            return
        elif has_failed or trio.current_time() - busy_s > BEGINS_WITHIN_S:
            raise NoAofError(f"{node} cannot write its AOF", "Its log says why.")
        say(f"{node} is writing its AOF")
        await trio.sleep(POLL_EVERY_S)


async def _persistence(fleet: Fleet, node: Address) -> dict[str, str]:
    try:
        return parse_info(reply_text(await fleet.call(node, "INFO", "persistence")))
    except ReplyError as error:
        raise refused(node, "INFO", error) from error
    except LinkError as error:
        raise UnreachableError(str(error)) from error
