"""Records when or how often keys are used, for OBJECT IDLETIME, OBJECT FREQ and eviction.

Usage is recorded only when needed: under an LRU or LFU policy, and from the first OBJECT IDLETIME on. Until
then commands are not slowed. `node.dispatch.effects` does the recording.

Under an LRM policy (least recently modified) only changes count as use, and OBJECT IDLETIME is the time since
the last one.

`node.engine.keyspace.use_clock` defines the format of the LRU/LFU data, which is stored in the key's record.

Source: https://redis.io/docs/reference/eviction/.
"""

from __future__ import annotations

from node.base.clock import Clock
from node.config.config import Config
from node.config.table import LFU_DECAY_TIME, LFU_LOG_FACTOR, MAXMEMORY_POLICY
from node.dataset.database import Database
from node.engine.keyspace.use_clock import FREQUENCIES, NOTHING, TIMES, UseClock, follow_step

_OBSERVED = {"lfu": FREQUENCIES, "lru": TIMES, "lrm": TIMES}


class AccessRecorder:
    """Records key usage for one node."""

    def __init__(self, config: Config, clock: Clock, uses: UseClock) -> None:
        self._config = config
        self._clock = clock
        self.uses = uses
        clock.on_step.append(follow_step)
        config.on_change(MAXMEMORY_POLICY, self._follow_policy)
        config.on_change_of((LFU_LOG_FACTOR, LFU_DECAY_TIME), self._follow_pace)
        self._follow_pace()
        self._follow_policy(config[MAXMEMORY_POLICY])

    @property
    def now_ms(self) -> int:
        """The timestamp for accesses now."""
        return self._clock.now_ms

    def _follow_pace(self) -> None:
        self.uses.set_pace(self._config[LFU_LOG_FACTOR], self._config[LFU_DECAY_TIME])

    def _follow_policy(self, policy: str) -> None:
        self.uses.counts_only_writes = policy.endswith("lrm")
        observed = _OBSERVED.get(policy[-3:], NOTHING)
        if observed != self.uses.observed:
            self.uses.observe(observed, self.now_ms)

    def restore(self, database: Database, name: bytes, idle_s: int | None, frequency: int | None) -> None:
        """Sets a new key's usage from RESTORE or a snapshot; a measure that is not recorded is ignored."""
        if self.uses.observed != NOTHING:
            usage = -1 if idle_s is None else idle_s, -1 if frequency is None else frequency
            database.set_lru(name, database.key_slot(name), self.uses.made(self.now_ms, *usage))

    # Snapshots

    def usage(self) -> tuple[UseClock, int] | None:
        """The clock and time by which a snapshot reads LRU/LFU data; None if the policy needs neither."""
        return (self.uses, self.now_ms) if self._config[MAXMEMORY_POLICY][-3:] in _OBSERVED else None
