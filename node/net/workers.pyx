# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Worker threads. Each runs turns (turns.pyx) for its share of the clients, with an epoll and a dispatcher of its own.

A worker holds the node's lock during its turn, and gives it up for system calls on sockets and for commands
(`node.dispatch.claims`). It stops between two requests when another thread wants to run alone.

The main thread then serves no ordinary client. It runs trio's tasks and the hooks, and the requests that the
workers leave to it. A worker wakes it when the hooks are due. In a cluster it also waits for them if they are
overdue: a primary that was stopped may have been replaced, and must notice that before it serves anybody.
"""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint32_t

from node.base.borrowed cimport count_in, is_instance, item_at, length_of
from node.base.clock cimport now_ns
from node.base.parallel cimport become_worker, give_node_lock, take_node_lock, worker_count
from node.client.client cimport Client
from node.dispatch.exclusion cimport IDLE, PAUSED, end_work, must_stop, resume_work, set_activity, statuses, stop_for_main
from node.engine.core.memory cimport is_exhausted
from node.net.system cimport epoll_wait
from node.net.turns cimport EVENTS_MAX, HOOKS_MS, SLICE_NS, WORKERS_HOOKS_MS, Turns, wall_ms

import signal
from threading import Thread

cdef set _FATAL = {signal.SIGSEGV, signal.SIGBUS, signal.SIGFPE, signal.SIGILL, signal.SIGABRT}

cdef enum:  # in percent of the time between two rounds of balancing
    BUSY_MIN = 30
    GAP_MIN = 20


cdef class Worker(Turns):
    cdef Turns _main
    cdef set _runnable  # trio's tasks
    cdef int64_t load_ns, load_round

    def __init__(self, Turns main not None, int number):
        Turns.__init__(self, main.clock)
        self.connect_to(main.dispatcher.for_worker())
        self._main, self.number, self.sources, self.writers, self.holder = main, number, main.sources, main.writers, main.holder
        self.all_replicas = &main.replicas
        self.open_alarm()

    def run(self, idleness):
        """The thread. An exception that a turn cannot contain is raised in the main thread."""
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals() - _FATAL)  # they are for the main thread
        become_worker(self.number)
        self.dispatcher.claims.use_in_this_thread()
        self._runnable = idleness.runnable
        idleness.lend_trio()
        try:
            with nogil:
                take_node_lock()
                self._run()
        except BaseException as failed:
            with nogil:
                take_node_lock()
            self._main.failure = failed
            self._main.alert()
            set_activity(self.number, IDLE)
        give_node_lock()

    cdef int _run(self) except -1 nogil:
        cdef int64_t began
        while resume_work(self.number):
            if self._next_event == self._event_count:
                self._poll_own()
                if not resume_work(self.number):
                    break
            if self._is_overdue():
                stop_for_main(self.number)
                continue
            began = now_ns()
            self._slice_end_ns = began + SLICE_NS
            self._serve_events()
            self._end_turn()
            if length_of(self.removed):
                self._main.free_removed(self)
            if count_in(self._runnable) or self._main.dispatcher.has_run_python:
                self._main.alert()
            self.stats.turn_ended(now_ns() - began)
        return 0

    cdef int _poll_own(self) except -1 nogil:
        """Events are dropped if a socket has left meanwhile, since its descriptor may be another's now. The others recur."""
        cdef int count
        self.is_waiting = not self._has_work() and not self._is_stale
        self._is_stale, self._is_polling = False, True
        cdef int timeout_ms = -1 if self.is_waiting else 0
        if timeout_ms:
            set_activity(self.number, IDLE)
        give_node_lock()
        count = epoll_wait(self.epoll, self._events, EVENTS_MAX, timeout_ms)
        take_node_lock()
        self._is_polling = self.is_waiting = False
        self._next_event = self._event_count = 0
        return self.take_events(self, min(count, 0) if self._is_stale else count)

    cdef bint _is_overdue(self) except -1 nogil:
        """Begins a turn; True if the main thread has to run first."""
        cdef int64_t now_ms = wall_ms(), since_ms = now_ms - self._main._hooks_ms
        if now_ms != self._turn_ms:
            self._turn_ms = now_ms
            self.clock.refresh()
        if 0 <= since_ms < WORKERS_HOOKS_MS and not is_exhausted():
            return False
        self._main.alert()
        if not self._main.patience_ms:
            return is_exhausted()
        return is_exhausted() or not 0 <= since_ms < (self._main.patience_ms if statuses[0].activity == PAUSED else HOOKS_MS)

    cdef int _serve(self, int fd, uint32_t events) except -1 nogil:
        cdef PyObject* source = item_at(self.sources, fd)
        cdef int64_t began = now_ns()
        Turns._serve(self, fd, events)
        if is_instance(source, <PyObject*> Client):
            self._add_load(<Client> source, now_ns() - began)
        return 0

    cdef void _add_load(self, Client client, int64_t load_ns) noexcept nogil:
        if client.load_round != self.load_round:
            client.load_round, client.load_ns = self.load_round, 0
        client.load_ns += load_ns
        self.load_ns += load_ns

    cdef bint _must_pause(self) noexcept nogil:
        return must_stop(self.number)

    cdef int _after_python(self) except -1 nogil:
        self._main.alert()
        return 0


