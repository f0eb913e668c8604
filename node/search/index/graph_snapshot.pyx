# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Writes a vector graph as it was at one instant, in pieces, while writes go on changing it.

Nodes are written in order. Before an unwritten node first changes, its old form is appended to an undo log:
usually only its links, and its key and vector too if it moves or is removed. Beyond a small share of the graph's
size, the log continues in an anonymous file (undo_file.py). A piece then has *gaps*, which the file's thread fills.
"""

import os
from functools import partial

cimport cython
from libc.errno cimport EIO, errno
from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcpy, memset
from posix.unistd cimport pread

from node.engine.core.buffer cimport Buffer, append, close, exempt_buffer, reserve
from node.engine.core.memory cimport allocate, exempt, free
from node.engine.core.records cimport key_bytes, key_of
from node.engine.vectors.nodes cimport Graph, Node, Watcher, graph_bytes, links_in, node_at, vector_at
from node.search.index.vectors cimport Head, Vectors

from node.observe.python_heap import exempted
from node.persistence.background import FULL_BYTES, GaveWayError
from node.search.index.undo_file import UndoFile

cdef enum:
    VECTOR, LINKS, PARTS  # of a saved node; the first includes its key and level

cdef enum:
    PIECE_BYTES = 128 * 1024
    PIECE_NODES = 256
    PAGE_NODES = 64
    MEMORY_SHARE = 50  # the log may take the graph's size divided by this
    MEMORY_BYTES_MIN = 1 << 20
    SPILL_BYTES = 64 * 1024


cdef struct Page:
    uint64_t[PAGE_NODES][PARTS] logged  # offsets in the log
    uint32_t[PAGE_NODES][PARTS] sizes  # 0: unchanged


cdef struct Gap:
    size_t start, size  # in the piece
    uint64_t offset  # in the file


def _filled(bytearray piece, bytes gaps, int descriptor):
    cdef char* start = piece
    cdef const char* packed = gaps
    cdef size_t at, count = len(gaps) // sizeof(Gap)
    cdef Py_ssize_t size
    cdef int error = 0
    cdef Gap gap
    with nogil:
        for at in range(count):
            memcpy(&gap, packed + at * sizeof(Gap), sizeof(Gap))
            size = pread(descriptor, start + gap.start, gap.size, gap.offset)
            if size != <Py_ssize_t> gap.size:
                error = errno if size < 0 else EIO
                break
    if error:
        raise OSError(error, os.strerror(error))
    return bytes(piece)


cdef void _put_part(Buffer* out, const Graph* graph, uint32_t position, int part) noexcept nogil:
    cdef Node* node = node_at(graph, position)
    cdef uint32_t size
    cdef uint32_t* links
    cdef int layer
    if part == VECTOR:
        size = key_bytes(node.record)
        append(out, &size, sizeof(size))
        append(out, key_of(node.record), size)
        append(out, &node.level, 1)
        append(out, vector_at(graph, position), graph.vector_bytes)
        return
    for layer in range(node.level + 1):
        links = links_in(graph, node, layer, &size)
        append(out, &size, sizeof(size))
        append(out, links, size * sizeof(uint32_t))


cdef void _before_change(void* snapshot, uint32_t position, bint leaves) noexcept nogil:
    (<GraphSnapshot> snapshot)._preserve(position, LINKS)
    if leaves:
        (<GraphSnapshot> snapshot)._preserve(position, VECTOR)


@cython.final
@cython.no_gc
cdef class GraphSnapshot:
    """An iterator over the pieces that `Vectors.load` takes. Dropping it cancels the snapshot.

    `open_file` returns an anonymous binary file. If that file fails, a later piece raises OSError, and if it is too slow,
    GaveWayError. An empty piece means that the file is still being read.
    """

    cdef Vectors _vectors  # None once closed
    cdef Watcher _watcher
    cdef Head _head  # of the last piece
    cdef Page** _pages
    # The log's first `_kept_bytes` and its end are in `_log`, and the `_spilled_bytes` between them in `_file`
    cdef Buffer _log
    cdef size_t _memory_bytes_max, _kept_bytes, _spilled_bytes
    cdef object _open_file, _file
    cdef object _new_error
    cdef bint _is_reading

    def __cinit__(self, Vectors vectors not None, open_file):
        cdef Graph* graph = &vectors.graph
        cdef size_t size = (graph.count // PAGE_NODES + 1) * sizeof(Page*)
        self._vectors, self._open_file = vectors, open_file
        self._head = Head(graph.form, graph.dimensions, graph.links_max, graph.count, 0, 0, graph.last_id)
        self._pages = <Page**> memset(allocate(size), 0, size)
        self._memory_bytes_max = max(graph_bytes(graph) // MEMORY_SHARE, <size_t> MEMORY_BYTES_MIN)
        self._watcher = Watcher(_before_change, <void*> self, graph.watchers)
        graph.watchers = &self._watcher
        exempt_buffer(&self._log)
        if not graph.count:  # `Vectors.load` may replace an empty graph
            self._close()

    def __dealloc__(self):
        self._close()

    def __iter__(self):
        return self

    def __next__(self):
        cdef Head* head = &self._head
        cdef Buffer out = Buffer(NULL, 0, 0), gaps = Buffer(NULL, 0, 0)
        if self._new_error is not None:
            raise self._new_error()
        if self._is_reading:
            piece = self._file.result()
            self._is_reading = not piece
            return piece
        if head.end == head.count:
            self._close()
            raise StopIteration
        head.start = head.end
        append(&out, head, sizeof(Head))
        try:
            while head.end < head.count and head.end - head.start < PIECE_NODES and out.size < PIECE_BYTES:
                self._put_old(&out, &gaps, head.end, VECTOR)
                self._put_old(&out, &gaps, head.end, LINKS)
                head.end += 1
            memcpy(out.start, head, sizeof(Head))
            if not gaps.size:
                return out.start[:out.size]
            self._file.begin_read(partial(_filled, bytearray(out.start[:out.size]), gaps.start[:gaps.size]))
            self._is_reading = True
            return b""
        finally:
            close(&gaps)
            close(&out)

    def spill(self):
        """Moves the end of a long log to the file. `Vectors` calls it after each change."""
        if not self._kept_bytes and self._log.size > self._memory_bytes_max:
            self._kept_bytes = self._log.size
        if not self._kept_bytes or self._log.size - self._kept_bytes < SPILL_BYTES:
            return
        try:
            if self._file is None:
                self._file = UndoFile(self._open_file, max(self._memory_bytes_max, FULL_BYTES))
            self._file.append(exempted(self._log.start[self._kept_bytes:self._log.size]))
        except (OSError, GaveWayError) as failed:
            self._new_error = partial(type(failed), *failed.args)  # a traceback would refer to this object
            self._close()
        else:
            self._spilled_bytes += self._log.size - self._kept_bytes
            self._log.size = self._kept_bytes

    cdef void _preserve(self, uint32_t position, int part) noexcept nogil:
        cdef Page* page
        cdef size_t start = self._log.size
        if not self._head.end <= position < self._head.count:
            return
        page = self._pages[position // PAGE_NODES]
        if page == NULL:
            page = self._pages[position // PAGE_NODES] = <Page*> memset(exempt(allocate(sizeof(Page))), 0, sizeof(Page))
        if page.sizes[position % PAGE_NODES][part]:
            return
        page.logged[position % PAGE_NODES][part] = self._spilled_bytes + start
        _put_part(&self._log, &self._vectors.graph, position, part)
        page.sizes[position % PAGE_NODES][part] = <uint32_t> (self._log.size - start)

    cdef void _put_old(self, Buffer* out, Buffer* gaps, uint32_t position, int part) noexcept:
        """Appends a part of a node as it was at the start, or a gap for it."""
        cdef const Page* page = self._pages[position // PAGE_NODES]
        cdef size_t size = 0 if page == NULL else page.sizes[position % PAGE_NODES][part]
        cdef uint64_t at = page.logged[position % PAGE_NODES][part] if size else 0
        cdef Gap gap
        if not size:
            _put_part(out, &self._vectors.graph, position, part)
        elif at < self._kept_bytes:
            append(out, self._log.start + at, size)
        elif at >= self._kept_bytes + self._spilled_bytes:
            append(out, self._log.start + (at - self._spilled_bytes), size)
        else:
            gap = Gap(out.size, size, at - self._kept_bytes)
            append(gaps, &gap, sizeof(gap))
            reserve(out, size)
            out.size += size

    cdef int _close(self) except -1:
        cdef Watcher** link
        cdef size_t page
        if self._vectors is None:
            return 0
        link = &self._vectors.graph.watchers
        while link[0] != &self._watcher:
            link = &link[0].next
        link[0], self._vectors = self._watcher.next, None
        for page in range(<size_t> self._head.count // PAGE_NODES + 1):
            free(self._pages[page])
        free(self._pages)
        close(&self._log)
        if self._file is not None:
            self._file.close()
        return 0
