"""Tells by OBJECT IDLETIME which copy of a key was used last.

A start, a full sync and, on Shoal, a new eviction policy or track-idle-time reset idle times. That only ever
shortens them. So the shortest idle time decides if it is known to come from a later use.

Without that directive or an LRU policy, Shoal counts from the first OBJECT IDLETIME. Such times are not read.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, replace

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.settings import readable_settings
from ctl.snapshot import Address, parse_info, server_name

TRACKING = "track-idle-time"
RESOLUTION_S = 1
# No server reports how long it has loaded, so these overestimate that.
LOAD_MIN_S = 60
LOAD_BYTES_PER_S = 2_000_000
SAMPLED_KEYS = 100


@dataclass(frozen=True, slots=True)
class IdleClock:
    """What a node's INFO says about its idle times. `is_tracking` is Shoal's track-idle-time."""

    address: Address
    info: Mapping[str, str]
    is_tracking: bool = False

    @classmethod
    async def of(cls, fleet: Fleet, address: Address) -> IdleClock:
        """Reads how `address` measures idle times. Raises LinkError."""
        [reply] = await fleet.pipeline(address, [("INFO", "all")])
        clock = cls(address, parse_info(reply.decode(errors="replace") if isinstance(reply, bytes) else ""))
        if clock._is_shoal and not clock.is_running:
            settings = await readable_settings(fleet, address, TRACKING)
            return replace(clock, is_tracking=settings == {TRACKING: "yes"})
        return clock

    @property
    def _is_shoal(self) -> bool:
        return server_name(self.info).startswith("shoal")

    @property
    def is_running(self) -> bool:
        policy = self.info.get("maxmemory_policy", "lfu")
        if self._is_shoal and not self.is_tracking:
            return policy.endswith(("lru", "lrm"))
        return not policy.endswith("lfu")

    async def reset_by(self, fleet: Fleet, idle_s: int, db: int) -> str:
        """The event that may have reset this idle time; empty if there is none. Raises LinkError."""
        info = self.info
        has_loaded = info.get("rdb_last_load_keys_loaded") != "0" or info.get("aof_enabled") == "1"
        load_s = LOAD_MIN_S + int(info.get("used_memory_peak", "0")) // LOAD_BYTES_PER_S
        if has_loaded and idle_s + load_s >= int(info.get("uptime_in_seconds", "0")):
            return "its start"
        if self._is_shoal and info.keys() & {"cmdstat_config|set", "cmdstat_config|resetstat"}:
            event = f"a change of its policy or of {TRACKING}"
        elif has_loaded and info.get("second_repl_offset") != "-1":  # it has been a replica
            event = "a full sync"
        else:
            return ""
        # These have no known time, but would have reset the other keys too.
        return "" if await self._longest_idle_s(fleet, db) > idle_s + load_s else event

    async def _longest_idle_s(self, fleet: Fleet, db: int) -> int:
        match await fleet.pipeline(self.address, [("SCAN", 0, "COUNT", SAMPLED_KEYS)], db=db):
            case [[_, list(keys)]] if keys:
                questions = [("OBJECT", "IDLETIME", key) for key in keys if isinstance(key, bytes)]
                replies = await fleet.pipeline(self.address, questions, db=db)
                return max((each for each in replies if isinstance(each, int)), default=0)
        return 0


async def doubt_about(
    fleet: Fleet, readings: list[tuple[IdleClock, int | None]], took_s: float, db: int
) -> str:
    """Why these idle times, read within `took_s`, do not show the last use; empty if they do."""
    known = []
    for clock, idle_s in readings:
        if idle_s is None:
            return f"{clock.address} does not record when the key is used"
        known.append((clock, idle_s))
    if len(known) < 2:
        return ""
    (clock, least_s), (_, next_s), *_ = sorted(known, key=lambda each: each[1])
    if next_s - least_s < RESOLUTION_S + math.ceil(took_s):
        return "both were used, or compared by ctl, at about the same time"
    event = await clock.reset_by(fleet, least_s, db)
    return event and f"the idle time on {clock.address} may date from {event}"
