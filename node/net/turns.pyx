# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The turns of the event loop. `node.net.loop` runs them as a task of trio.

A *turn* waits in one `epoll_wait`, serves the ready sockets, and ends in a fixed order: blocked clients
resume, changes go to the append-only file and the replicas, and only then are replies sent. Pushed messages
follow, for at most `PUSHES_NS` per turn, so that a message to ten thousand subscribers does not make all other
clients wait for as many system calls.

While trio is idle, turns follow each other without it: its own descriptor is among those that are polled, and
its next deadline is the timeout. Once it has work, they go on for at most `SLICE_NS`, so data traffic never
delays a heartbeat for longer. If more sockets are ready than fit in a slice, the next turn serves the rest
before it polls: no client is served twice before all are served once.

Turns run without the GIL. It is taken for what is written in Python: some commands, the hooks, accepting and
closing a connection.
"""

from libc.errno cimport EINTR, errno
from libc.string cimport strerror

from node.base.borrowed cimport count_in, is_instance, item_at, length_of, raise_pending
from node.base.clock cimport Clock, now_ns, time_of_day, timespec
from node.client.client cimport READABLE, WRITABLE
from node.client.queue cimport dequeue, enqueue, has_items
from node.dispatch.dispatcher cimport Dispatcher
from node.dispatch.propagation cimport Writer
from node.engine.core.memory cimport is_exhausted
from node.net.io_threads cimport ENDED, LOAD_BITS, RECEIVED, STUCK, IoThreads
from node.net.source cimport Source
from node.net.system cimport EPOLL_CTL_ADD, EPOLL_CTL_DEL, EPOLLERR, EPOLLHUP, EPOLLIN, EPOLLOUT, EPOLLRDHUP, epoll_wait, poll_for

cdef enum:
    MS = 1000000  # nanoseconds
    SLICE_NS = 2 * MS
    PUSHES_NS = MS
    PUSHES_BETWEEN_CLOCK_READS = 16
    HOOKS_MS = 80  # below any workable node timeout: a primary that was stopped for that long must notice
    AHEAD_MS = 24
    LOAD_TURNS_BITS = 5  # the load is a moving average over about 2 ** 5 turns
    WAIT_MS_MAX = 1 << 30

# For catching an exception: see `raise_pending`
ctypedef int (*OfSource)(Turns loop, PyObject* source, uint32_t events) noexcept nogil
ctypedef int (*OfMessage)(Turns loop, Client client, const Message* message) noexcept nogil
ctypedef int (*OfClient)(Turns loop, Client client) noexcept nogil


cdef class Holder:
    """Decides when held replies leave: see `node.client.held`."""

    cdef int hold(self, Batch* batch) except -1 nogil:
        raise NotImplementedError


cdef class Turns(Connections):
    """The lists are callbacks:

    - `now_and_then`: at the start of a turn when 80 ms have passed, and shortly before trio's next deadline,
      which they may postpone by doing the work themselves;
    - `writers` (`Writer`): before replies are sent, if anything was propagated or Python has run;
    - `before_sleep`: after those, if Python has run.

    `holder` gets the held replies of each turn. `connect_to` must be called before the first turn.
    """

    def __init__(self, Clock clock not None):
        self.clock, self._trio_fd = clock, -1
        self.now_and_then, self.writers, self.before_sleep = [], [], []

    def connect_to(self, Dispatcher dispatcher not None, IoThreads io_threads):
        self.dispatcher, self.stats, self.io_threads = dispatcher, dispatcher.stats, io_threads

    def fileno(self):
        return self.epoll

    def poll_trio(self, int fd):
        """Polls trio's descriptor with the sockets from now on; -1: no longer."""
        if self._trio_fd >= 0:
            poll_for(self.epoll, EPOLL_CTL_DEL, self._trio_fd, 0)
        self._trio_fd = fd
        if fd >= 0 and poll_for(self.epoll, EPOLL_CTL_ADD, fd, EPOLLIN):
            raise OSError(errno, strerror(errno).decode())

    def park(self, bint is_parked):
        """Call with True before waiting for `fileno` in trio; returns False if there is work without an event."""
        self.is_parked = is_parked and not self._has_work()
        return self.is_parked

    cdef void wake(self) noexcept nogil:
        self.is_parked = False
        with gil:
            self.interrupt()

    cpdef remove(self, int fd):
        cdef int number
        for number in range(self._next_event, self._event_count):
            if self._events[number].data.fd == fd:
                self._events[number].events = 0  # the descriptor may be reused before its turn
        Connections.remove(self, fd)

    # Turns

    def run_turns(self, idleness=None):
        """Runs turns until trio has work; returns how many. Without `idleness` (node.net.idleness) it never waits."""
        cdef set runnable = set() if idleness is None else idleness.runnable
        with nogil:
            turns = self._run_turns(idleness, runnable)
        return turns

    cdef int _run_turns(self, object idleness, set runnable) except -1 nogil:
        cdef int64_t began, now = now_ns()
        cdef bint is_wanted = idleness is None, is_due_known = is_wanted
        cdef int timeout_ms, turns = 0
        self._slice_end_ns = now + SLICE_NS
        while True:
            if not is_due_known:
                with gil:
                    self._due_ns = now + <int64_t> (min(<double> idleness.seconds(), 1e6) * 1e9)
            is_wanted = is_wanted or count_in(runnable) or now >= self._due_ns
            if is_wanted and now > self._slice_end_ns:
                return turns
            if self._next_event == self._event_count:
                timeout_ms = 0 if is_wanted or self._has_work() else min((self._due_ns - now) // MS + 1, WAIT_MS_MAX)
                is_wanted |= self._poll(timeout_ms)
                if not self._event_count and not self._has_work():
                    return turns
                now = now_ns()
                if timeout_ms:
                    self._slice_end_ns = now + SLICE_NS
            self._begin_turn(now, not turns)
            is_wanted |= self._serve_events()
            is_due_known = is_wanted or not self.dispatcher.has_run_python
            self._end_turn()
            if length_of(self.removed):
                self.free_removed()
            turns += 1
            began, now = now, now_ns()
            self.stats.turn_ended(now - began)

    cdef bint _has_work(self) noexcept nogil:
        """Whether a turn is needed although no socket may be ready."""
        return (
            self._next_event < self._event_count or has_items(&self.with_pushes) or has_items(&self.resumed)
            or has_items(&self.with_output) or length_of(self.removed)
            or (self.io_threads is not None and not self.io_threads.may_sleep())
        )

    cdef int _poll(self, int timeout_ms) except -1 nogil:
        """Fetches the ready sockets; returns whether trio has work."""
        cdef int number, count = epoll_wait(self.epoll, self._events, EVENTS_MAX, timeout_ms)
        if count < 0 and errno != EINTR:
            return _raise_os_error(errno)
        self._next_event, self._event_count = 0, max(count, 0)
        for number in range(count):
            if self._events[number].data.fd == self._trio_fd:
                self._event_count -= 1
                self._events[number] = self._events[self._event_count]
                return True
        return count < 0

    cdef int _begin_turn(self, int64_t now, bint is_first) except -1 nogil:
        """Raises MemoryError if the node is out of memory and must exit."""
        cdef timespec time = time_of_day()
        cdef int64_t now_ms = <int64_t> time.tv_sec * 1000 + time.tv_nsec // MS, since_ms = now_ms - self._hooks_ms
        if is_exhausted():
            raise MemoryError
        if now_ms == self._turn_ms and not is_first:
            return 0
        self._turn_ms = now_ms
        self.clock.refresh()
        if not 0 <= since_ms < HOOKS_MS or (since_ms >= AHEAD_MS and 0 < self._due_ns - now < AHEAD_MS * MS):
            self._hooks_ms, self.dispatcher.has_run_python = now_ms, True
            _call_each(self.now_and_then)
        return 0

    cdef bint _serve_events(self) except -1 nogil:
        """Serves the ready sockets; True if the slice has ended before the last."""
        cdef int count = self._event_count - self._next_event
        while self._next_event < self._event_count:
            self._next_event += 1
            self._serve(self._events[self._next_event - 1].data.fd, self._events[self._next_event - 1].events)
            if self._next_event < self._event_count and now_ns() > self._slice_end_ns:
                return True
        if self.io_threads is not None:
            self._load += (count + self._serve_handed_in() << LOAD_BITS) - self._load >> LOAD_TURNS_BITS
            self.io_threads.follow(self._load)
        return False

    cdef int _serve(self, int fd, uint32_t events) except -1 nogil:
        cdef PyObject* source = item_at(self.sources, fd)
        if not events or source == <PyObject*> None or (self.io_threads is not None and self.io_threads.holds(fd)):
            return 0
        return self._contain(source) if (<OfSource> Turns._serve_source)(self, source, events) < 0 else 0

    cdef int _serve_source(self, PyObject* source, uint32_t events) except -1 nogil:
        if is_instance(source, <PyObject*> Client):
            if (<Client> source).depth:  # its long command is serving the others
                return 0
            if events & EPOLLIN:
                self.read(<Client> source)
            elif events & (EPOLLHUP | EPOLLRDHUP | EPOLLERR):
                self.disconnect(<Client> source, "the client closed the connection")
            if events & EPOLLOUT:
                (<Client> source).schedule()
        elif events & EPOLLIN and is_instance(source, <PyObject*> Source):
            (<Source> source).read()
        elif _call_source(<object> source, events):
            self.dispatcher.has_run_python = True
        return 0

    cdef int _contain(self, PyObject* source) except -1 with gil:
        try:
            raise_pending()
        except Exception as failed:  # a bug costs only this client
            self.dispatcher.has_run_python = True
            self.dispatcher.containment.source_failed(failed, <object> source)
        return 0

    def serve_input_of(self, Client client not None):
        """Reads a client's socket without an event: TLS may hold input that came with the handshake."""
        self.read(client)

    cdef int _serve_handed_in(self) except -1 nogil:
        """Serves the input that I/O threads have received; returns the number of clients."""
        cdef Message* message
        cdef PyObject* client
        cdef int count = 0
        while (message := self.io_threads.next_message(self.is_pumping)) != NULL:
            count += 1
            client = item_at(self.sources, message.fd)
            if (<OfMessage> Turns._serve_message)(self, <Client> client, message) < 0:
                self._contain(client)
            if now_ns() > self._slice_end_ns and not self.is_pumping:
                break
        return count

    cdef int _serve_message(self, Client client, const Message* message) except -1 nogil:
        if message.kind == RECEIVED:
            self.received(client, <char*> (message + 1), message.size)
            enqueue(&self._from_threads, <void*> client)
            return 0
        if message.kind == STUCK:
            return self.watch(client, client.events | WRITABLE)
        if message.kind == ENDED:
            return self.disconnect(client, "the client closed the connection")
        return self.broke(client, -message.kind)

    def pump(self):
        """Serves the other clients during a long command."""
        cdef epoll_event[64] events
        cdef int number
        self.is_pumping = True
        try:
            self.clock.refresh()
            for number in range(epoll_wait(self.epoll, events, 64, 0)):
                if events[number].data.fd != self._trio_fd:
                    self._serve(events[number].data.fd, events[number].events)
            if self.io_threads is not None:
                self._serve_handed_in()
            self.end_turn()
        finally:
            self.is_pumping = False

    # The end of a turn

    def end_turn(self):
        """Ends a turn. A task outside the loop must call it after producing replies or unblocking clients."""
        self.dispatcher.has_run_python = True
        self._end_turn()

    cdef int _end_turn(self) except -1 nogil:
        cdef void* client
        cdef Batch* batch
        cdef Py_ssize_t at
        cdef bint has_run_python
        while True:
            self.dispatcher.serve_waiters()
            while (client := dequeue(&self.resumed)) != NULL:
                if (<OfClient> Turns._resume)(self, <Client> client) < 0:
                    self._contain(<PyObject*> client)
            self.dispatcher.log.drain()
            has_run_python, self.dispatcher.has_run_python = self.dispatcher.has_run_python, False
            if self.holding != NULL:
                batch, self.holding = self.holding, NULL
                self.holder.hold(batch)
                self.dispatcher.log.is_dirty = True  # the replicas are asked to acknowledge
            if has_run_python or self.dispatcher.log.is_dirty:
                self.dispatcher.log.is_dirty, at = False, 0
                while at < length_of(self.writers):
                    (<Writer> item_at(self.writers, at)).end_turn()
                    at += 1
            if has_run_python:
                _call_each(self.before_sleep)
            self.dispatcher.effects.invalidation.broadcast()
            if not has_items(&self.resumed) and self.holding == NULL:
                break
        while self._flush_next(&self.replicas) or self._flush_next(&self.with_output):
            pass
        if has_items(&self.with_pushes):
            self._flush_pushes()
        return self.answer_threads() if self.io_threads is not None else 0

    cdef int _resume(self, Client client) except -1 nogil:
        """Serves the input that waited while the client was blocked."""
        if client.has_overflowed:
            client.enforce_output_limit()
        if not client.closing and client.block == NULL and not client.depth:
            self.watch(client, client.events | READABLE)
            self.serve_input(client)
        return 0

    cdef bint _flush_next(self, Queue* clients) except -1 nogil:
        """False if there is none."""
        cdef void* client = dequeue(clients)
        if client != NULL and (<OfClient> Connections.flush)(self, <Client> client) < 0:
            self._contain(<PyObject*> client)
        return client != NULL

    cdef int _flush_pushes(self) except -1 nogil:
        cdef int64_t end_ns = 0
        cdef size_t count = 0
        while self._flush_next(&self.with_pushes):
            count += 1
            if count % PUSHES_BETWEEN_CLOCK_READS == 0:
                end_ns = end_ns or now_ns() + PUSHES_NS
                if now_ns() > end_ns:
                    break
        if has_items(&self.with_pushes) and self.is_parked:
            self.wake()
        return 0


cdef int _call_each(list hooks) except -1 with gil:
    for hook in hooks:
        hook()
    return 0


cdef bint _call_source(source, uint32_t events) except -1 with gil:
    """Whether it may have left work for the end of the turn."""
    if events & EPOLLIN:
        return source.readable() is not True
    (source.writable if events == EPOLLOUT else source.hung_up)()
    return True


cdef int _raise_os_error(int error) except -1 with gil:
    raise OSError(error, strerror(error).decode())
