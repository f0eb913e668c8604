"""string-compression: decides when strings are compressed.

Compressing a value costs ten times as much as storing it. So a write stores it plain, and a *cycle* walks
over the keys later, in slices. Work that saves memory may take a quarter of a core, or half near maxmemory,
and earns as much time for work that does not: passing other keys, and trying strings in vain. Beyond that,
such work gets a fortieth of the node's CPU time.

Data that fitted once must fit again, so strings are compressed as they are stored

- by a file, a full sync, RESTORE or a slot import;
- by any command, once the node is *pressed*: it has exceeded maxmemory and could not evict, or has loaded
  more than fits. That lasts until a tenth of the memory is free, or eviction has removed the excess.

A node that becomes pressed begins a *rescue*: a cycle at full effort that also accepts slightly better
dictionaries. Until that ends, nothing is evicted or refused, unless memory grows by another `RESCUE_GROWTH`.
RESTORE and slot imports would use that up, so they wait while a rescue is above the limit. `ctl` stops
sending just below the limit, so for them it is lower by `_TIGHT_BYTES`. They begin no rescue in a cache
that has evicted since it last had room: it would stall them for seconds, and evict again afterwards.

That holds after the directive is turned off too. A node that may hold compressed strings puts a *hint* in its
snapshots and in each increment of its AOF: the memory that its data would take plain. If that, or the memory
that the load has taken, comes near maxmemory, the loading node *borrows* compression until it has settled.
A replica that has loaded them plain borrows once it exceeds the limit, and again if it is promoted above it.
"""

import math
import random
import time
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, product

from node.base.integers import parse_integer
from node.base.state import StateFlag
from node.client.blocks import Block
from node.client.client import Client
from node.config import table as directives
from node.context import NodeContext
from node.dataset.database import Database
from node.engine.core import dictionaries
from node.engine.core.memory import counted_bytes
from node.engine.keyspace.compression import CompressionWalk, DictionaryTrial, Walk, needs_trial, needs_walk
from node.engine.strings.compressed import Mode, loaded_bytes, set_mode
from node.formats.rdb.file import RdbWriter
from node.formats.rdb.foreign import BEFORE_KEYS
from node.formats.rdb.primitives import RdbDialect
from node.observe.info import Fields
from node.persistence.aof.writer import AofWriter
from node.persistence.snapshot import COMPRESSION_FIELD, COMPRESSION_TAG

SLICE_US = 900  # waking up for a slice costs about 200
SHARE, SHARE_NEAR_LIMIT = 0.25, 0.5  # of a core
FRUITLESS_SHARE = 0.025  # of the node's CPU time
FRUITLESS_SHARE_MIN = 0.003  # of a core
NEAR_LIMIT = 0.1  # of maxmemory is free
RESCUE_GROWTH = 0.01  # of maxmemory
RESCUE_GROWTH_BYTES_MIN = 2 << 20
_LISTS_HINT = b"lists:"  # begins a hint of earlier releases that is not about strings
_TIGHT_BYTES = 512 << 10
_CREDIT_MAX_S = 0.25
_CYCLE_PERIOD_S = 1.0  # or keys that are rewritten all the time would be compressed all the time
_CATCH_UP_S = 0.02
_BUSY_PAUSE_MS = 100
_POLL_MS = 10
_RESCUE_TRIALS = (False, True, False) * 4  # whether each is varied
_ADOPTED_SHARE = 0.9  # a new dictionary costs a walk that compresses everything
_ADOPTED_SHARE_IN_RESCUE = 0.99


