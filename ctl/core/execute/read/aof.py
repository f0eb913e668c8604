"""Waits for a node's first AOF.

Until the rewrite that `appendonly yes` starts has ended, a node has no AOF or an outdated one. Its
configuration file must not make it start from that, so ctl waits before it saves the settings.
INFO cannot tell that rewrite from a routine one. After a failure, only that one is scheduled again or
leaves a size of 0. A local node's files do tell: only that rewrite logs writes to a temporary file.
"""

from collections.abc import Callable, Mapping
from pathlib import Path

import trio

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.read.gather import refused, reply_text
from ctl.errors import CtlError, UnreachableError
from ctl.health.plan.findings.disks import cannot_append
from ctl.snapshot import Address, parse_info
from node.resp.client import LinkError, ReplyError

BEGINS_WITHIN_S = 30.0
"""A replica whose sync has failed begins no rewrite until the next one."""


class NoAofError(CtlError):
    """A node has `appendonly yes`, but has failed to write its AOF."""


async def await_aof(
    fleet: Fleet,
    node: Address,
    say: Callable[[str], None] = lambda _: None,
    *,
    is_new: bool = False,
    aof: Path | None = None,
) -> None:
    """Waits for the node's AOF; raises NoAofError if that fails. With `is_new`, its AOF may be outdated.

    `aof` is the folder that a local node would start from.
    """
    busy_s = trio.current_time()
    async for _ in Polling():
        info = await _persistence(fleet, node)
        is_scheduled = info.get("aof_rewrite_scheduled") == "1"
        is_running = info.get("aof_rewrite_in_progress") == "1"
        has_failed = info.get("aof_last_bgrewrite_status") == "err"
        is_missing = lacks_aof(info)
        if not (is_new or is_missing or (info.get("aof_enabled") == "1" and (is_scheduled or is_running))):
            return
        if not is_new and _is_routine(info, aof):
            return
        if _is_busy(info):
            busy_s = trio.current_time()
        elif not (is_scheduled or has_failed):
            return
        elif has_failed or trio.current_time() - busy_s > BEGINS_WITHIN_S:
            raise NoAofError(f"{node} cannot write its AOF", "Its log says why.")
        say(f"{node} is writing its AOF")


def lacks_aof(info: Mapping[str, str]) -> bool:
    """Whether the first rewrite of a node with this INFO may have failed."""
    has_failed = info.get("aof_enabled") == "1" and info.get("aof_last_bgrewrite_status") == "err"
    is_retried = "1" in (info.get("aof_rewrite_scheduled"), info.get("aof_rewrite_in_progress"))
    return has_failed and (is_retried or info.get("aof_base_size") == info.get("aof_current_size") == "0")


def has_failing_aof(info: Mapping[str, str]) -> bool:
    """Whether new keys would not reach the AOF of a node with this INFO."""
    return cannot_append(info) or lacks_aof(info)


def may_be_writing_first(info: Mapping[str, str], aof: Path | None) -> bool:
    """Whether a node with this INFO may be busy with its first AOF."""
    return info.get("aof_enabled") == "1" and _is_busy(info) and not _is_routine(info, aof)


def _is_busy(info: Mapping[str, str]) -> bool:
    """Whether a rewrite is running, or waits for other work."""
    is_blocked = "1" in (info.get("rdb_bgsave_in_progress"), info.get("loading"))
    return info.get("aof_rewrite_in_progress") == "1" or (
        info.get("aof_rewrite_scheduled") == "1" and is_blocked
    )


def _is_routine(info: Mapping[str, str], aof: Path | None) -> bool:
    """Whether a running rewrite is known to replace a current AOF."""
    if aof is None or info.get("aof_rewrite_in_progress") != "1":
        return False
    return any(aof.glob("*.manifest")) and not any(aof.glob("temp-*.incr"))


async def _persistence(fleet: Fleet, node: Address) -> dict[str, str]:
    try:
        return parse_info(reply_text(await fleet.call(node, "INFO", "persistence")))
    except ReplyError as error:
        raise refused(node, "INFO", error) from error
    except LinkError as error:
        raise UnreachableError(str(error)) from error
