# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
r"""Redis's glob patterns: `*` any bytes, `?` one byte, `[ab]` `[^ab]` `[a-z]` one of a class, `\` escapes.

Every element but `*` matches exactly one byte, so only the most recent star ever needs backtracking. The time
is at most proportional to the product of the two lengths.

Edge cases, as in redis-server (command KEYS):
- the empty string matches the empty pattern only, not even `*`;
- an unclosed class ends with the pattern; `[^` matches any byte, `[]` matches none;
- in a class, `]` ends it even as its first member, an escaped byte is case-sensitive even with `nocase`, and
  `a-]` is a range; ranges are compared as signed chars, and their ends may be swapped.
"""


cdef enum:
    UNDECIDED = -1
    STEP_TRIES = 1 << 17
    LONGEST_CLASS = 2 + 2 * 256  # brackets around every byte, escaped


cdef struct Progress:  # of a match
    const char* pattern
    const char* text
    const char* behind_star
    const char* tried  # the end of the text that the last star has consumed


cdef inline signed char _folded(signed char byte, bint nocase) noexcept nogil:
    return byte | 0x20 if nocase and 65 <= byte <= 90 else byte


cdef bint _is_in_class(const char** pattern, const char* end, signed char byte, bint nocase) noexcept nogil:
    """Whether the class after the `[` contains the byte; advances past its `]`."""
    cdef const char* at = pattern[0]
    cdef bint is_not = at < end and at[0] == c"^", found = False
    cdef signed char low, high
    at += is_not
    while at < end and at[0] != c"]":
        if at[0] == c"\\" and end - at >= 2:
            at += 1
            found |= at[0] == byte
        elif end - at >= 3 and at[1] == c"-":
            low, high = at[0], at[2]
            if low > high:
                low, high = high, low
            found |= _folded(low, nocase) <= _folded(byte, nocase) <= _folded(high, nocase)
            at += 2
        else:
            found |= _folded(at[0], nocase) == _folded(byte, nocase)
        at += 1
    pattern[0] = at + 1 if at < end else end
    return found != is_not


cdef inline bint _matches_one(const char** pattern, const char* end, char byte, bint nocase) noexcept nogil:
    """Whether the next pattern element (not a star) matches a byte; advances past the element."""
    cdef const char* at = pattern[0]
    pattern[0] += 1
    if at[0] == c"?":
        return True
    if at[0] == c"[":
        return _is_in_class(pattern, end, byte, nocase)
    if at[0] == c"\\" and end - at >= 2:
        at += 1
        pattern[0] += 1
    return _folded(at[0], nocase) == _folded(byte, nocase)


cdef inline int _advance(Progress* progress, const char* end, const char* text_end, bint nocase, size_t tries) noexcept nogil:
    """Whether the rest of a pattern matches the rest of a text; UNDECIDED if that takes more `tries`."""
    cdef const char* pattern = progress.pattern
    cdef const char* text = progress.text
    cdef const char* behind_star = progress.behind_star
    cdef const char* tried = progress.tried
    while text < text_end:
        if pattern < end and pattern[0] == c"*":
            while pattern < end and pattern[0] == c"*":
                pattern += 1
            if pattern == end:
                return True
            behind_star, tried = pattern, text
        elif pattern < end and _matches_one(&pattern, end, text[0], nocase):
            text += 1
        elif behind_star != NULL:
            tried += 1
            if tries <= <size_t> (pattern - behind_star):
                progress[0] = Progress(behind_star, tried, behind_star, tried)
                return UNDECIDED
            tries -= pattern - behind_star
            pattern, text = behind_star, tried
        else:
            return False
    while pattern < end and pattern[0] == c"*":
        pattern += 1
    return pattern == end


cdef bint matches(const char* pattern, size_t pattern_size, const char* text, size_t size, bint nocase) noexcept nogil:
    """Whether a pattern matches the whole text; `nocase` ignores the case of ASCII letters."""
    cdef Progress progress = Progress(pattern, text, NULL, NULL)
    if not size:
        return not pattern_size
    return _advance(&progress, pattern + pattern_size, text + size, nocase, <size_t> -1)


def matches_in_steps(bytes pattern not None, bytes text not None):
    """Like `glob_matches`, as `node.base.steps.Steps`."""
    cdef Progress progress = Progress(pattern, text, NULL, NULL)
    cdef int result
    if not text:
        return not pattern
    while True:
        result = _advance(&progress, <const char*> pattern + len(pattern), <const char*> text + len(text), False, STEP_TRIES)
        if result != UNDECIDED:
            return bool(result)
        yield


def glob_matches(bytes pattern not None, bytes text not None, bint nocase=False):
    """Whether a pattern matches the whole text."""
    return matches(pattern, len(pattern), text, len(text), nocase)


def shortened(bytes pattern not None, bint nocase=False):
    """An equivalent pattern without repeated stars or overlong classes, for matching many texts."""
    cdef const char* at = pattern
    cdef const char* end = at + len(pattern)
    cdef const char* element
    cdef bytearray result = bytearray()
    cdef int byte
    while at < end:
        element = at
        _matches_one(&at, end, 0, nocase)
        if at - element <= LONGEST_CLASS:
            result += element[:at - element]
        else:
            result += b"["
            for byte in range(256):
                at = element
                if _matches_one(&at, end, <char> byte, nocase):
                    result += b"\\%c" % byte
            result += b"]"
        while element[0] == c"*" and at < end and at[0] == c"*":
            at += 1
    return bytes(result)
