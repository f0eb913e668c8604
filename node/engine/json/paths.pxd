"""Compiled paths: see paths.pyx. matching.pxd evaluates them."""

from libc.stdint cimport int64_t

from node.engine.json.items cimport Item, item_at
from node.engine.json.parsing cimport Parser
from node.engine.json.piles cimport Pile

cdef enum:
    NONE = -1  # no node
    PATH_BYTES_MAX = 65536
    PATTERNS_MAX = 16  # regular expressions in a path

    # Kinds of nodes. Selectors:
    NAME = 0  # the literal at offset `start`
    INDEX  # `start`
    SLICE
    ALL
    FILTER  # the children that meet `left`
    # Values:
    LITERAL  # at offset `start`
    RELATIVE  # a query from `@`, whose first segment is `left`. As a condition: whether it matches
    ABSOLUTE  # the same from `$`
    LENGTH  # the functions of `left`
    COUNT
    ONLY
    # Conditions:
    ANY_OF  # `left` and its siblings
    ALL_OF
    NOT
    EQUAL  # `left` to `right`
    LESS
    NOT_MORE
    SEARCHES  # the pattern `right` occurs in `left`; `start` numbers the path's patterns
    MATCHES  # it matches all of `left`


cdef struct Node:
    int kind
    int left, right
    int sibling  # the next selector of a segment, or the next condition of a list
    # A segment is its first selector, which has these two:
    int next_segment
    bint descends
    int64_t start, end, step


cdef struct Path:  # must not move; does not refer to its text. Threads may share one
    Pile nodes
    Parser literals  # after a failure its `error` says what was expected, and `error_end` where
    int first, last  # segments
    int depth  # the number of segments
    int pattern_count
    bint is_old  # the dotted kind, which stands for one value and not for a list
    bint is_static  # it has only single names and indices


cdef bint open_path(Path* path, const char* text, size_t size) noexcept nogil
cdef void close_path(Path* path) noexcept nogil


cdef inline Node* node_at(const Path* path, int number) noexcept nogil:
    return <Node*> path.nodes.start + number


cdef inline Item literal_of(const Path* path, const Node* node) noexcept nogil:
    return item_at(path.literals.items.start + node.start)


cdef inline bint is_old_path(const char* text, size_t size) noexcept nogil:
    return not (size and text[0] == c"$" and (size == 1 or text[1] in (c".", c"[", c" ", c"\n", c"\t", c"\r")))
