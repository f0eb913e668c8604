# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Splitting text into words, and comparing words.

ASCII blanks, control characters and punctuation other than `_` separate words, unless a backslash precedes them.
Words are *folded* to lower case. Bytes that are not UTF-8 stay as they are.
"""

from node.engine.core.buffer cimport append, close, reserve
from node.search.index.room cimport need_room

cdef enum:
    PIECE_BYTES = 64 << 10
    UNICODE_COPIES = 20  # `str.lower` takes 12 bytes for a character, and each of its two strings up to 4
    DISTANCE_MAX = 4
    BAND = 2 * DISTANCE_MAX + 3

cdef bint[256] _is_letter
for _byte in range(256):
    _is_letter[_byte] = _byte > 127 or chr(_byte).isalnum() or _byte == ord("_")


cdef inline bytes _lowered(const char* text, size_t size):
    need_room(UNICODE_COPIES * size)
    return text[:size].decode("utf-8", "surrogateescape").lower().encode("utf-8", "surrogateescape")


cdef bytes _lowered_in_pieces(const Buffer* text):
    """Pieces end at white space, since a sigma's lower case depends on its neighbours."""
    cdef size_t start = 0, end
    cdef list pieces = []
    need_room(4 * text.size)
    while start < text.size:
        end = min(start + PIECE_BYTES, text.size)
        while end < text.size and <unsigned char> text.start[end] > c" ":
            end += 1
        pieces.append(_lowered(text.start + start, end - start))
        start = end
    return b"".join(pieces)


cdef int fold_in_place(Buffer* text) except -1:
    cdef size_t at
    cdef unsigned char* start = <unsigned char*> text.start
    cdef unsigned char bits = 0
    cdef bytes folded
    for at in range(text.size):
        bits |= start[at]
        start[at] += 32 * (c"A" <= start[at] <= c"Z")
    if bits > 127:
        folded = _lowered(text.start, text.size) if text.size <= PIECE_BYTES else _lowered_in_pieces(text)
        text.size = 0
        append(text, <const char*> folded, len(folded))
    return 0


cdef const char* next_word(const char** position, const char* end, Buffer* word) except? NULL:
    """Reads the next word, folded, and moves behind it. Returns where it starts; NULL if there is none."""
    cdef const char* at = position[0]
    cdef const char* start
    cdef char* to
    while at < end and not _is_letter[<unsigned char> at[0]] and not (at[0] == c"\\" and at + 1 < end):
        at += 1
    start = at
    while at < end and (_is_letter[<unsigned char> at[0]] or (at[0] == c"\\" and at + 1 < end)):
        at += 1 + (at[0] == c"\\")
    if at == start:
        return NULL
    need_room(2 * (at - start))
    position[0], word.size = at, 0
    to, at = reserve(word, at - start), start
    while at < position[0]:
        at += at[0] == c"\\"
        to[word.size] = at[0]
        word.size += 1
        at += 1
    fold_in_place(word)
    return start


def fold(bytes text not None):
    cdef Buffer folded = Buffer(NULL, 0, 0)
    need_room(3 * len(text))
    try:
        append(&folded, <const char*> text, len(text))
        fold_in_place(&folded)
        return folded.start[:folded.size]
    finally:
        close(&folded)


def words_in(bytes text not None):
    """Each word, with the offsets of its start and its end."""
    cdef Buffer word = Buffer(NULL, 0, 0)
    cdef const char* first = text
    cdef const char* at = first
    cdef const char* start
    cdef list words = []
    try:
        while (start := next_word(&at, first + len(text), &word)) != NULL:
            words.append((word.start[:word.size], start - first, at - first))
        return words
    finally:
        close(&word)


cdef int distance_within(str one, str other, int limit) noexcept:
    """Levenshtein's distance, or `limit` + 1 if it is more. Only a band around the diagonal is computed."""
    cdef int[BAND] band  # `band[n]` is for the column `row` + n - `limit` - 1
    cdef Py_ssize_t row, column, rows = len(one), columns = len(other)
    cdef int at, least
    limit = min(limit, <int> DISTANCE_MAX)
    if not -limit <= rows - columns <= limit:
        return limit + 1
    for at in range(2 * limit + 3):
        band[at] = at - limit - 1 if at > limit else limit + 1
    for row in range(1, rows + 1):
        least = limit + 1
        for at in range(1, 2 * limit + 2):
            column = row + at - limit - 1
            if 0 < column <= columns:
                band[at] = min(band[at] + (<Py_UCS4> one[row - 1] != <Py_UCS4> other[column - 1]), band[at + 1] + 1, band[at - 1] + 1)
            else:
                band[at] = <int> row if column == 0 else limit + 1
            least = min(least, band[at])
        if least > limit:
            return least
    return min(band[columns - rows + limit + 1], limit + 1)


def distance_between(bytes one not None, bytes other not None, int limit):
    """Returns the edit distance in characters, or `limit` + 1 if it is greater. `limit` is at most 4."""
    return distance_within(one.decode("utf-8", "surrogateescape"), other.decode("utf-8", "surrogateescape"), limit)
