# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""I/O threads: they receive and send for the main thread, which alone runs commands.

A short command spends most of its time in the kernel, in `recv` and `send`. With `io-threads` above 1 and
enough active clients, sockets are given to threads that never hold the GIL or touch a Python object.

**Ownership.** A socket belongs to one thread or to the event loop. A thread receives once, hands in the data,
and does not read that socket again until it gets NEXT. So a client's requests are served in order, and no
input piles up when the main thread is slow. All output of the socket goes through its thread, in order.
`leave` takes back a connection in any unusual state (blocked, subscribed, tracking keys, not reading its
output, …), and the event loop then serves it as if there were no threads.

**Communication** is by batches of messages. The sender pushes a filled batch onto the receiver's stack, and the
receiver takes the whole stack: two atomic operations, no locks. An eventfd wakes the receiver, but only if it
is sleeping in epoll. The receiver keeps a batch it has read and reuses it for its own messages.

**Descriptors are reused** after a close, so messages and events carry the descriptor's generation.

A forked child has no I/O threads and touches none of this.
"""

import os

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.errno cimport EAGAIN, EINTR, errno
from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free, realloc
from libc.string cimport memcpy

from node.base.crash cimport prepare_thread
from node.net.system cimport (
    EPOLL_CLOEXEC, EPOLL_CTL_ADD, EPOLL_CTL_DEL, EPOLLERR, EPOLLET, EPOLLHUP, EPOLLIN, EPOLLRDHUP, epoll_create1, epoll_ctl,
    epoll_event, epoll_wait,
)
from node.tls.openssl cimport CAPACITY_BYTES_MIN, receive, send_all


cdef extern from *:
    """
    #define load_atomic(address) __atomic_load_n(address, __ATOMIC_SEQ_CST)
    #define set_to(address, value) __atomic_store_n(address, value, __ATOMIC_SEQ_CST)
    #define swap(address, value) __atomic_exchange_n(address, value, __ATOMIC_SEQ_CST)
    #define replace(address, expected, value) \\
        __atomic_compare_exchange_n(address, expected, value, 0, __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST)
    """
    int load_atomic(int* position) noexcept nogil
    uint32_t done_of "load_atomic"(uint32_t* position) noexcept nogil
    Batch* top_of "load_atomic"(Batch** position) noexcept nogil
    void set_to(int* position, int value) noexcept nogil
    void set_done "set_to"(uint32_t* position, uint32_t value) noexcept nogil
    int swap(int* position, int value) noexcept nogil
    Batch* take_all "swap"(Batch** position, Batch* value) noexcept nogil
    bint replace(Batch** position, Batch** expected, Batch* value) noexcept nogil

cdef extern from "<sys/socket.h>" nogil:
    ssize_t recv(int fd, void* buffer, size_t size, int flags)
    ssize_t send(int fd, const void* buffer, size_t size, int flags)
    int MSG_NOSIGNAL, MSG_DONTWAIT

cdef extern from "<unistd.h>" nogil:
    ssize_t read(int fd, void* buffer, size_t size)
    ssize_t write(int fd, const void* buffer, size_t size)
    int close(int fd)

cdef extern from "<sys/eventfd.h>" nogil:
    int eventfd(unsigned int start, int flags)
    int EFD_CLOEXEC, EFD_NONBLOCK

cdef extern from "<sys/mman.h>" nogil:
    void* mmap(void* address, size_t size, int protection, int flags, int fd, long offset)
    int munmap(void* address, size_t size)
    void* MAP_FAILED
    int PROT_READ, PROT_WRITE, MAP_PRIVATE, MAP_ANONYMOUS

cdef extern from "<sched.h>" nogil:
    int sched_yield()

cdef extern from "<signal.h>" nogil:
    ctypedef struct sigset_t:
        pass
    int sigfillset(sigset_t* signals)
    int SIG_SETMASK

cdef extern from "<pthread.h>" nogil:
    ctypedef unsigned long pthread_t
    int pthread_create(pthread_t* thread, const void* attributes, void* (*run)(void*) noexcept nogil, void* given)
    int pthread_join(pthread_t thread, void** result)
    int pthread_sigmask(int how, const sigset_t* signals, sigset_t* before)


cdef enum:
    LINES = 65536  # sockets with a higher descriptor stay with the event loop
    BATCH_BYTES = 262144
    RECEIVE_BYTES = 65536
    RECEIVE_BYTES_MIN = CAPACITY_BYTES_MIN  # with less free space, the batch is handed in first
    EVENTS_MAX = 512
    SPARE_MAX = 4
    READY_MAX = 32768
    REST_MS = 1000  # a socket that was taken back stays with the event loop this long


cdef void* _map(size_t size) noexcept nogil:
    """Maps zeroed memory, whose pages are allocated only when written; NULL when out of memory.

    It avoids malloc, because memory from the C library counts as data and so causes evictions.
    """
    cdef void* start = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)
    return NULL if start == MAP_FAILED else start


# Batches

cdef Batch* _new_batch(Batch** spare, size_t size) noexcept nogil:
    """An empty batch with capacity for a message of this size; NULL when out of memory."""
    cdef Batch* batch = spare[0]
    cdef size_t capacity = BATCH_BYTES if size <= BATCH_BYTES else size
    if batch != NULL and size <= BATCH_BYTES:
        spare[0] = batch.next
    else:
        batch = <Batch*> _map(sizeof(Batch) + capacity)
        if batch == NULL:
            return NULL
        batch.capacity = capacity
        batch.messages = <char*> (batch + 1)
    batch.next = NULL
    batch.used = 0
    return batch


cdef void _keep(Batch** spare, Batch* batch) noexcept nogil:
    """Keeps a consumed batch for reuse, unless there are enough spares."""
    cdef int count = 0
    cdef Batch* other = spare[0]
    while other != NULL:
        count += 1
        other = other.next
    if count >= SPARE_MAX or batch.capacity != BATCH_BYTES:
        munmap(batch, sizeof(Batch) + batch.capacity)
        return
    batch.next = spare[0]
    spare[0] = batch


cdef void _free_all(Batch* batch) noexcept nogil:
    cdef Batch* following
    while batch != NULL:
        following = batch.next
        munmap(batch, sizeof(Batch) + batch.capacity)
        batch = following


cdef void _put(Batch** stack, Batch* batch) noexcept nogil:
    batch.next = top_of(stack)
    while not replace(stack, &batch.next, batch):
        pass


cdef Batch* _oldest_first(Batch* batch) noexcept nogil:
    cdef Batch* before = NULL
    cdef Batch* following
    while batch != NULL:
        following = batch.next
        batch.next = before
        before = batch
        batch = following
    return before


cdef inline size_t _message_bytes(size_t size) noexcept nogil:
    return sizeof(Message) + (size + 7 & ~<size_t> 7)


cdef inline Message* _add(Batch* batch, int fd, uint32_t generation, int kind, size_t size) noexcept nogil:
    cdef Message* message = <Message*> (batch.messages + batch.used)
    message.fd, message.generation, message.kind, message.size = fd, generation, kind, <uint32_t> size
    batch.used += _message_bytes(size)
    return message


# A thread

cdef void* _run(void* given) noexcept nogil:
    cdef Thread* thread = <Thread*> given
    cdef epoll_event[EVENTS_MAX] events
    cdef Batch* orders
    cdef Batch* following
    cdef Socket* socket
    cdef int count, number, fd, timeout_ms
    cdef uint64_t ignored
    prepare_thread()
    while True:
        orders = _oldest_first(take_all(&thread.orders, NULL))
        timeout_ms = 0
        if orders == NULL:
            if load_atomic(&thread.ends):
                break
            set_to(&thread.sleeps, 1)
            if top_of(&thread.orders) == NULL and not load_atomic(&thread.ends):
                timeout_ms = -1
        while orders != NULL:
            following = orders.next
            _carry_out(thread, orders)
            _keep(&thread.spare, orders)
            orders = following
        count = epoll_wait(thread.epoll, events, EVENTS_MAX, timeout_ms)
        set_to(&thread.sleeps, 0)
        for number in range(count):
            fd = <int> <uint32_t> events[number].data.u64
            if fd == thread.alarm:
                read(fd, &ignored, 8)
                continue
            socket = &thread.sockets[fd]
            if socket.generation != events[number].data.u64 >> 32:
                continue
            socket.is_ready = True
            if events[number].events & (EPOLLRDHUP | EPOLLHUP | EPOLLERR):
                socket.is_ending = True
            if socket.may_receive:
                _receive(thread, fd, socket)
        _hand_in(thread)
    _free_all(thread.spare)
    return NULL


cdef void _carry_out(Thread* thread, Batch* orders) noexcept nogil:
    cdef size_t position = 0
    cdef Message* message
    cdef Socket* socket
    cdef epoll_event event
    while position < orders.used:
        message = <Message*> (orders.messages + position)
        position += _message_bytes(message.size)
        socket = &thread.sockets[message.fd]
        if message.kind & JOIN:
            socket.generation = message.generation
            socket.is_ready = socket.is_ending = socket.is_stuck = socket.may_receive = False
            event.events = EPOLLIN | EPOLLET | EPOLLRDHUP
            event.data.u64 = <uint64_t> message.generation << 32 | <uint32_t> message.fd
            if epoll_ctl(thread.epoll, EPOLL_CTL_ADD, message.fd, &event) < 0:
                _report(thread, message.fd, socket, -errno)
        if message.kind & SEND:
            _send(thread, message.fd, socket, <char*> (message + 1), message.size)
        if message.kind & NEXT and not socket.is_stuck:
            socket.may_receive = True
            if socket.is_ready:
                _receive(thread, message.fd, socket)
        if message.kind & LEAVE:
            socket.may_receive = False
        set_done(&socket.done, socket.done + 1)


cdef void _receive(Thread* thread, int fd, Socket* socket) noexcept nogil:
    """Receives once and queues the result for the main thread. Nothing more is received until NEXT."""
    cdef Batch* batch = thread.received
    cdef size_t capacity
    cdef ssize_t got
    cdef bint is_drained
    if batch != NULL and batch.capacity - batch.used < sizeof(Message) + RECEIVE_BYTES_MIN:
        _hand_in(thread)
        batch = NULL
    if batch == NULL:
        batch = thread.received = _new_batch(&thread.spare, BATCH_BYTES)
        if batch == NULL:
            return  # tried again at the next event
    capacity = min(batch.capacity - batch.used - sizeof(Message), <size_t> RECEIVE_BYTES)
    if socket.ssl != NULL:
        got = receive(socket.ssl, fd, batch.messages + batch.used + sizeof(Message), capacity, &is_drained)
    else:
        got = recv(fd, batch.messages + batch.used + sizeof(Message), capacity, MSG_DONTWAIT)
        if got < 0 and errno == EINTR:
            got = recv(fd, batch.messages + batch.used + sizeof(Message), capacity, MSG_DONTWAIT)
        is_drained = got < <ssize_t> capacity
    if got < 0 and (errno == EAGAIN or errno == EINTR):
        socket.is_ready = socket.is_ending
        return
    socket.may_receive = False
    socket.is_ready = not is_drained or socket.is_ending
    if got > 0:
        _add(batch, fd, socket.generation, RECEIVED, got)
    else:
        _add(batch, fd, socket.generation, ENDED if got == 0 else -errno, 0)


cdef void _send(Thread* thread, int fd, Socket* socket, const char* data, size_t size) noexcept nogil:
    cdef ssize_t sent = 0
    cdef char* rest
    if not socket.is_stuck:
        if socket.ssl != NULL:
            sent = send_all(socket.ssl, fd, data, size, &socket.begun)
        else:
            sent = send(fd, data, size, MSG_NOSIGNAL | MSG_DONTWAIT)
        if sent == <ssize_t> size:
            return
        if sent < 0 and errno != EAGAIN and errno != EINTR:
            _report(thread, fd, socket, -errno)
            return
        sent = max(sent, 0)
        _report(thread, fd, socket, STUCK)
    rest = <char*> realloc(socket.rest, socket.rest_bytes + size - sent)
    if rest == NULL:
        _report(thread, fd, socket, -errno)
        return
    memcpy(rest + socket.rest_bytes, data + sent, size - sent)
    socket.rest = rest
    socket.rest_bytes += size - sent


cdef void _report(Thread* thread, int fd, Socket* socket, int kind) noexcept nogil:
    """Reports a socket that the main thread must handle from now on."""
    socket.is_stuck = True
    socket.may_receive = False
    if thread.received != NULL and thread.received.capacity - thread.received.used < sizeof(Message):
        _hand_in(thread)
    if thread.received == NULL:
        thread.received = _new_batch(&thread.spare, BATCH_BYTES)
    if thread.received != NULL:
        _add(thread.received, fd, socket.generation, kind, 0)


cdef void _hand_in(Thread* thread) noexcept nogil:
    cdef Office* office = thread.office
    if thread.received == NULL or not thread.received.used:
        return
    _put(&office.handed_in, thread.received)
    thread.received = NULL
    if swap(&office.sleeps, 0):
        _wake(office.alarm)


cdef void _wake(int alarm) noexcept nogil:
    cdef uint64_t one = 1
    write(alarm, &one, 8)


# The main thread's side

cdef void _give(Thread* thread) noexcept nogil:
    _put(&thread.orders, thread.filling)
    thread.filling = NULL
    if swap(&thread.sleeps, 0):
        _wake(thread.alarm)


cdef class IoThreads(Source):
    """`count` threads in addition to the main thread."""

    def __init__(self, int count, int main_epoll):
        cdef int number
        self.count = count
        self._main_epoll = main_epoll
        self._office.alarm = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)
        self._lines = <Line*> _map(LINES * sizeof(Line))
        self._threads = <Thread*> calloc(count, sizeof(Thread))
        self._ids = calloc(count, sizeof(pthread_t))
        if self._lines == NULL or self._threads == NULL or self._ids == NULL:
            raise MemoryError
        for number in range(count):
            self._threads[number].sockets = <Socket*> _map(LINES * sizeof(Socket))
            if self._threads[number].sockets == NULL:
                raise MemoryError

    def expect(self, int ready) -> None:
        """Uses the threads once `ready` sockets per thread are ready in a turn; 0: always uses them."""
        self._threshold = min(ready, READY_MAX) * self.count << LOAD_BITS

    def begin(self) -> int:
        """Starts the threads; returns the descriptor they use to wake the main thread. Raises OSError."""
        cdef int number, failed
        cdef Thread* thread
        cdef epoll_event event
        cdef sigset_t all_signals, before
        sigfillset(&all_signals)
        for number in range(self.count):
            thread = &self._threads[number]
            thread.office = &self._office
            thread.epoll = epoll_create1(EPOLL_CLOEXEC)
            thread.alarm = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)
            event.events = EPOLLIN
            event.data.u64 = thread.alarm
            if epoll_ctl(thread.epoll, EPOLL_CTL_ADD, thread.alarm, &event) < 0:
                raise OSError(errno, os.strerror(errno))
            pthread_sigmask(SIG_SETMASK, &all_signals, &before)  # only the main thread handles signals
            failed = pthread_create(&(<pthread_t*> self._ids)[number], NULL, _run, thread)
            pthread_sigmask(SIG_SETMASK, &before, NULL)
            if failed:
                raise OSError(failed, os.strerror(failed))
        return self._office.alarm

    def end(self) -> None:
        """Stops the threads after they have sent their pending output."""
        cdef int number
        self.dispatch()
        for number in range(self.count):
            set_to(&self._threads[number].ends, 1)
            _wake(self._threads[number].alarm)
        for number in range(self.count):
            with nogil:
                pthread_join((<pthread_t*> self._ids)[number], NULL)
            close(self._threads[number].epoll)
            close(self._threads[number].alarm)
        self.is_active = False
        self._has_ended = True

    cdef bint may_sleep(self) noexcept nogil:
        """Call before the event loop sleeps; False if input has been handed in."""
        set_to(&self._office.sleeps, 1)
        if self._batch == NULL and top_of(&self._office.handed_in) == NULL:
            return True
        set_to(&self._office.sleeps, 0)
        return False

    cdef int read(self) except -1 nogil:
        """Clears the eventfd that woke the event loop."""
        cdef uint64_t ignored
        read(self._office.alarm, &ignored, 8)
        return 0

    def writable(self) -> None:
        raise AssertionError("nobody waits until an alarm is writable")

    def hung_up(self) -> None:
        raise AssertionError("an alarm never hangs up")

    cdef Message* next_message(self, bint is_within) noexcept nogil:
        """The next message from the threads, or NULL. `is_within`: the previous message is still being served."""
        cdef Batch* batch
        cdef Message* message
        cdef Line* line
        while self._pinned != NULL and not is_within:
            batch = self._pinned
            self._pinned = batch.next
            _keep(&self._spare, batch)
        while True:
            batch = self._batch
            if batch == NULL:
                batch = self._batch = _oldest_first(take_all(&self._office.handed_in, NULL))
                self._position = 0
                if batch == NULL:
                    return NULL
            if self._position == batch.used:
                self._batch = batch.next
                self._position = 0
                if is_within:
                    batch.next = self._pinned
                    self._pinned = batch
                else:
                    _keep(&self._spare, batch)
                continue
            message = <Message*> (batch.messages + self._position)
            self._position += _message_bytes(message.size)
            line = &self._lines[message.fd]
            if line.is_threaded and line.generation == message.generation:
                line.is_handed_in = True
                self.reads += message.kind == RECEIVED
                self._threads[line.thread].reads += message.kind == RECEIVED
                return message

    cdef void follow(self, int load) noexcept nogil:
        """Activates or deactivates the threads according to `load`, the ready sockets per turn."""
        if load >= self._threshold:
            self.is_active = True
        elif load < self._threshold >> 1:
            self.is_active = False

    cdef bint holds(self, int fd) noexcept nogil:
        return 0 <= fd < LINES and self._lines[fd].is_threaded

    cdef bint has_handed_in(self, int fd) noexcept nogil:
        return self._lines[fd].is_handed_in

    cdef bint wants(self, int fd, int64_t now_ms) noexcept nogil:
        return self.is_active and 0 <= fd < LINES and (
            now_ms - self._lines[fd].left_ms > REST_MS or not self._threshold
        )

    cdef int join(self, int fd, void* ssl, const char* data, size_t size) except -1 nogil:
        """Moves a socket from the event loop to a thread, which first sends `data`. No TLS: `ssl` is NULL."""
        cdef Line* line = &self._lines[fd]
        cdef epoll_event unused
        epoll_ctl(self._main_epoll, EPOLL_CTL_DEL, fd, &unused)
        self._turn = (self._turn + 1) % self.count
        line.thread = self._turn
        line.generation += 1
        line.asked = done_of(&self._threads[self._turn].sockets[fd].done)
        self._threads[self._turn].sockets[fd].ssl = ssl
        self._threads[self._turn].clients += 1
        line.is_threaded = True
        line.is_handed_in = False
        return self._ask(fd, JOIN | SEND | NEXT, data, size)

    cdef int answer(self, int fd, const char* data, size_t size) except -1 nogil:
        """Orders the thread to send `data`, if any, and to receive again if the last input was served."""
        cdef Line* line = &self._lines[fd]
        cdef int kind = NEXT if line.is_handed_in else 0
        line.is_handed_in = False
        if size:
            kind |= SEND
        return self._ask(fd, kind, data, size) if kind else 0

    cdef int _ask(self, int fd, int kind, const char* data, size_t size) except -1 nogil:
        cdef Line* line = &self._lines[fd]
        cdef Thread* thread = &self._threads[line.thread]
        cdef Message* message
        if thread.filling != NULL and thread.filling.capacity - thread.filling.used < _message_bytes(size):
            _give(thread)
        if thread.filling == NULL:
            thread.filling = _new_batch(&self._spare, _message_bytes(size))
            if thread.filling == NULL:
                raise MemoryError
        message = _add(thread.filling, fd, line.generation, kind, size)
        if size:
            memcpy(message + 1, data, size)
            self.writes += 1
            thread.writes += 1
        line.asked += 1
        return 0

    cdef int dispatch(self) except -1 nogil:
        """Hands the pending orders to the threads."""
        cdef int number
        for number in range(self.count):
            if self._threads[number].filling != NULL:
                _give(&self._threads[number])
        return 0

    def counts(self) -> list[tuple[int, int, int]]:
        """For each thread: its numbers of clients, reads and writes."""
        return [
            (self._threads[number].clients, self._threads[number].reads, self._threads[number].writes)
            for number in range(self.count)
        ]

    def leave(self, int fd, int mask, int64_t now_ms) -> tuple[bytes, int]:
        """Takes a socket back from its thread; returns the unsent output and how much of it is encrypted.

        `mask` has the events that the event loop waits for from now on; 0 if the connection is closing.
        """
        cdef Line* line = &self._lines[fd]
        cdef Thread* thread = &self._threads[line.thread]
        cdef Socket* socket = &thread.sockets[fd]
        cdef epoll_event event
        cdef bytes rest
        cdef size_t begun
        if not line.is_handed_in:
            self._ask(fd, LEAVE, NULL, 0)
        self.dispatch()
        with nogil:
            while done_of(&socket.done) != line.asked and not self._has_ended:
                sched_yield()
        epoll_ctl(thread.epoll, EPOLL_CTL_DEL, fd, &event)
        thread.clients -= 1
        line.is_threaded = line.is_handed_in = False
        line.left_ms = now_ms
        rest = PyBytes_FromStringAndSize(socket.rest, socket.rest_bytes)
        begun = socket.begun
        free(socket.rest)
        socket.rest = NULL
        socket.rest_bytes = socket.begun = 0
        if mask:
            event.events = mask
            event.data.u64 = fd
            epoll_ctl(self._main_epoll, EPOLL_CTL_ADD, fd, &event)
        return rest, begun
