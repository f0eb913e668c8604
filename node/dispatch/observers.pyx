# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Everything that watches commands without affecting them: statistics, the logs of slow and large commands,
HOTKEYS, the counters of slots, and MONITOR. Their settings and results are in `node.observe`.

Reading the clock twice per command would add a tenth to the cost of a pipelined GET. Some requests always take
about the same short time (`Command.short_args`), so when such a request repeats the command before it in a
pipeline, it joins a *run*. The clock is read at the run's start and end, and each call is counted with the mean,
so the sum is exact. Only a call that is timed by itself can be slow: there are no runs while a threshold is low,
or while time is counted by key or by slot.

Nothing here raises: a bug goes to `sys.unraisablehook` (`node.app.containment`), and the command completes.
"""

cimport cython
from cpython.buffer cimport PyBUF_READ
from cpython.memoryview cimport PyMemoryView_FromMemory
from libc.string cimport memcpy

from node.base.borrowed cimport bytes_data, bytes_len, list_item, list_len
from node.base.clock cimport time_of_day, timespec
from node.base.free_memory cimport can_allocate
from node.base.parallel cimport add_count, ensure_node_lock
from node.base.quoting cimport QUOTED_BYTES_MAX, write_quoted
from node.client.client cimport Client
from node.client.modes cimport NO_SLOT
from node.client.overflow cimport overflow
from node.dispatch.blocking cimport Waiter
from node.engine.core.buffer cimport KEPT_BYTES, append, clear, close, reserve
from node.engine.core.numbers cimport write_integer
from node.registry.command cimport ADMIN, Command

from functools import partial

from node.client.origin import origin_of
from node.observe.redaction import redacted


@cython.final
cdef class Observers:
    def __init__(self, Counters stats not None, timing, call_costs, slot_counters, list monitors not None):
        """`monitors` has the clients in MONITOR mode."""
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

    cdef int64_t _count_timed(self, Call call, int64_t start_ns) noexcept nogil:
        """Counts a call that is timed by itself, and returns its duration."""
        cdef int64_t elapsed_ns = now_ns() - start_ns
        _count_calls(call.command, call.client, elapsed_ns, 1)
        if not call.client.in_unit:
            add_count(&self._stats.commands_ns, elapsed_ns)
        if elapsed_ns >= self._slow_ns:
            ensure_node_lock()
            self._report_slow(call, elapsed_ns)
        return elapsed_ns

    cdef void end_run(self, Call call) noexcept nogil:
        cdef int64_t elapsed_ns
        if call.repeats:
            elapsed_ns = now_ns() - call.repeats_since_ns
            _count_calls(<Command> call.repeated, call.client, elapsed_ns, call.repeats)
            if not call.client.in_unit:
                add_count(&self._stats.commands_ns, elapsed_ns)
        call.repeated, call.repeats = NULL, 0

    cdef void report_large(self, Call call, size_t reply_bytes) noexcept with gil:
        self._call_costs.on_large(call.client, call.command, _viewed(call), call.size_on_wire(), reply_bytes)

    cdef void _report_slow(self, Call call, int64_t elapsed_ns) noexcept with gil:
        """A command that blocks on keys is reported when its wait ends."""
        if call.client.block == <PyObject*> call.client.key_block:
            (<Waiter> call.client.block).at_end = partial(self._timing.report, call.client, call.command, call.arguments(), elapsed_ns)
        else:
            self._timing.report(call.client, call.command, _viewed(call), elapsed_ns)

    cdef void _count_keys(self, Call call, int64_t elapsed_ns, size_t reply_bytes) noexcept with gil:
        call.locate_keys()
        self._costs.add(call.argv, call.sizes, call.keys(), call.key_count, call.slot, elapsed_ns, call.request_bytes + reply_bytes)

    cdef void _count_slot(self, Call call, int64_t elapsed_ns, size_t reply_bytes) noexcept nogil:
        """A transaction counts as one command, and a blocking command when it is issued. Keys of several slots share the cost."""
        cdef int number, slot, shares
        call.locate_keys()
        if call.slot == NO_SLOT:
            return
        shares = max(call.key_count, 1) if call.is_cross_slot else 1
        for number in range(shares):
            slot = call.locate(call.keys()[number]).slot if number else call.slot
            add_count(&self._operations[slot], 1)
            if self._cpu_us != NULL:
                call.carried_ns += elapsed_ns // shares  # most calls take less than the unit
                add_count(&self._cpu_us[slot], call.carried_ns // 1000)
                call.carried_ns %= 1000
            if self._bytes_in != NULL:
                add_count(&self._bytes_in[slot], (call.size_on_wire() + call.queued_bytes) // shares)
                add_count(&self._bytes_out[slot], reply_bytes // shares)

    cdef void feed_monitors(self, Call call) noexcept nogil:
        """See node.observe.monitor."""
        cdef Buffer* line = &self._line
        cdef timespec now = time_of_day()
        cdef char[20] digits
        cdef Py_ssize_t at
        if call.command.flags & ADMIN:
            return
        if call.size_on_wire() > KEPT_BYTES and not can_allocate(2 * QUOTED_BYTES_MAX * call.request_bytes):
            for at in range(list_len(self.monitors)):
                overflow(<Client> list_item(self.monitors, at))
            return
        line.size = 0
        append(line, b"+", 1)
        append(line, digits, write_integer(digits, now.tv_sec))
        write_integer(digits, 1000000 + now.tv_nsec // 1000)
        digits[0] = c"."
        memcpy(&digits[7], b" [", 2)
        append(line, digits, 9)
        append(line, digits, write_integer(digits, call.client.db.index))
        append(line, b" ", 1)
        if call.client.in_script:
            append(line, b"lua", 3)
        elif call.client.origin_id:
            _append_origin(line, call.client)
        else:
            append(line, bytes_data(call.client.address), bytes_len(call.client.address))
        append(line, b"]", 1)
        if call.command.has_secrets:
            _append_redacted(line, call)
        else:
            for at in range(call.argc):
                _append_quoted(line, call.argv[at], call.sizes[at])
        append(line, b"\r\n", 2)
        for at in range(list_len(self.monitors)):
            (<Client> list_item(self.monitors, at)).push_bytes(line.start, line.size)
        clear(line)


cdef inline void _count_calls(Command command, Client client, int64_t elapsed_ns, int calls) noexcept nogil:
    command.counts.count(elapsed_ns, calls)
    if client.from_primary or client.is_replica or client.moves_slots:
        add_count(&command.counts.internal, calls)
        add_count(&command.counts.internal_ns, elapsed_ns)
    elif client.origin_id and not client.in_unit:  # the commands of a transaction or a script count where they run
        add_count(&command.counts.internal, calls)


cdef void _append_origin(Buffer* line, Client client) noexcept with gil:
    cdef bytes address = origin_of(client)[0]
    append(line, bytes_data(address), bytes_len(address))


cdef list _viewed(Call call):
    """The arguments for a log, which keeps only their beginnings. A long one is a view, valid during the call."""
    cdef int arg
    if call.command.has_secrets or call.size_on_wire() < KEPT_BYTES:
        return call.arguments()
    return [
        call.argv[arg][:call.sizes[arg]] if call.sizes[arg] < KEPT_BYTES
        else PyMemoryView_FromMemory(<char*> call.argv[arg], call.sizes[arg], PyBUF_READ)
        for arg in range(call.argc)
    ]


cdef int _append_redacted(Buffer* line, Call call) except -1 with gil:
    cdef bytes argument
    for argument in redacted(call.command, call.arguments()):
        _append_quoted(line, argument, len(argument))
    return 0


cdef inline void _append_quoted(Buffer* line, const char* text, size_t size) noexcept nogil:
    append(line, b" ", 1)
    line.size += write_quoted(reserve(line, QUOTED_BYTES_MAX * size + 2), text, size)


cdef uint64_t* _counts(array) except? NULL:
    return NULL if array is None else <uint64_t*> <size_t> array.buffer_info()[0]
