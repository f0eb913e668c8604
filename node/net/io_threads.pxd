"""What the event loop uses of the I/O threads: see io_threads.pyx."""

from libc.stdint cimport int64_t, uint32_t

from node.net.source cimport Source

cdef enum:
    LOAD_BITS = 8

    # Orders from the main thread; combined ones are carried out in this order
    JOIN = 1  # watch this socket
    SEND = 2
    NEXT = 4  # receive once more
    LEAVE = 8  # receive nothing more

    # Reports from a thread; a negative value is the error that ended the connection
    RECEIVED = 0
    ENDED = 1
    STUCK = 2  # the client is not reading its output


cdef struct Message:
    int fd
    uint32_t generation
    int kind
    uint32_t size  # of the bytes that follow


cdef struct Batch:
    Batch* next
    size_t used, capacity
    char* messages  # each message is followed by its bytes


cdef struct Socket:  # as its thread sees it
    uint32_t generation
    uint32_t done  # orders completed; the main thread reads this
    bint may_receive
    bint is_ready  # there may be something to receive
    bint is_ending
    bint is_stuck
    void* ssl  # NULL without TLS
    char* rest  # output that the socket did not accept
    size_t rest_bytes
    size_t begun  # how much of it is encrypted


cdef struct Line:  # as the main thread sees it
    uint32_t generation  # how many times this descriptor was given to a thread
    uint32_t asked  # orders issued
    int thread
    bint is_threaded
    bint is_handed_in  # the last input is being served; the thread does not read meanwhile
    int64_t left_ms


cdef struct Office:
    Batch* handed_in  # by all threads, the newest first
    int sleeps
    int alarm


cdef struct Thread:
    int epoll
    int alarm
    int sleeps
    int ends
    Socket* sockets  # by descriptor
    Batch* orders  # the newest first
    Batch* filling  # orders not dispatched yet; owned by the main thread
    Batch* received  # messages not handed in yet
    Batch* spare
    Office* office
    int64_t clients, reads, writes  # the main thread's counts


cdef class IoThreads(Source):
    cdef readonly int count
    cdef readonly bint is_active
    cdef bint _has_ended
    cdef readonly int64_t reads, writes
    cdef Office _office
    cdef Line* _lines
    cdef Thread* _threads
    cdef void* _ids
    cdef int _main_epoll
    cdef int _threshold  # in the units of the event loop's load
    cdef int _turn
    cdef Batch* _batch  # the batches being served, oldest first
    cdef size_t _position
    cdef Batch* _spare
    cdef Batch* _pinned

    cdef Message* next_message(self, bint is_within) noexcept nogil
    cdef void follow(self, int load) noexcept nogil
    cdef bint may_sleep(self) noexcept nogil
    cdef bint holds(self, int fd) noexcept nogil
    cdef bint has_handed_in(self, int fd) noexcept nogil
    cdef bint wants(self, int fd, int64_t now_ms) noexcept nogil
    cdef int join(self, int fd, void* ssl, const char* data, size_t size) except -1 nogil
    cdef int answer(self, int fd, const char* data, size_t size) except -1 nogil
    cdef int dispatch(self) except -1 nogil
    cdef int _ask(self, int fd, int kind, const char* data, size_t size) except -1 nogil
