# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Reading values from hashes and JSON documents, to index them and to return them.

Values are read from the keys. But queries group by TAG fields, which mostly have few different values. The source
of such a field keeps those values and a code for each document, which saves looking up its key.
"""

cimport cython

from node.base.free_memory cimport can_allocate
from node.engine.core.buffer cimport append, clear, close, reserve
from node.engine.core.memory cimport allocate, free
from node.engine.core.numbers cimport write_integer
from node.engine.hashes.value cimport Cursor, Field, find_field, is_hash, next_field, open_cursor
from node.engine.json.items cimport IS_BOOLEAN, IS_NULL, IS_STRING, TRUE_TAG, kind_of, text_in
from node.engine.json.matching cimport BASE_STEPS, match, steps_for
from node.engine.json.paths cimport NONE, close_path, open_path
from node.engine.json.piles cimport close_pile
from node.engine.json.value cimport Route, is_document, root_of
from node.engine.json.writing cimport Writer, open_writer, write_closing, write_item, write_opening, write_separator
from node.search.index.documents cimport LOOKED_UP, is_current
from node.search.index.room cimport UNCHECKED_BYTES, need_room

from node.base.errors import CommandError

cdef enum:
    TEXT_BYTES_MAX = 1 << 29
    OBJECT_BYTES = 24  # a third of the real overhead, since a reply is charged three times
    HEAD_BYTES_MAX = 32
    REMEMBERED_MAX = 1024  # different values of a field
    REMEMBERED_BYTES_MAX = 40

_TOO_COSTLY = b"The JSON path matches too much of a document"


cdef Found found_in(Item item) noexcept nogil:
    cdef Found found = Found(kind_of(item), Span(NULL, 0), item)
    if found.kind == IS_STRING:
        found.text = text_in(item)
    return found


cdef struct Kept:  # the matches of a path
    Buffer* all
    bint lacks_memory


cdef bint _keep(void* context, Item item, Route route) noexcept nogil:
    cdef Found found = found_in(item)
    cdef Buffer* all = (<Kept*> context).all
    if UNCHECKED_BYTES < all.capacity <= all.size + sizeof(found) and not can_allocate(all.size):
        (<Kept*> context).lacks_memory = True
        return False
    append(all, &found, sizeof(found))
    return True


@cython.final
cdef class _Copies:
    """Copies text out of keys. `check` is told the total size beforehand, once that is large."""

    cdef object _check
    cdef size_t _size, _checked_size

    def __cinit__(self, check):
        self._check, self._checked_size = check, UNCHECKED_BYTES

    cdef inline bytes of(self, const char* text, size_t size):
        if self._check is None:
            need_room(3 * size)  # the caller makes more copies
        else:
            self._size += OBJECT_BYTES + size
            if self._size > self._checked_size:
                self._check(self._size)
                self._checked_size = self._size + UNCHECKED_BYTES // 16
        return text[:size]


cdef _Copies _UNBUDGETED = _Copies(None)


cdef bytes _json_text(const Found* found, Py_ssize_t count, bint as_array, _Copies copies):
    cdef Py_ssize_t at
    cdef Writer writer
    open_writer(&writer, TEXT_BYTES_MAX)
    if as_array:
        write_opening(&writer, c"[")
    for at in range(count):
        if as_array:
            write_separator(&writer, at == 0)
        write_item(&writer, found[at].item)
    if as_array:
        write_closing(&writer, c"]", False)
    try:
        if writer.has_failed:
            raise CommandError(_TOO_COSTLY)
        return copies.of(writer.text.start, writer.text.size)
    finally:
        close_pile(&writer.text)


@cython.final
cdef class Source:
    """A field of hashes, or a path in JSON documents. Raises CommandError."""

    def __cinit__(self, bytes identifier not None, bint is_json):
        self._name, self._remembered, self._codes_of = identifier, [None], {}
        if is_json:
            self._path = <Path*> allocate(sizeof(Path))
            if not open_path(self._path, identifier, len(identifier)):
                raise CommandError(b"Invalid JSONPath '%b'" % identifier[:128])

    def __dealloc__(self):
        if self._path != NULL:
            close_path(self._path)
            free(self._path)
        close(&self._found)
        close(&self._codes)

    def memory_bytes(self):
        return self._codes.capacity

    cdef int remember(self, uint32_t doc, const Span* text) except -1:
        """For each new document. NULL: its value is not one string."""
        cdef uint16_t code = 0
        while self._codes.size <= doc * sizeof(code):
            append(&self._codes, &code, sizeof(code))
        if text != NULL and text.size <= REMEMBERED_BYTES_MAX:
            value = text.start[:text.size]
            code = self._codes_of.get(value, 0)
            if not code and len(self._codes_of) < REMEMBERED_MAX:
                code = self._codes_of[value] = len(self._remembered)
                self._remembered.append(value)
        (<uint16_t*> self._codes.start)[doc] = code
        return 0

    cdef inline bytes _recalled(self, View view, uint32_t doc):
        if doc >= self._codes.size // sizeof(uint16_t):
            return None
        if view.version != view.documents.version and not is_current(&view.documents.all[doc]):
            return None
        return <bytes> self._remembered[(<const uint16_t*> self._codes.start)[doc]]

    cdef Py_ssize_t find(self, const char* record, int64_t now_ms, const Found** found) noexcept:
        """Returns how many values there are, which are valid until the next call; -1: the path is too costly."""
        cdef Field field
        cdef Found value
        cdef int64_t steps_left
        cdef Kept kept = Kept(&self._found, False)
        clear(&self._found)
        if self._path != NULL and is_document(record):
            steps_left = BASE_STEPS + steps_for(root_of(record))
            if not match(self._path, root_of(record), NONE, &steps_left, _keep, &kept) or kept.lacks_memory:
                clear(&self._found)
                return -1
        elif self._path == NULL and is_hash(record) and find_field(record, self._name, len(self._name), &field):
            if not 0 < field.expire_at_ms <= now_ms:
                value = Found(IS_STRING, Span(field.text, field.size), Item(NULL, 0, False))
                append(&self._found, &value, sizeof(value))
        found[0] = <const Found*> self._found.start
        return self._found.size // sizeof(Found)

    cdef bytes text(self, const char* record, int64_t now_ms, bint lists_matches):
        return _text(self, record, now_ms, lists_matches, _UNBUDGETED)

    def texts(self, View view not None, list docs not None, bint lists_matches, check):
        """Returns the first value of each document, or None. `check` gets their size so far, once that is large."""
        cdef _Copies copies = _Copies(check)
        cdef (const char*)[LOOKED_UP] records
        cdef list texts = [None if lists_matches else self._recalled(view, doc) for doc in docs]
        cdef Py_ssize_t at, start, place = 0
        cdef list unknown = [docs[at] for at in range(len(docs)) if texts[at] is None]
        for start in range(0, len(unknown), <int> LOOKED_UP):
            for at in range(view.look_up(unknown, start, records)):
                while texts[place] is not None:
                    place += 1
                texts[place] = _text(self, records[at], view.now_ms, lists_matches, copies)
                place += 1
        return texts


cdef bytes _text(Source source, const char* record, int64_t now_ms, bint lists_matches, _Copies copies):
    cdef const Found* found = NULL
    cdef Py_ssize_t count = 0 if record == NULL else source.find(record, now_ms, &found)
    if count < 0:
        raise CommandError(_TOO_COSTLY)
    if not count or (found.kind == IS_NULL and not lists_matches):
        return None
    if lists_matches:
        return _json_text(found, count, True, copies)
    if found.kind == IS_STRING:
        return copies.of(found.text.start, found.text.size)
    if found.kind == IS_BOOLEAN:
        return b"1" if found.item.tag == TRUE_TAG else b"0"
    return _json_text(found, 1, False, copies)


def contents(View view not None, list docs not None, bint lists_matches, check):
    """Returns the names and values of each document. `check` is as for `Source.texts`."""
    cdef _Copies copies = _Copies(check)
    cdef (const char*)[LOOKED_UP] records
    cdef list all = []
    cdef int at
    while len(all) < len(docs):
        for at in range(view.look_up(docs, len(all), records)):
            all.append([] if records[at] == NULL else _content(records[at], view.now_ms, lists_matches, copies))
    return all


cpdef size_t strings_bytes(strings) except? 0:
    """Estimates the memory of the strings in nested lists and tuples."""
    if type(strings) is bytes:
        return OBJECT_BYTES + len(<bytes> strings)
    if type(strings) is not list and type(strings) is not tuple:
        return OBJECT_BYTES // 2
    cdef size_t size = OBJECT_BYTES
    for each in strings:
        size += strings_bytes(each)
    return size


cdef list _content(const char* record, int64_t now_ms, bint lists_matches, _Copies copies):
    cdef list pairs = []
    cdef Cursor cursor
    cdef Field field
    cdef Found root
    if is_document(record):
        root = found_in(root_of(record))
        return [b"$", _json_text(&root, 1, lists_matches, copies)]
    if not is_hash(record):
        return pairs
    open_cursor(&cursor, record, now_ms)
    while next_field(&cursor, &field):
        pairs.append(copies.of(field.name, field.name_size))
        pairs.append(copies.of(field.text, field.size))
    return pairs


def encode_strings(list strings not None):
    """Consecutive bulk strings."""
    cdef Buffer out = Buffer(NULL, 0, 0)
    try:
        reserve(&out, 512)
        for string in strings:
            append_string(&out, string)
        return out.start[:out.size]
    finally:
        close(&out)


cdef int append_string(Buffer* out, bytes string) except -1:
    append_head(out, c"$", len(string))
    append(out, <const char*> string, len(string))
    append(out, b"\r\n", 2)
    return 0


cdef void append_head(Buffer* out, char kind, Py_ssize_t length) noexcept:
    reserve(out, HEAD_BYTES_MAX)[0] = kind
    out.size += 1 + write_integer(out.start + out.size + 1, length)
    append(out, b"\r\n", 2)
