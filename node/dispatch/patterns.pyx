# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Which of very many patterns match a channel.

Testing every pattern costs each message a millisecond per few thousand patterns. But most patterns start or
end with literal text (`news.*`, `*:expired`), and a matching channel must start or end with the same text. So
patterns are indexed by the text before their first special character or, if that is empty, by the text after
their last. A channel is looked up once for each text length in use, and only the patterns found are tested.
The remaining patterns (`*a*`) are always tested.
"""

from libc.string cimport memchr

from node.client.topics cimport Interest, Length, add_interest, add_topic, close_topics, find_topic, length_at, open_topics
from node.engine.core.buffer cimport append
from node.engine.core.glob cimport matches


cdef void open_patterns(Patterns* patterns) noexcept nogil:
    open_topics(&patterns.all, False)
    open_topics(&patterns.heads, True)
    open_topics(&patterns.tails, True)


cdef void close_patterns(Patterns* patterns) noexcept nogil:
    close_topics(&patterns.all)
    close_topics(&patterns.heads)
    close_topics(&patterns.tails)


cdef Topic* add_pattern(Patterns* patterns, const char* pattern, size_t size) noexcept nogil:
    """Like `add_topic`. The pattern leaves the index when its topic is freed."""
    cdef Topic* topic = add_topic(&patterns.all, 0, pattern, size, b"", 0)
    cdef size_t head = 0, tail = size
    if topic.own.count:
        return topic
    while head < size and pattern[head] not in b"*?[\\":
        head += 1
    if head or memchr(pattern, c"[", size) != NULL or memchr(pattern, c"\\", size) != NULL:
        add_interest(add_topic(&patterns.heads, 0, pattern, head, b"", 0), &topic.own, topic)
        return topic
    while tail and pattern[tail - 1] not in b"*?":
        tail -= 1
    add_interest(add_topic(&patterns.tails, 0, pattern + tail, size - tail, b"", 0), &topic.own, topic)
    return topic


cdef void match_patterns(const Patterns* patterns, const char* channel, size_t size, Buffer* found) noexcept nogil:
    """Appends the address of each pattern that matches, in no particular order."""
    cdef const Length* length
    cdef size_t index = 0
    while (length := length_at(&patterns.heads, index, size)) != NULL:
        _test(find_topic(&patterns.heads, channel, length.size), channel, size, found)
        index += 1
    index = 0
    while (length := length_at(&patterns.tails, index, size)) != NULL:
        _test(find_topic(&patterns.tails, channel + size - length.size, length.size), channel, size, found)
        index += 1


cdef void _test(const Topic* text, const char* channel, size_t size, Buffer* found) noexcept nogil:
    cdef const Interest* each = NULL if text == NULL else text.interests.first
    while each != NULL:
        if matches((<Topic*> each.holder).name, (<Topic*> each.holder).size, channel, size, False):
            append(found, &each.holder, sizeof(Topic*))
        each = each.next
