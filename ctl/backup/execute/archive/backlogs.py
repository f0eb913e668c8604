"""The backlogs that the archiver starts. Redis and Valkey may evict keys for one until it is full."""

from __future__ import annotations

from collections.abc import Callable, Mapping

import trio

from ctl.backup.execute.take import BackupRequest
from ctl.execute.fleet import Fleet
from ctl.execute.flushes import read_info
from ctl.execute.replication_link import start_backlog
from ctl.plan.read_room import Evictions, backlog_risks, room_bytes
from ctl.snapshot import Address

CHECK_S = 0.5


class Backlogs:
    """`losses` names the evictions for those that take most of a node's room. Clients explain any others."""

    def __init__(self, warn: Callable[[str], None]) -> None:
        self.losses: list[str] = []
        self._warn = warn
        self._growing: dict[Address, Mapping[str, str]] = {}  # INFO from before the start

    async def start(self, fleet: Fleet, node: Address, ask: BackupRequest) -> None:
        """Raises PlanError if the node lacks room for it, and what `start_backlog` raises."""
        info = await read_info(fleet, node)
        ask.require_no_risks(info, risks := backlog_risks(node, info))
        for risk in risks:
            self._warn(risk)
        await start_backlog(fleet, node, timeout_s=ask.timeout_s)
        if (free_bytes := room_bytes(node, info)) and int(info["repl_backlog_size"]) > free_bytes / 2:
            self._growing[node] = info

    async def check_forever(self, fleet: Callable[[], Fleet]) -> None:
        while True:
            await trio.sleep(CHECK_S)
            await self.check(fleet())

    async def check(self, fleet: Fleet) -> None:
        for node, before in list(self._growing.items()):
            info = await read_info(fleet, node)
            if not info or self._growing.get(node) is not before:
                continue
            has_restarted = info.get("run_id") != before.get("run_id")
            losses = {} if has_restarted else Evictions(node, before, info).losses
            if losses:
                self.losses.append(f"{node} has evicted keys since the archiver started its backlog")
                self._warn(self.losses[-1])
            if losses or has_restarted or int(info["repl_backlog_histlen"]) >= int(info["repl_backlog_size"]):
                del self._growing[node]