cdef class Workers:
    """All workers of a process. The methods are for the main thread."""

    cdef Turns _main
    cdef list _threads
    cdef readonly list dispatchers  # by worker, from number 1
    cdef int64_t _round_ns

    def __init__(self, Turns main not None, int count):
        """The main loop must be complete, but must not poll anything yet."""
        self._main, self._threads, (&worker_count)[0] = main, [], count
        main.open_alarm()
        main.workers.extend([Worker(main, number) for number in range(1, count + 1)])
        self.dispatchers = [(<Worker> worker).dispatcher for worker in main.workers]

    def start(self, idleness):
        take_node_lock()
        for worker in self._main.workers:
            thread = Thread(target=worker.run, args=(idleness,), name=f"worker {worker.number}", daemon=True)
            thread.start()
            self._threads.append(thread)

    def end(self):
        """Afterwards the main thread runs alone for good."""
        end_work()
        for worker in self._main.workers:
            (<Worker> worker).alert()
        give_node_lock()
        for thread in self._threads:
            thread.join()

    def balance(self):
        """Moves clients from the busiest worker to the least busy one, if that evens out their load since the last call."""
        cdef int64_t now = now_ns(), period_ns = now - self._round_ns, gap_ns
        cdef Worker worker, busiest = self._main.workers[0], idlest = busiest
        cdef Client client
        for worker in self._main.workers:
            busiest = worker if worker.load_ns > busiest.load_ns else busiest
            idlest = worker if worker.load_ns < idlest.load_ns else idlest
        gap_ns = busiest.load_ns - idlest.load_ns
        if busiest.load_ns > period_ns // 100 * BUSY_MIN and gap_ns > period_ns // 100 * GAP_MIN:
            for client in self._main.dispatcher.clients.by_id.values():
                if client.worker is busiest and client.load_round == busiest.load_round and 3 * client.load_ns < 2 * gap_ns:
                    gap_ns -= 2 * client.load_ns
                    self._main.move(client, idlest)
            busiest.sort_queues()
        self._round_ns = now
        for worker in self._main.workers:
            worker.load_ns, worker.load_round = 0, now

    def counts(self):
        """The clients, reads and writes of each thread, the main thread first."""
        cdef Turns loop
        return [(loop.client_count, loop.reads, loop.writes) for loop in (self._main, *self._main.workers)]

    def reset_counts(self):
        cdef Turns loop
        for loop in (self._main, *self._main.workers):
            loop.reads = loop.writes = 0
