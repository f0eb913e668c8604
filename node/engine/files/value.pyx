# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Serialises and loads values in RDB format. Strings are handled here, other types by `save` and `Load`.

Big values may be written and read in steps of a few hundred elements, so that other work can run in between.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport int64_t, uint64_t

from node.engine.files.crc64 cimport sum_of
from node.engine.files.listpacks cimport Text, put_bytes
from node.engine.core.buffer cimport Buffer, append, clear, close, reserve
from node.engine.files.reading cimport EMPTY, read_string
from node.engine.files.steps cimport LONG_BYTES, begin_deferred, close_deferred, save_string, write_deferred
from node.engine.files.writing cimport write_integer_string, write_string
from node.engine.core.limits cimport limits_of
from node.engine.core.memory cimport free
from node.engine.core.numbers cimport parse_integer
from node.engine.core.records cimport (
    INTEGER, KIND, STRING, STRING_BYTES_MAX, VALUE, big_value, integer_of, is_big, new_record, value_bytes, value_of,
)
from node.engine.strings.big cimport big_string, is_big_string, new_string, string_of
from node.engine.core.values cimport FOR_VALKEY, VALKEYS, VALKEYS_FIRST, Held, Value, loader_of, release, taken, type_of

cdef enum:
    LARGE_ELEMENTS = 1024
    UNKNOWN = 255
    REDIS_VERSION_MAX = 15
    VALKEYS_VERSION_MIN = 80
    VALKEYS_VERSION_MAX = 82


cdef bint is_large(const char* record) noexcept nogil:
    """Whether saving the value at once would delay other clients. No sample is taken: one element may be most of it."""
    if not is_big(record):
        return False
    if is_big_string(record):
        return big_string(record).size > LONG_BYTES
    cdef const Value* value = big_value(record)
    if value.type.length(record) > LARGE_ELEMENTS or value.type.bytes(value, 0) > LONG_BYTES:
        return True
    return value.type.inflated_bytes != NULL and value.type.inflated_bytes(record) > LONG_BYTES


cdef int save_value(const char* record, Saving* to) noexcept nogil:
    """Appends the value of a record, and returns the code of its type.

    With `in_steps`, a big value takes more calls while `goes_on`. Such a step may append nothing: see `work`.
    """
    cdef int kind = record[0] & KIND
    if kind == STRING:
        to.work = value_bytes(record)
        write_string(&to.out, value_of(record), to.work, to.compresses)
        return STRING_CODE
    to.work = 0
    if kind == INTEGER:
        write_integer_string(&to.out, integer_of(record))
        return STRING_CODE
    return _save_step(record, to) if to.deferred == NULL else write_deferred(to)


cdef int _save_step(const char* record, Saving* to) noexcept nogil:
    cdef int code = STRING_CODE
    cdef bint in_steps = to.in_steps
    if not to.goes_on:
        to.phase = to.bucket = to.position = 0
    to.in_steps = in_steps and is_big(record)  # a small value may move with its record
    if is_big_string(record):
        save_string(to, big_string(record).start, big_string(record).size)
    else:
        code = type_of(record).save(record, to) & ~VALKEYS
    to.in_steps = in_steps
    if to.walk != NULL and not to.goes_on:
        free(to.walk)
        to.walk = NULL
    if to.deferred != NULL:
        begin_deferred(to, code)
    return code


cdef bint is_valkeys_version(uint64_t version) noexcept nogil:
    """Valkey's RDB versions start at 80 since its release 9.0."""
    return version >= VALKEYS_VERSION_MIN


cdef bint is_version(uint64_t version) noexcept nogil:
    """Whether files and payloads of a version can be read."""
    return 0 < version <= REDIS_VERSION_MAX or VALKEYS_VERSION_MIN <= version <= VALKEYS_VERSION_MAX


cdef int payload_version(int code, int reader) noexcept nogil:
    """The oldest RDB version that has this type code. It goes into the footer of a DUMP payload."""
    if code <= CODE_MAX:
        return PORTABLE_VERSION
    if code > 28:
        return 15
    if code in (26, 27, 28):
        return 13 if code == 26 else 14
    return 80 if reader == FOR_VALKEY else 12


cdef void append_footer(Buffer* payload, int reader) noexcept nogil:
    """Appends the RDB version and a checksum to a payload that starts with its type code."""
    cdef uint64_t checksum
    put_bytes(reserve(payload, FOOTER_BYTES), payload_version(<unsigned char> payload.start[0], reader), 2)
    payload.size += 2
    checksum = sum_of(<const unsigned char*> payload.start, payload.size, 0)
    put_bytes(payload.start + payload.size, checksum, 8)
    payload.size += 8


cdef void close_saving(Saving* to) noexcept nogil:
    """Frees the buffers, and abandons a partly written value. `to` can be used again."""
    close(&to.out)
    close(&to.pack)
    close_deferred(to)
    free(to.walk)
    free(to.commands)
    to.walk, to.commands, to.goes_on = NULL, NULL, False


cdef int code_of(int code, bint is_valkeys) noexcept nogil:
    """Converts a file's type code to the internal one."""
    if code >= VALKEYS:
        return UNKNOWN
    return VALKEYS | code if is_valkeys and code >= VALKEYS_FIRST else code


cdef bint is_known(int code) noexcept nogil:
    return code == STRING_CODE or loader_of(code) != NULL


