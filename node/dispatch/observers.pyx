# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Everything that watches commands without affecting them: statistics, the logs of slow and large commands,
HOTKEYS, the counters of slots, and MONITOR. Their settings and results are in `node.observe`.

Reading the clock twice per command would add a tenth to the cost of a pipelined GET. Some requests always take
about the same short time (`Command.short_args`), so when such a request repeats the command before it in a
pipeline, it joins a *run*. The clock is read at the run's start and end, and each call is counted with the mean,
so the sum is exact. Only a call that is timed by itself can be slow: there are no runs while a threshold is low,
or while time is counted by key or by slot.
"""

from libc.string cimport memcpy

from node.base.clock cimport time_of_day, timespec
from node.base.quoting cimport QUOTED_BYTES_MAX, write_quoted
from node.client.client cimport Client
from node.client.modes cimport NO_SLOT
from node.dispatch.blocking cimport Waiter
from node.engine.core.buffer cimport append, clear, close, reserve
from node.engine.core.numbers cimport write_integer
from node.registry.command cimport ADMIN

from functools import partial

from node.observe.redaction import WITH_SECRETS, redacted

cdef frozenset _WITH_SECRETS = frozenset(WITH_SECRETS)


cdef class Observers:
    def __init__(self, Counters stats not None, timing, call_costs, slot_counters, dict monitors not None):
        """`monitors` has the clients in MONITOR mode, by id."""
        self._stats, self.monitors = stats, monitors
        self._timing, self._call_costs, self._slot_counters = timing, call_costs, slot_counters
        for each in (timing, call_costs, slot_counters):
            each.on_change.append(self._follow)
        self._follow()

    def __dealloc__(self):
        close(&self._line)

    def _follow(self):
        self._slow_ns, self._costs = self._timing.slow_ns, self._call_costs.costs
        self.large_request_bytes, self.large_reply_bytes = self._call_costs.request_bytes, self._call_costs.reply_bytes
        totals = self._totals = self._slot_counters.totals or {}
        self._operations, self._cpu_us = _counts(totals.get("operations")), _counts(totals.get("cpu-usec"))
        self._bytes_in, self._bytes_out = _counts(totals.get("network-bytes-in")), _counts(totals.get("network-bytes-out"))
        self.by_run = self._timing.by_run and self._costs is None and self._cpu_us == NULL

    cdef int end(self, Call call, int64_t start_ns, size_t reply_bytes) except -1:
        """Called after a handler, with the result of `begin`."""
        cdef int64_t elapsed_ns = 0
        if start_ns:
            elapsed_ns = now_ns() - start_ns
            call.command.counts.count(elapsed_ns, 1)
            if not call.client.in_unit:
                self._stats.commands_ns += elapsed_ns
            if elapsed_ns >= self._slow_ns:
                self._report_slow(call, elapsed_ns)
        if not call.client.in_script:  # its commands count as part of the script's call
            if reply_bytes >= self.large_reply_bytes or call.size_on_wire() >= self.large_request_bytes:
                self.report_large(call, reply_bytes)
            if self._costs is not None and call.command.has_keys:
                call.locate_keys()
                self._costs.add(call.argv, call.sizes, call.keys(), call.key_count, elapsed_ns, call.request_bytes + reply_bytes)
        if self._operations != NULL and not call.client.in_unit and not call.client.from_primary:
            self._count_slot(call, elapsed_ns, reply_bytes)
        if self.monitors and not call.command.runs_script:
            self.feed_monitors(call)
        return 0

    cdef void end_run(self, Call call) noexcept:
        cdef int64_t elapsed_ns
        if call.repeats:
            elapsed_ns = now_ns() - call.repeats_since_ns
            call.repeated.counts.count(elapsed_ns, call.repeats)
            if not call.client.in_unit:
                self._stats.commands_ns += elapsed_ns
        call.repeated, call.repeats = None, 0

    cdef int report_large(self, Call call, size_t reply_bytes) except -1:
        self._call_costs.on_large(call.client, call.command, call.arguments(), call.size_on_wire(), reply_bytes)
        return 0

    cdef int _report_slow(self, Call call, int64_t elapsed_ns) except -1:
        """A command that blocks on keys is reported when its wait ends."""
        report = partial(self._timing.report, call.client, call.command, call.arguments(), elapsed_ns)
        if type(call.client.blocked) is Waiter:
            (<Waiter> call.client.blocked).at_end = report
        else:
            report()
        return 0

    cdef int _count_slot(self, Call call, int64_t elapsed_ns, size_t reply_bytes) except -1:
        """A transaction counts as one command. A blocking command counts when it is issued."""
        call.locate_keys()
        if call.slot == NO_SLOT:
            return 0
        self._operations[call.slot] += 1
        if self._cpu_us != NULL:
            self._carried_ns += elapsed_ns  # most calls take less than the unit
            self._cpu_us[call.slot] += self._carried_ns // 1000
            self._carried_ns %= 1000
        if self._bytes_in != NULL:
            self._bytes_in[call.slot] += call.size_on_wire() + call.queued_bytes
            self._bytes_out[call.slot] += reply_bytes
        return 0

    cdef int feed_monitors(self, Call call) except -1:
        """See node.observe.monitor."""
        cdef Buffer* line = &self._line
        cdef timespec now = time_of_day()
        cdef char[20] digits
        cdef Client monitor
        cdef bytes argument, peer = b"lua" if call.client.in_script else call.client.address
        cdef int arg
        if call.command.flags & ADMIN:
            return 0
        line.size = 0
        append(line, b"+", 1)
        append(line, digits, write_integer(digits, now.tv_sec))
        write_integer(digits, 1000000 + now.tv_nsec // 1000)
        digits[0] = c"."
        memcpy(&digits[7], b" [", 2)
        append(line, digits, 9)
        append(line, digits, write_integer(digits, call.client.db.index))
        append(line, b" ", 1)
        append(line, <char*> peer, len(peer))
        append(line, b"]", 1)
        if call.command.name in _WITH_SECRETS:
            for argument in redacted(call.command, call.arguments()):
                _append_quoted(line, argument, len(argument))
        else:
            for arg in range(call.argc):
                _append_quoted(line, call.argv[arg], call.sizes[arg])
        append(line, b"\r\n", 2)
        for monitor in self.monitors.values():
            monitor.push_bytes(line.start, line.size)
        clear(line)
        return 0


cdef inline void _append_quoted(Buffer* line, const char* text, size_t size) noexcept:
    append(line, b" ", 1)
    line.size += write_quoted(reserve(line, QUOTED_BYTES_MAX * size + 2), text, size)


cdef uint64_t* _counts(array) except? NULL:
    return NULL if array is None else <uint64_t*> <size_t> array.buffer_info()[0]
