# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Lets one thread run alone, by stopping the workers between two requests.

A thread runs alone while it holds the node's lock and no worker is at work. That is mostly the main thread: for
trio's tasks, and for the requests that the workers leave to it. It then sees the node as without workers.

A worker that does not stop at once is in a long command. The others go on meanwhile, and are stopped again when
it has ended. From the third such round on, those that have ended stay stopped, so a series of long commands cannot
keep the main thread out.

A worker may need to run alone in the middle of a request, as a long script does to serve the cluster bus. Two such
workers would wait for each other. So they run alone *briefly*: others may be paused in their requests meanwhile,
and the thread must touch no data. Only one worker at a time, the holder of the token (slot_locks.pyx), may wait
for all other requests to end.

All functions are for a thread that holds the node's lock, unless they say otherwise.
"""

from cpython.exc cimport PyErr_CheckSignals
from libc.string cimport memset

from node.base.atomics cimport poke_int
from node.base.clock cimport now_ns
from node.base.parallel cimport (
    announce_change, is_parallel, settle_counts, take_node_lock, this_thread, thread_at, wait_for_change, worker_count,
)
from node.engine.core.memory cimport return_cached_blocks
from node.engine.keyspace.key_counts cimport publish_key_counts

from contextlib import contextmanager

cdef enum:
    PATIENCE_NS = 500000
    LENIENT_ROUNDS = 2
    SIGNALS_NS = 20000000

cdef enum:  # what a thread asks of a worker
    NOTHING
    STOP
    FINISH  # its long command, and then stop, while the others go on
    STAY  # stopped in any case

cdef char[THREADS_MAX][THREADS_MAX] _asked
cdef bint _is_ending, _wants_brief

cdef ExclusiveReason _reason
cdef int64_t _since_ns, _count
cdef int64_t[REASONS] _spent_ns


# Workers


cdef bint resume_work(int worker) noexcept nogil:
    """Between two requests: waits while the worker is to be stopped. False: it must end."""
    if statuses[worker].stops:
        set_activity(worker, IDLE)
    while statuses[worker].stops and not _is_ending:
        wait_for_change(0)
    statuses[worker].activity = IDLE if _is_ending else RUNNING
    return not _is_ending


cdef void set_activity(int thread, int activity) noexcept nogil:
    statuses[thread].activity = activity
    if statuses[thread].stops and activity != RUNNING:
        announce_change()


cdef void stop_for_main(int worker) noexcept nogil:
    """Stops a worker until the main thread has run. The caller wakes that."""
    _ask(0, worker, STAY)
    announce_change()


cdef void end_work() noexcept nogil:
    """Makes all workers end. The main thread calls it while it runs alone."""
    global _is_ending
    _is_ending = True
    announce_change()


cdef void _ask(int thread, int worker, char what) noexcept nogil:
    poke_int(&statuses[worker].stops, statuses[worker].stops + (what != NOTHING) - (_asked[thread][worker] != NOTHING))
    _asked[thread][worker] = what


# Running alone


cdef void begin_exclusive(ExclusiveReason reason, bint briefly) noexcept nogil:
    """Takes the node's lock, and returns once the thread runs alone. The caller is not alone yet, and does not hold the GIL."""
    global is_brief, _count, _reason, _wants_brief
    cdef int worker, rounds = 0, me = this_thread().number
    take_node_lock()
    set_activity(me, PAUSED)
    while briefly and _wants_brief:
        wait_for_change(0)
    _wants_brief |= briefly
    if me and not briefly and this_thread().has_pushed:  # no request may start in reaction to an unfinished script
        for worker in range(1, worker_count + 1):
            _ask(me, worker, NOTHING if worker == me else STAY)
    while not _stop_others(me, briefly):
        rounds += 1
        _wait_for_long_commands(me, briefly, rounds <= LENIENT_ROUNDS)
    (&is_parallel)[0], is_brief, _reason = False, briefly, reason
    _count += 1
    if not briefly:  # a script that goes on alone sees its own writes
        publish_key_counts()
    for worker in range(1, worker_count + 1):
        settle_counts(thread_at(worker))
        return_cached_blocks(worker)


