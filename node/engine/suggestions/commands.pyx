# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""FT.SUGADD, FT.SUGDEL, FT.SUGLEN and FT.SUGGET.

FT.SUGGET walks the records in order. With FUZZY it starts at the first, and skips all that share a hopeless start.
"""

from libc.math cimport INFINITY, isnan, sqrt
from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memcmp

from node.engine.command cimport engine_handler
from node.engine.core.buffer cimport Buffer, append, close
from node.engine.core.doubles cimport parse_double
from node.engine.core.ranking cimport (
    Chunk, Entry, Position, Ranking, entries_of, entry_in, locate, move_on, rank_of, sort_entries, take_entry,
)
from node.engine.core.records cimport VALUE, free_record, key_bytes, key_of
from node.engine.core.table cimport find, hash_of, record_at, take
from node.engine.files.listpacks cimport Text
from node.engine.request cimport FAILED, FOUND, MISSING, Key, Request, of_type
from node.engine.suggestions.value cimport (
    Dictionary, Name, dictionary_in, fold, folded_bytes, is_dictionary, is_text, name_of, new_dictionary, payload_of, score_of, span,
    store, text_of, width_of,
)

from node.registry.keyspec import key as key_at
from node.registry.spec import ACCESS, DELETE, DENYOOM, READONLY, RO, RW, UPDATE, WRITE, Flag, compiled

cdef enum:
    DEFAULT_MAX = 5
    TYPO_DIVISOR = 8  # of the score of a suggestion that matches only with an edit
    NO_MATCH = -1


cdef struct Search:
    Name prefix
    bint is_fuzzy, with_scores, with_payloads
    int64_t most
    Buffer best  # an `Entry` with the negated score for each candidate
    double cutoff  # candidates above it cannot be among the best


# Searching


cdef size_t _characters(const char* text, size_t size) noexcept nogil:
    cdef size_t at = 0, count = 0
    while at < size:
        at += width_of(text + at, size - at)
        count += 1
    return count


cdef inline size_t _common_bytes(const char* one, size_t size, const char* other, size_t other_size) noexcept nogil:
    cdef size_t at = 0
    while at < size and at < other_size and one[at] == other[at]:
        at += 1
    return at


cdef int _edits(const Name* prefix, const char* text, size_t size, size_t* stem_bytes) noexcept nogil:
    """How many characters of the prefix must change for the text to start with it: 0, 1 or NO_MATCH.

    With NO_MATCH, no text that shares the first `stem_bytes` bytes matches either. That may exceed `size`.
    """
    cdef size_t same = _common_bytes(prefix.start, prefix.size, text, size), at = 0, own, other, rest, shared
    cdef int edit
    if same == prefix.size:
        return 0
    while at + width_of(prefix.start + at, prefix.size - at) <= same:  # to the start of the character that differs
        at += width_of(prefix.start + at, prefix.size - at)
    stem_bytes[0] = max(same + 1, at + 4 if at < size and <unsigned char> text[at] >= 0x80 else 0)  # all that `_width` reads
    for edit in range(1, 4):  # skip a character of the prefix, of the text, or of both
        own = at + (width_of(prefix.start + at, prefix.size - at) if edit & 1 else 0)
        other = at + (width_of(text + at, size - at) if edit & 2 else 0)
        rest = prefix.size - own
        shared = _common_bytes(prefix.start + own, rest, text + other, size - other)
        if shared == rest:
            return 1
        stem_bytes[0] = max(stem_bytes[0], other + shared + 1)
    return NO_MATCH


cdef inline bint _starts_with(const Entry* entry, const char* stem, size_t size) noexcept nogil:
    return key_bytes(entry.record) >= size and not memcmp(key_of(entry.record), stem, size)


cdef void _skip_stem(const Ranking* ranking, Position* position, const char* stem, size_t size) noexcept nogil:
    """Moves from a record that starts with the stem to the next one that does not, or to the next chunk."""
    cdef const Chunk* chunk = &ranking.chunks[position.chunk]
    cdef Py_ssize_t high = chunk.count, middle
    while position.at + 1 < high:
        middle = (position.at + high) >> 1
        if _starts_with(entries_of(chunk) + middle, stem, size):
            position.at = middle
        else:
            high = middle
    move_on(ranking, position)


cdef size_t _keep_best(Search* search) noexcept nogil:
    """Sorts the candidates, drops those beyond MAX, and returns how many are left."""
    cdef size_t count = search.best.size // sizeof(Entry)
    sort_entries(<Entry*> search.best.start, count)
    if count > <size_t> search.most:
        count = search.most
        search.best.size, search.cutoff = count * sizeof(Entry), (<Entry*> search.best.start)[count - 1].score
    return count


cdef void _collect(Request request, const Ranking* ranking, Search* search) noexcept nogil:
    cdef Position position = Position(0, 0)
    cdef Py_ssize_t rank, typed = _characters(search.prefix.start, search.prefix.size), length
    cdef Entry candidate
    cdef const char* text
    cdef size_t size, stem_bytes = 0
    cdef int edits
    if not search.is_fuzzy:
        rank = rank_of(ranking, 0, search.prefix.start, search.prefix.size)
        if rank == ranking.count:
            return
        locate(ranking, rank, &position)
    while position.chunk < ranking.size:
        candidate.record = entry_in(ranking, &position).record
        text, size = key_of(candidate.record), folded_bytes(candidate.record)
        edits = _edits(&search.prefix, text, size, &stem_bytes)
        if edits and not search.is_fuzzy:
            return
        if edits == NO_MATCH and stem_bytes <= size:
            _skip_stem(ranking, &position, text, stem_bytes)
            continue
        move_on(ranking, &position)
        if edits == NO_MATCH:
            continue
        length = _characters(text, size)
        candidate.score = -<float> (
            score_of(candidate.record) / sqrt(1 + max(length - typed, typed - length)) / (TYPO_DIVISOR if edits else 1)
        )
        if candidate.score <= search.cutoff:
            if search.best.size + sizeof(Entry) >= search.best.capacity and not request.has_memory(2 * search.best.size):
                return
            append(&search.best, &candidate, sizeof(Entry))
            if search.best.size // (2 * sizeof(Entry)) > <size_t> search.most:
                _keep_best(search)


# Commands


cdef bint _has_text(Request request) noexcept nogil:
    if is_text(request.argv[2], request.sizes[2]):
        return True
    return request.reply_error(b"ERR a suggestion has at most 1024 bytes, and no zero byte")


cdef int ft_sugadd(Request request) noexcept nogil:
    cdef Key key
    cdef Name name
    cdef double score
    cdef bint increments = False
    cdef int arg = 4, payload_arg = 0
    while arg < request.argc:
        if request.arg_is(arg, b"incr"):
            increments = True
        elif request.arg_is(arg, b"payload") and arg + 1 < request.argc:
            arg = payload_arg = arg + 1
        else:
            return request.reply_syntax_error()
        arg += 1
    if not parse_double(request.argv[3], request.sizes[3], &score):
        return request.reply_error(b"ERR invalid score")
    if not request.sizes[2]:
        return request.reply_error(b"ERR a suggestion cannot be empty")
    request.find(&key, 1)
    if not _has_text(request) or of_type(request, &key, is_dictionary) == FAILED:
        return 0
    cdef Dictionary* dictionary = new_dictionary() if key.record == NULL else dictionary_in(key.record)
    if key.record == NULL:
        request.put(&key, VALUE, &dictionary, sizeof(dictionary))
    name_of(request.argv[2], request.sizes[2], &name)
    cdef uint64_t* entry = find(&dictionary.table, name.start, name.size, hash_of(name.start, name.size))
    cdef Text payload = span(NULL, 0) if entry == NULL else payload_of(record_at(entry))
    if payload_arg:
        payload = span(request.argv[payload_arg], request.sizes[payload_arg])
    if increments and entry != NULL:
        score += score_of(record_at(entry))
        if isnan(score):
            return request.reply_error(b"ERR resulting score is not a number (NaN)")
    store(dictionary, name.start, name.size, <float> score, payload)
    request.changed(&key, c"d", b"ft.sugadd")
    return request.reply_integer(dictionary.table.count)


cdef int ft_sugdel(Request request) noexcept nogil:
    cdef Key key
    cdef Name name
    request.find(&key, 1)
    cdef int found = of_type(request, &key, is_dictionary)
    if found == FAILED:
        return 0
    if found == MISSING or not is_text(request.argv[2], request.sizes[2]):
        return request.reply_integer(0)
    cdef Dictionary* dictionary = dictionary_in(key.record)
    name_of(request.argv[2], request.sizes[2], &name)
    cdef char* record = take(&dictionary.table, name.start, name.size, hash_of(name.start, name.size))
    if record == NULL:
        return request.reply_integer(0)
    take_entry(&dictionary.ranking, record, 0)
    free_record(record)
    request.changed(&key, c"d", b"ft.sugdel")
    if not dictionary.table.count:
        request.remove(&key)
    return request.reply_integer(1)


cdef int ft_suglen(Request request) noexcept nogil:
    cdef Key key
    request.read(&key, 1)
    cdef int found = of_type(request, &key, is_dictionary)
    return 0 if found == FAILED else request.reply_integer(dictionary_in(key.record).table.count if found == FOUND else 0)


cdef bint _parse_search(Request request, Search* search) noexcept nogil:
    cdef int arg = 3
    search.is_fuzzy = search.with_scores = search.with_payloads = False
    search.most, search.best, search.cutoff = DEFAULT_MAX, Buffer(NULL, 0, 0), INFINITY
    while arg < request.argc:
        if request.arg_is(arg, b"fuzzy"):
            search.is_fuzzy = True
        elif request.arg_is(arg, b"withscores"):
            search.with_scores = True
        elif request.arg_is(arg, b"withpayloads"):
            search.with_payloads = True
        elif request.arg_is(arg, b"max") and arg + 1 < request.argc:
            arg += 1
            if not request.integer(arg, &search.most):
                return False
            if search.most < 1:
                return request.reply_error(b"ERR MAX must be positive")
        else:
            return request.reply_syntax_error()
        arg += 1
    if not _has_text(request):
        return False
    fold(request.argv[2], request.sizes[2], &search.prefix)
    return True


cdef int ft_sugget(Request request) noexcept nogil:
    cdef Key key
    cdef Search search
    cdef Text text
    cdef size_t at
    if not _parse_search(request, &search):
        return 0
    request.read(&key, 1)
    cdef int found = of_type(request, &key, is_dictionary)
    if found == FAILED:
        return 0
    if found == FOUND:
        _collect(request, &dictionary_in(key.record).ranking, &search)
    cdef size_t count = _keep_best(&search)
    cdef const Entry* best = <const Entry*> search.best.start
    request.reply_length(c"*", count * (1 + search.with_scores + search.with_payloads))
    for at in range(count):
        text = text_of(best[at].record)
        request.reply_bulk(text.start, text.size)
        if search.with_scores:
            request.reply_double(-best[at].score)
        if search.with_payloads:
            text = payload_of(best[at].record)
            if text.size:
                request.reply_bulk(text.start, text.size)
            else:
                request.reply_null()
    close(&search.best)
    return 0


_SHARED = {"group": "module", "since": "1.0.0", "categories": ["search"]}
compiled(
    engine_handler(ft_sugadd), b"FT.SUGADD", "Adds a suggestion to a dictionary, or changes its score and payload.", arity=-4,
    flags=WRITE | DENYOOM | Flag.MODULE, keys=[key_at(1, RW | ACCESS | UPDATE)], complexity="O(log(N)), N: suggestions", **_SHARED,
)
compiled(
    engine_handler(ft_sugdel), b"FT.SUGDEL", "Removes a suggestion from a dictionary.", arity=3,
    flags=WRITE | Flag.MODULE, keys=[key_at(1, RW | DELETE)], complexity="O(log(N)), N: suggestions", **_SHARED,
)
compiled(
    engine_handler(ft_sugget), b"FT.SUGGET", "Returns the best suggestions that start with a prefix.", arity=-3,
    flags=READONLY | Flag.MODULE, keys=[key_at(1, RO | ACCESS)], complexity="O(N), N: suggestions that match", **_SHARED,
)
compiled(
    engine_handler(ft_suglen), b"FT.SUGLEN", "Returns the number of suggestions in a dictionary.", arity=2,
    flags=READONLY | Flag.MODULE, keys=[key_at(1, RO | ACCESS)], complexity="O(1)", **_SHARED,
)
