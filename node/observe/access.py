"""Records when or how often keys are used, for OBJECT IDLETIME, OBJECT FREQ and eviction.

Recording takes 4 bytes for each key and a fifth more instructions for a pipelined GET. So it is on only under
an LRU or LFU policy, with track-idle-time, and from the first OBJECT IDLETIME on. Idle times never reach back
beyond its start, and the log says so. `node.dispatch.effects` does the recording.

Under an LRM policy (least recently modified) only changes count as use, and OBJECT IDLETIME is the time since
the last one.

`node.engine.keyspace.use_clock` defines the format of the LRU/LFU data, which is stored in the key's record.

Source: https://redis.io/docs/reference/eviction/.
"""

from node.base.clock import Clock
from node.config.config import Config
from node.config.table import LFU_DECAY_TIME, LFU_LOG_FACTOR, MAXMEMORY_POLICY, TRACK_IDLE_TIME
from node.dataset.database import Database
from node.engine.keyspace.use_clock import FREQUENCIES, NOTHING, TIMES, UseClock, follow_step

_OBSERVED = {"lfu": FREQUENCIES, "lru": TIMES, "lrm": TIMES}
_STARTED_BY_CLIENT = (
    "OBJECT IDLETIME counts only from its first call, because the use of keys was not recorded until now. "
    "Set track-idle-time yes in the configuration to record it from the start."
)


class AccessRecorder:
    """Records key usage for one node."""

    def __init__(self, config: Config, clock: Clock, uses: UseClock) -> None:
        self._config = config
        self._clock = clock
        self.uses = uses
        self._known = NOTHING  # what was recorded at the last look
        clock.on_step.append(follow_step)
        config.on_change_of((MAXMEMORY_POLICY, TRACK_IDLE_TIME), self._settings_changed)
        config.on_change_of((LFU_LOG_FACTOR, LFU_DECAY_TIME), self._follow_pace)
        self._follow_pace()
        self._follow_settings()

    @property
    def now_ms(self) -> int:
        """The timestamp for accesses now."""
        return self._clock.now_ms

    def _follow_pace(self) -> None:
        self.uses.set_pace(self._config[LFU_LOG_FACTOR], self._config[LFU_DECAY_TIME])

    def _wanted(self) -> int:
        """What the directives ask to record."""
        otherwise = TIMES if self._config[TRACK_IDLE_TIME] else NOTHING
        return _OBSERVED.get(self._config[MAXMEMORY_POLICY][-3:], otherwise)

    def _follow_settings(self) -> None:
        self.uses.counts_only_writes = self._config[MAXMEMORY_POLICY].endswith("lrm")
        self._known = self._wanted()
        if self._known != self.uses.observed:
            self.uses.observe(self._known, self.now_ms)

    def _settings_changed(self) -> None:
        self.warn_of_late_start()
        before = self.uses.observed
        self._follow_settings()
        if self.uses.observed == TIMES != before:
            self._config.notice("The idle times of keys count from now: their earlier use was not recorded.")

    def warn_of_late_start(self) -> None:
        """Logs it once if OBJECT IDLETIME has started the recording. Its handler cannot write to the log."""
        if self._known != self.uses.observed:
            self._known = self.uses.observed
            self._config.warn(_STARTED_BY_CLIENT)

    def restore(self, database: Database, name: bytes, idle_s: int | None, frequency: int | None) -> None:
        """Sets a new key's usage from RESTORE or a snapshot; a measure that is not recorded is ignored."""
        if self.uses.observed != NOTHING:
            usage = -1 if idle_s is None else idle_s, -1 if frequency is None else frequency
            database.set_lru(name, database.key_slot(name), self.uses.made(self.now_ms, *usage))

    # Snapshots

    def usage(self) -> tuple[UseClock, int] | None:
        """The clock and time by which a snapshot reads LRU/LFU data; None if no directive asks for it."""
        return None if self._wanted() == NOTHING else (self.uses, self.now_ms)