class Compression:
    """`staged` returns the databases that hold the keys of slot imports."""

    def __init__(
        self,
        context: NodeContext,
        *,
        staged: Callable[[], Iterable[Database]],
        is_indexing: Callable[[], bool],
    ) -> None:
        self._staged = staged
        self._is_indexing = is_indexing
        self._clients = context.clients
        self._config = context.config
        self._log = context.log
        self._changes = context.changes
        self._databases = context.databases
        self._server_state = context.server_state
        self._stats = context.stats
        self._timers = context.timers
        self._mode = Mode.OFF
        self._is_forced = self._is_pressed = self._has_loaded = False
        self._is_near_limit = self._is_tight = False
        self._is_hinted = self._is_borrowed = False
        self._has_been_on = False  # here, or where the data came from
        self.is_repacking = False  # eviction is compressing the edited strings of a copy
        self._rescue_bytes: float | None = None  # during a rescue, the excess that is tolerated
        self._rescued_until = loaded_bytes()  # only strings that are loaded beyond this earn another rescue
        self._evicted_before = 0  # keys, when the node last had room
        self._cycle: Iterator[float] | None = None
        self._changes_seen = -1  # at the start of the last cycle
        self._next_cycle_s = self._next_slice_s = self._cpu_s = self._longest_slice_s = 0.0
        self._credit_s = _CREDIT_MAX_S
        self._last_slice = (0.0, 0.0)  # the time, and the node's CPU time
        context.config.on_change_of((directives.STRING_COMPRESSION,), self._apply)
        context.on_compression_hint.append(self._take_hint)
        self._apply()

    def info_memory(self) -> Fields:
        """Fields of INFO memory, while compression is on or has left strings."""
        strings, saved_bytes, dictionary_bytes = dictionaries.totals()
        if not (strings or self._mode):
            return ()
        return (
            ("compression_enabled", self._is_forced or self._config[directives.STRING_COMPRESSION]),
            ("compressed_strings", strings),
            ("compression_saved_bytes", saved_bytes),
            ("compression_dictionary_bytes", dictionary_bytes),
            ("compression_running", self._cycle is not None or self._is_borrowed or self._is_behind()),
            ("compression_cpu_milliseconds", int(self._cpu_s * 1000)),
            ("compression_longest_slice_usec", int(self._longest_slice_s * 1e6)),
        )

    def force(self, *, is_on: bool) -> None:
        """For tests: compresses every eligible string at once, and keeps changing the dictionaries."""
        self._is_forced = is_on
        self._apply()

    def _apply(self) -> None:
        if self._is_forced:
            self._mode = Mode.FORCED
        elif self._config[directives.STRING_COMPRESSION] or self._is_borrowed:
            self._mode = Mode.ALL if self._is_pressed else Mode.LOADED
        else:
            self._mode, self._is_pressed, self._changes_seen = Mode.OFF, False, -1
            self._cycle = self._rescue_bytes = None
        self._has_been_on |= self.is_on
        set_mode(self._mode, len(self._databases))

    # Hints. The first two methods are those of `node.persistence.snapshot.AuxData`.

    def saved_records(
        self, writer: RdbWriter, when: int, _dialect: RdbDialect, _is_sync: bool
    ) -> Iterator[bytes]:
        is_due = when == BEFORE_KEYS and self._may_hold_strings()
        return iter([writer.aux(COMPRESSION_FIELD, _hint())] if is_due else ())

    def saved_commands(self) -> Iterator[bytes]:
        return iter([_annotation()] if self._may_hold_strings() else ())

    def hint_in(self, aof: AofWriter) -> None:
        if self._may_hold_strings():
            aof.add_hint(_annotation)

    def hint_self(self) -> None:
        """Call after a load or a promotion: the original may have compressed more strings than this node."""
        self._is_hinted |= self._has_been_on

    def _may_hold_strings(self) -> bool:
        """Whether this node or its primary may hold compressed strings."""
        is_copy = self._has_been_on and StateFlag.REPLICA in self._server_state
        return bool(self._mode or dictionaries.totals()[0] or is_copy)

    def _take_hint(self, hint: bytes) -> None:
        if hint.startswith(_LISTS_HINT):
            return
        self._is_hinted = self._has_loaded = self._has_been_on = True
        self._borrow_for(parse_integer(hint) or 0)

    def _borrow_for(self, size_bytes: int) -> None:
        if not self._mode and 0 < (1 - NEAR_LIMIT) * self._config[directives.MAXMEMORY] < size_bytes:
            self._log.notice("Compressing the loaded strings, which may not fit in maxmemory otherwise.")
            self._is_borrowed = True
            self._apply()

    def _has_settled(self) -> bool:
        """Whether borrowing can end: a cycle has run since the load, and its keys have been indexed."""
        is_done = not self._cycle and self._changes_seen >= 0 and not self.is_repacking
        return self._is_borrowed and is_done and not self._is_indexing()

    # For eviction

    @property
    def is_on(self) -> bool:
        return bool(self._mode)

    @property
    def needs_main_thread(self) -> bool:
        """Whether a worker must leave eviction to the main thread, which asks here first."""
        return self._is_pressed or (bool(self._mode) and (self._has_loaded or self._has_arrivals))

    @property
    def _has_arrivals(self) -> bool:
        return loaded_bytes() > self._rescued_until and self._stats.evicted_keys <= self._evicted_before

    def follow_loading(self) -> None:
        """Call as a load goes on. Its first dictionary may not suit the rest of the file."""
        if self._is_hinted:
            self._borrow_for(counted_bytes())
        self.tick()
        if self._is_borrowed and self._cycle and counted_bytes() > self._config[directives.MAXMEMORY]:
            self._work()  # the strings that were loaded plain must shrink as fast as others arrive
        self._has_loaded, self._changes_seen = True, -1

    def follow_memory(self, over_bytes: int, *, may_evict: bool) -> None:
        """Takes the excess over maxmemory, before anything is evicted for it."""
        if StateFlag.LOADING in self._server_state or StateFlag.ASYNC_LOADING in self._server_state:
            return
        self._is_near_limit = over_bytes > -NEAR_LIMIT * self._config[directives.MAXMEMORY]
        self._is_tight = self._is_near_limit and over_bytes > -_TIGHT_BYTES
        has_loaded, self._has_loaded = self._has_loaded, False
        if self._is_hinted and over_bytes > 0 and not self._mode:
            self._borrow_for(self._config[directives.MAXMEMORY])
            has_loaded = True
        self._is_hinted &= over_bytes <= 0 and (not may_evict or self._is_indexing())
        if not self._is_tight and (self._rescue_bytes is not None or not self._is_near_limit):
            self._rescued_until = min(self._rescued_until, loaded_bytes())
        if has_loaded or not self._is_near_limit or -over_bytes > self._growth_bytes():
            self._evicted_before = self._stats.evicted_keys
        if has_loaded or not self._is_near_limit:
            self.relax()
        if over_bytes > 0 and (has_loaded or not may_evict):
            self.press(over_bytes)
        if self._is_tight and self._rescue_bytes is None and self._has_arrivals:
            self.relax()
            self.press(0)
        if self._has_settled() or (self._is_borrowed and not self._config[directives.MAXMEMORY]):
            self._is_borrowed = False
            self._apply()

    def press(self, over_bytes: int) -> None:
        if self._mode is Mode.LOADED:
            self._is_pressed = True
            limit_bytes = self._config[directives.MAXMEMORY]
            self._rescue_bytes = over_bytes + self._growth_bytes()
            self._rescued_until = loaded_bytes() + int(NEAR_LIMIT * limit_bytes)  # unless it succeeds
            self._apply()
            self._start()

    def _growth_bytes(self) -> float:
        return max(RESCUE_GROWTH * self._config[directives.MAXMEMORY], RESCUE_GROWTH_BYTES_MIN)

    def relax(self) -> None:
        if self._is_pressed:
            self._is_pressed, self._rescue_bytes = False, None
            self._apply()

    def makes_room(self, over_bytes: int) -> bool:
        """Whether a rescue may yet remove this excess. It then runs a slice, to keep up with writers."""
        if self._rescue_bytes is None or over_bytes > self._rescue_bytes:
            return False
        self._work()
        return True

    @property
    def is_making_room(self) -> bool:
        return self._rescue_bytes is not None and self._is_tight

    def postpone(self, client: Client, argv: list[bytes]) -> Block:
        """The block for a request that is run again after `is_making_room`."""
        return self._clients.retry_after(_POLL_MS, client, argv, lambda: self.is_making_room)

    # Cycles

    def tick(self) -> None:
        """Starts a cycle if one is due."""
        is_due = self._is_near_limit or self._is_forced or time.monotonic() >= self._next_cycle_s
        if self._cycle is None and is_due and self._is_behind() and not self._has_settled():
            self._start()

    def _is_behind(self) -> bool:
        return bool(self._mode) and (
            self._changes.total != self._changes_seen
            or any(needs_walk(each) or needs_trial(each) for each in self._filled())
        )

    def _start(self) -> None:
        self._changes_seen, self._next_slice_s = self._changes.total, time.monotonic()
        self._next_cycle_s = self._next_slice_s + _CYCLE_PERIOD_S
        self._cycle = chain(self._cycle or (), self._slices())  # an abandoned walk would retry nothing
        self._slice_after(0)

    def _slices(self) -> Iterator[float]:
        """Runs a cycle, and yields the useful seconds of each slice."""
        for db in self._filled():
            if self._is_forced:
                yield from self._try_dictionary(db, math.inf)
            yield from self._compress(db)
        for is_varied, db in product(_RESCUE_TRIALS, self._filled()):
            if self.is_making_room:
                yield from self._try_dictionary(db, _ADOPTED_SHARE_IN_RESCUE, is_varied=is_varied)
                if needs_walk(db):
                    yield from self._compress(db)

    def _filled(self) -> list[int]:
        return sorted({each.index for each in chain(self._databases, self._staged()) if each.count})

    def _parts(self, db: int) -> list[Database]:
        return [self._databases[db], *(each for each in self._staged() if each.index == db)]

    def _compress(self, db: int) -> Iterator[float]:
        """The strings that lose by a new dictionary come last, once the others have made room."""
        for useful_s in _run(walk := CompressionWalk(self._parts(db), may_grow=False)):
            yield useful_s
            if needs_trial(db):
                yield from self._try_dictionary(db, _ADOPTED_SHARE)
        if needs_walk(db):  # the dictionary has changed on the way
            yield from _run(walk := CompressionWalk(self._parts(db), may_grow=False))
        if walk.has_left_some:
            yield from _run(CompressionWalk(self._parts(db), may_grow=True))

    def _try_dictionary(self, db: int, adopted_share: float, *, is_varied: bool = False) -> Iterator[float]:
        trial = DictionaryTrial(self._parts(db), random.getrandbits(64), is_varied)
        yield from _run(trial)
        trial.decide(adopted_share)

    def _work(self) -> tuple[float, float]:
        """Runs a slice; returns its useful and its other CPU time."""
        assert self._cycle is not None
        start_s = time.thread_time()
        useful_s = next(self._cycle, None)
        if useful_s is None:
            self._cycle = self._rescue_bytes = None
        took_s = time.thread_time() - start_s
        self._cpu_s += took_s
        self._longest_slice_s = max(self._longest_slice_s, took_s)
        useful_s = min(useful_s or 0.0, took_s)
        return useful_s, took_s - useful_s

    def _slice_after(self, pause_ms: int) -> None:
        cycle = self._cycle
        self._timers.after(pause_ms, lambda: self._slice() if self._cycle is cycle else None)

    def _slice(self) -> None:
        if StateFlag.BUSY in self._server_state:
            self._slice_after(_BUSY_PAUSE_MS)
            return
        now_s, cpu_s = time.monotonic(), time.process_time()
        passed_s = max(now_s - self._last_slice[0], 1e-6)
        earned_s = max(FRUITLESS_SHARE * (cpu_s - self._last_slice[1]), FRUITLESS_SHARE_MIN * passed_s)
        self._last_slice = now_s, cpu_s
        useful_s, other_s = self._work()
        if self._rescue_bytes is None and not self._is_forced:
            self._credit_s = min(self._credit_s + earned_s + useful_s - other_s, _CREDIT_MAX_S)
        period_s = (useful_s + other_s) / (SHARE_NEAR_LIMIT if self._is_near_limit else SHARE)
        if self._credit_s < 0 and self._rescue_bytes is None:
            period_s -= self._credit_s * passed_s / earned_s
        self._next_slice_s = max(self._next_slice_s, now_s - _CATCH_UP_S) + period_s
        if self._cycle is not None:
            self._slice_after(max(1, int((self._next_slice_s - time.monotonic()) * 1000)))


def _hint() -> bytes:
    return b"%d" % (counted_bytes() + dictionaries.totals()[1])


def _annotation() -> bytes:
    return b"#%b%b\r\n" % (COMPRESSION_TAG, _hint())


def _run(walk: Walk) -> Iterator[float]:
    goes_on = True
    while goes_on:
        goes_on = walk.run(SLICE_US)
        yield walk.useful_ns / 1e9