cdef bint load_value(Input* data, int code, const Limits* limits, Loaded* value, Content* content) noexcept nogil:
    """Reads a value whose code `is_known`, or with `in_steps` a part of it. While `left` is not 0, `content`
    is not ready and the next call continues. `content` is valid until the next call. Fails as `Load` does.

    A value that earlier steps have begun is kept if bytes are missing: see `ValueReader.continue_in`.
    """
    if code == STRING_CODE:
        return _load_string(data, value, content)
    value.bytes.size = 0
    cdef bint is_first = value.draft == NULL
    if is_first:
        value.due_ms = 0
    if not loader_of(code)(data, code, limits, value):
        if is_first or not data.missing:
            _give_up(value)
        return False
    content.kind, content.start, content.size = value.kind, value.bytes.start, value.bytes.size
    return True


cdef bint _load_string(Input* data, Loaded* value, Content* content) noexcept nogil:
    cdef Text text
    cdef int64_t number
    value.bytes.size, value.due_ms = 0, 0
    if not read_string(data, &value.text, &text):
        return False
    if parse_integer(text.start, text.size, &number):
        content.kind = INTEGER
        append(&value.bytes, &number, sizeof(number))
    elif text.size > STRING_BYTES_MAX:
        content.kind = VALUE
        if text.start == value.text.start:  # it was decompressed
            value.text.size = text.size
            string = string_of(&value.text)
        else:
            string = new_string(text.start, text.size)
        append(&value.bytes, &string, sizeof(string))
    else:
        content.kind, content.start, content.size = STRING, text.start, text.size
        return True
    content.start, content.size = value.bytes.start, value.bytes.size
    return True


cdef void drop_content(const Content* content) noexcept nogil:
    """Discards loaded content that will not be stored, releasing a big value."""
    if content.kind & KIND == VALUE:
        release((<Value**> content.start)[0])


cdef void _give_up(Loaded* value) noexcept nogil:
    """Frees a partly built value."""
    if value.draft != NULL:
        release(value.draft)
        value.draft = NULL
    value.left = 0


cdef void close_loaded(Loaded* value) noexcept nogil:
    _give_up(value)
    close(&value.bytes)
    close(&value.pack)
    close(&value.name)
    close(&value.text)
    close(&value.more)
    close(&value.seen)


# For Python code


def knows_version(uint64_t version):
    """See `is_version`."""
    return is_version(version)


def version_of(int code, int reader):
    """The oldest RDB version that has this type code: see `payload_version`."""
    return payload_version(code, reader)


def is_registered(int code, bint is_valkeys=False):
    """Whether a type of the engine reads values with this code."""
    return loader_of(code_of(code, is_valkeys)) != NULL


cdef class ValueWriter:
    """Writes a value that is not a string: each `step()` returns the next bytes, and `goes_on` says whether there are more.

    `reader` is the target server for hashes with field expiries: `node.formats.rdb.primitives.RdbDialect`. The
    value must not change between steps; `step()` raises RuntimeError if it has grown or shrunk.
    """

    cdef Held _value
    cdef size_t _length
    cdef Saving _saving
    cdef readonly int code  # the RDB type code, set by the first step

    def __init__(self, Held value not None, bint compresses, int reader, bint in_steps):
        self._value, self._length = value, len(value)
        self._saving.compresses, self._saving.reader, self._saving.in_steps = compresses, reader, in_steps

    def __dealloc__(self):
        close_saving(&self._saving)

    @property
    def goes_on(self):
        return self._saving.goes_on

    def step(self):
        if <size_t> len(self._value) != self._length:
            raise RuntimeError("a value changed size while it was written")
        self.code = save_value(self._value.record, &self._saving)
        piece = PyBytes_FromStringAndSize(self._saving.out.start, self._saving.out.size)
        clear(&self._saving.out)
        return piece


cdef class ValueReader:
    """Reads a value that is not a string and has a registered code. Call `step()` until it returns False.

    Then `value` is the result and `pos` is where it ends. If `value` is None, `missing` says how many more
    bytes are needed, `wrong` why the data is invalid, or `is_empty` that it has no elements. If none of these
    is set, the value has a type that the engine does not know.
    """

    cdef bytes _data
    cdef Input _input
    cdef Limits _limits
    cdef Loaded _loaded
    cdef int _code
    cdef readonly object value

    def __init__(self, int code, bint is_valkeys, bytes data not None, Py_ssize_t pos, limits, bint in_steps, bint grows):
        self._code, self._limits = code_of(code, is_valkeys), limits_of(limits)
        self._loaded.in_steps, self._loaded.grows = in_steps, grows
        self.continue_in(data, pos)

    def continue_in(self, bytes data not None, Py_ssize_t pos):
        """Replaces the input. A list, set, sorted set, hash or stream that `has_begun` can go on after `missing`."""
        cdef const unsigned char* start = <const unsigned char*> PyBytes_AS_STRING(data)
        self._data, self._input = data, Input(start + pos, start + PyBytes_GET_SIZE(data), 0, NULL)

    @property
    def has_begun(self):
        return self._loaded.draft != NULL

    def __dealloc__(self):
        close_loaded(&self._loaded)

    def step(self):
        cdef Content content
        if not load_value(&self._input, self._code, &self._limits, &self._loaded, &content):
            return False
        if self._loaded.left:
            return True
        self.value = taken(new_record(NULL, 0, content.kind, content.start, content.size, 0, NULL))
        return False

    @property
    def pos(self):
        return self._input.at - <const unsigned char*> PyBytes_AS_STRING(self._data)

    @property
    def missing(self):
        return self._input.missing

    @property
    def wrong(self):
        return None if self._input.wrong == NULL else self._input.wrong.decode()

    @property
    def is_empty(self):
        return self._input.wrong == EMPTY