cdef inline bint _is_at_work(int worker, int me, bint briefly) noexcept nogil:
    return worker != me and (statuses[worker].activity == RUNNING or (statuses[worker].activity == PAUSED and not briefly))


cdef bint _stop_others(int me, bint briefly) noexcept nogil:
    """Asks the other workers to stop; False if some are still at work after a moment."""
    global _since_ns
    cdef int64_t since_ns = now_ns()
    cdef int worker
    for worker in range(1, worker_count + 1):
        if worker != me and _asked[me][worker] == NOTHING:
            _ask(me, worker, STOP)
    if _has_late_worker(me, briefly):
        announce_change()  # they may be waiting for a slot
    while _has_late_worker(me, briefly):
        if not wait_for_change(since_ns + PATIENCE_NS) and _has_late_worker(me, briefly):
            return False
    _since_ns = since_ns
    return True


cdef bint _has_late_worker(int me, bint briefly) noexcept nogil:
    """Whether any that was asked to stop is still at work."""
    cdef int worker
    for worker in range(1, worker_count + 1):
        if _asked[me][worker] != NOTHING and _is_at_work(worker, me, briefly):
            return True
    return False


cdef void _wait_for_long_commands(int me, bint briefly, bint is_lenient) noexcept nogil:
    """Waits for the late workers. One may only have lacked a processor, so a lenient round holds none up for another."""
    cdef int worker
    while _has_late_worker(me, briefly):
        for worker in range(1, worker_count + 1):
            if _asked[me][worker] == STOP and _is_at_work(worker, me, briefly):
                _ask(me, worker, FINISH)
            elif _asked[me][worker] == STOP or (_asked[me][worker] == FINISH and is_lenient and not _is_at_work(worker, me, briefly)):
                _ask(me, worker, NOTHING)
                announce_change()
        if not wait_for_change(0 if me else now_ns() + SIGNALS_NS):
            _handle_signals()


cdef void _handle_signals() noexcept with gil:
    """Runs Python's signal handlers, which only the main thread can: a long script asks about a shutdown."""
    PyErr_CheckSignals()


cdef void end_exclusive() noexcept nogil:
    """Lets the workers go on. The thread keeps the node's lock."""
    global is_brief, _wants_brief
    cdef int worker, me = this_thread().number
    charge_to(BACKGROUND)
    _wants_brief &= not is_brief
    (&is_parallel)[0], is_brief = True, False
    statuses[me].activity = RUNNING if me else IDLE
    for worker in range(1, worker_count + 1):
        _ask(me, worker, NOTHING)
    announce_change()


cdef void yield_to_pause() noexcept nogil:
    """For a long script: pauses while another worker runs alone briefly."""
    cdef int me = this_thread().number
    if is_parallel and _wants_brief:
        set_activity(me, PAUSED)
        while _wants_brief:
            wait_for_change(0)
        set_activity(me, RUNNING)


@contextmanager
def pause_workers(ExclusiveReason reason):
    """Runs the block alone while other workers may be in the middle of requests, so it must touch no data."""
    cdef bint has_begun = is_parallel
    if has_begun:
        with nogil:
            begin_exclusive(reason, True)
    try:
        yield
    finally:
        if has_begun:
            end_exclusive()


# Statistics


cdef int64_t charge_to(ExclusiveReason reason) noexcept nogil:
    """Sets why the thread runs alone from now on; returns for how long the previous reason applied."""
    global _reason, _since_ns
    cdef int64_t now = now_ns(), spent_ns = now - _since_ns if _since_ns else 0
    _spent_ns[<int> _reason] += spent_ns
    _reason, _since_ns = reason, now
    return spent_ns


def exclusive_count():
    """How often the workers were stopped."""
    return _count


def exclusive_ns():
    """For how long, by reason."""
    return {reason: _spent_ns[reason] for reason in ExclusiveReason}


def reset_exclusive_times():
    global _count
    _count = 0
    memset(_spent_ns, 0, sizeof(_spent_ns))
