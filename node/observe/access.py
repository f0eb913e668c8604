"""Records when or how often keys are used, for OBJECT IDLETIME, OBJECT FREQ and eviction.

Usage is recorded only when needed: under an LRU or LFU policy, and from the first OBJECT IDLETIME on. Until
then commands are not slowed. Wrappers around the commands that use keys do the recording; they are installed
when it starts and removed when it ends. The compiled data plane bypasses the wrappers and records usage
itself for the commands that have one (`Command.noting`).

Under an LRM policy (least recently modified) only changes count as use, and OBJECT IDLETIME is the time since
the last one. No command is wrapped then: a watcher of changes does the recording.

`node.engine.keyspace.use_clock` defines the format of a usage note, which is stored in the key's record.

Source: https://redis.io/docs/reference/eviction/.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from node.base.clock import Clock
from node.engine.keyspace.use_clock import FREQUENCIES, NOTHING, TIMES, UseClock, follow_step
from node.config.config import Config
from node.config.table import LFU_DECAY_TIME, LFU_LOG_FACTOR, MAXMEMORY_POLICY
from node.engine.crc16 import key_slot
from node.keyspace.changes import Change, EventClass
from node.keyspace.database import Database
from node.registry.registry import Command, Runner, Table
from node.client.call import Call

_NO_USE = frozenset(
    (
        b"RESTORE",  # sets its key's usage itself
        b"EVAL", b"EVAL_RO", b"EVALSHA", b"EVALSHA_RO", b"FCALL", b"FCALL_RO",  # their calls are recorded
        b"EXISTS", b"TYPE", b"TTL", b"PTTL", b"EXPIRETIME", b"PEXPIRETIME",
        b"OBJECT|ENCODING", b"OBJECT|FREQ", b"OBJECT|IDLETIME", b"OBJECT|REFCOUNT", b"MEMORY|USAGE",
    )
)  # fmt: skip


_TO_ANOTHER_DATABASE = frozenset((b"COPY", b"MOVE"))
_OBSERVED = {"lfu": FREQUENCIES, "lru": TIMES, "lrm": TIMES}
_NO_MODIFICATION = frozenset(
    (
        EventClass.DATABASE, EventClass.MISSED, EventClass.EXPIRED, EventClass.EVICTED,
        EventClass.NEW, EventClass.OVERWRITTEN, EventClass.TYPE_CHANGED,  # these accompany another change
    )
)  # fmt: skip

Watcher = Callable[[list[Change]], None]


class Accesses:
    """Records key usage for one node. `bind` must be called before anything else."""

    def __init__(self, config: Config, clock: Clock, uses: UseClock) -> None:
        self._config = config
        self._clock = clock
        self._unwrapped: list[tuple[Command, Runner]] = []
        self._table: Table | None = None
        self._databases: list[Database] = []
        self._watchers: list[Watcher] = []
        self.uses = uses
        clock.on_step.append(follow_step)
        uses.on_asked = partial(self._observe, TIMES)
        config.on_change(MAXMEMORY_POLICY, self._follow_policy)
        config.on_change_of((LFU_LOG_FACTOR, LFU_DECAY_TIME), self._follow_pace)
        self._follow_pace()

    @property
    def now_ms(self) -> int:
        """The timestamp for notes made now."""
        return self._clock.now_ms

    def bind(self, table: Table, databases: list[Database], watchers: list[Watcher]) -> None:
        """`watchers` is the list of server/propagation.py."""
        self._table, self._databases, self._watchers = table, databases, watchers
        self._follow_policy(self._config[MAXMEMORY_POLICY])

    def _follow_pace(self) -> None:
        self.uses.set_pace(self._config[LFU_LOG_FACTOR], self._config[LFU_DECAY_TIME])

    def _follow_policy(self, policy: str) -> None:
        if self._modified in self._watchers:
            self._watchers.remove(self._modified)
        if policy.endswith("lrm"):
            self._watchers.append(self._modified)
        self._observe(_OBSERVED.get(policy[-3:], NOTHING))

    def _observe(self, observed: int) -> None:
        assert self._table is not None, "bind comes first"
        if observed != self.uses.observed:
            self.uses.observe(observed, self.now_ms)
        elif observed == NOTHING:
            return
        self.wrap_all(self._table)

    def _modified(self, changes: list[Change]) -> None:
        note = self.uses.made(self.now_ms)
        for kind, event, key, index in changes:
            if kind not in _NO_MODIFICATION and event != b"restore":  # RESTORE sets the time itself
                self._databases[index].set_note(key, key_slot(key), note)

    def wrap_all(self, table: Table) -> None:
        """Call again when the set of commands changes."""
        for command, run in self._unwrapped:
            command.run, command.noting = run, None
        self._unwrapped = []
        noting = self.uses.observed != NOTHING and self._modified not in self._watchers
        for command in table.walk():
            if noting and command.has_keys and command.name not in _NO_USE:
                self._unwrapped.append((command, command.run))
                command.run = command.noting = self._wrap(command)
        table.changed()

    def _wrap(self, command: Command) -> Runner:
        if not command.has_one_key or command.name == b"TOUCH" or command.name in _TO_ANOTHER_DATABASE:
            return self._wrap_any(command)
        run, note, creates = command.run, self._note, command.is_write

        def observed(call: Call, argv: list[bytes]) -> object:
            reply = run(call, argv)
            note(call.db, argv[1], call.slot, call.now_ms, creates, not call.session.no_touch)
            return reply

        return observed

    def _wrap_any(self, command: Command) -> Runner:
        run, keys_of = command.run, command.keys_of
        always = command.name == b"TOUCH"  # even for a client with NO-TOUCH
        anywhere = command.name in _TO_ANOTHER_DATABASE
        note, creates = self._note, command.is_write

        def observed(call: Call, argv: list[bytes]) -> object:
            reply = run(call, argv)
            try:
                positions = keys_of(argv)
            except ValueError:
                return reply
            touches = always or not call.session.no_touch
            for database in call.databases if anywhere else (call.db,):
                for position, _ in positions:
                    name = argv[position]
                    note(database, name, key_slot(name), call.now_ms, creates, touches)
            return reply

        return observed

    def _note(
        self, database: Database, name: bytes, slot: int, now_ms: int, creates: bool, touches: bool
    ) -> None:
        """Records a command's use of a key; the key may no longer exist."""
        before = database.note_of(name, slot)
        after = self.uses.used(before, now_ms, creates, touches)
        if after != before:
            database.set_note(name, slot, after)

    def restore(self, database: Database, name: bytes, idle_s: int | None, frequency: int | None) -> None:
        """Sets a new key's usage from RESTORE or a snapshot; a measure that is not recorded is ignored."""
        if self.uses.observed != NOTHING:
            told = -1 if idle_s is None else idle_s, -1 if frequency is None else frequency
            database.set_note(name, key_slot(name), self.uses.made(self.now_ms, *told))

    # Eviction

    def rank(self, database: Database, name: bytes) -> int:
        """How good a candidate for eviction a key is."""
        rank: int = self.uses.rank(database.note_of(name, key_slot(name)), self.now_ms)
        return rank

    # Snapshots

    def usage(self) -> Callable[[int], tuple[int | None, int | None]] | None:
        """Converts a note to (idle seconds, LFU counter) for snapshots; None if the policy needs neither."""
        uses, now_ms, policy = self.uses, self.now_ms, self._config[MAXMEMORY_POLICY]
        if policy.endswith("lfu"):
            return lambda note: (None, uses.frequency(note, now_ms))
        if policy.endswith(("lru", "lrm")):
            return lambda note: (uses.idle_ms(note, now_ms) // 1000, None)
        return None
