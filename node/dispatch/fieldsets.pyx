# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""HIMPORT's fieldsets: named lists of hash fields that a connection prepares, and then sends only the values for.

A fieldset stays at the client's node. A request from a proxy port may run on any link, and be repeated on
another, so it carries its fields with it: they replace the fieldset's name, in the form in which they are kept.
That is a prefix that no name may have, and then each field after its length.

Like a queued transaction, fieldsets are the client's memory: they evict no keys, and the query buffer limit bounds them.

Source: https://redis.io/commands/himport/ and the pages of its subcommands; the tests of redis-py 8.2.
"""

from sys import getsizeof

cimport cython
from libc.string cimport memcmp

from node.base.free_memory cimport can_allocate
from node.base.parallel cimport assert_node_locked
from node.client.client cimport Client
from node.engine.core.memory cimport allocate, count_exempt, free
from node.engine.hashes.replacing cimport replace_hash
from node.engine.hashes.value cimport is_hash
from node.engine.request cimport FAILED, Key, of_type
from node.engine.strings.value cimport longest_string

from node.client.fieldset_sizes import fieldset_bytes
from node.observe.python_heap import SMALL_BYTES_MAX, exempted

cdef enum:
    # Arguments of HIMPORT SET
    KEY_AT = 2
    NAME_AT = 3
    VALUES_AT = 4

    PREFIX_BYTES = 8
    OBJECT_BYTES = 128  # about what an argument takes in Python, with its place in a list and a set
    COPIES = 3  # of the fields, while they are encoded
    MANY = 256  # fieldsets
    TABLE_GROWTH = 2  # of a dict that is full

cdef const char* _PREFIX = b"\0fields:"


@cython.final
cdef class _ClientFieldsets:
    cdef dict by_name
    cdef size_t entry_bytes
    cdef Py_ssize_t table_bytes  # of the dict
    cdef Py_ssize_t exempt_bytes  # the table and the short strings; long ones are exempt by their address

    def __cinit__(self):
        self.by_name = {}

    def __dealloc__(self):
        count_exempt(-self.exempt_bytes)

    cdef void exempt(self, Py_ssize_t change_bytes) noexcept:
        self.exempt_bytes += change_bytes
        count_exempt(change_bytes)

    cdef bint discard(self, bytes name) except -1:
        cdef bytes fields = self.by_name.pop(name, None)
        if fields is not None:
            self.entry_bytes -= _entry_bytes(name, fields)
            self.exempt(-_short_bytes(name) - _short_bytes(fields))
        return fields is not None

    cdef int put(self, bytes name, bytes fields) except -1:
        self.discard(name)
        self.by_name[exempted(name)] = exempted(fields)
        self.entry_bytes += _entry_bytes(name, fields)
        cdef Py_ssize_t table_bytes = getsizeof(self.by_name)
        self.exempt(_short_bytes(name) + _short_bytes(fields) + table_bytes - self.table_bytes)
        self.table_bytes = table_bytes
        return 0

    cdef size_t size_bytes(self) noexcept:
        return self.entry_bytes + self.table_bytes


cdef Py_ssize_t _short_bytes(bytes text) except -1:
    """The memory of a string that `exempted` ignores; else 0."""
    return 0 if len(text) > SMALL_BYTES_MAX else (getsizeof(text) + 15) & ~15


cdef inline size_t _entry_bytes(bytes name, bytes fields) noexcept:
    return len(name) + len(fields) + OBJECT_BYTES


@cython.final
cdef class Fieldsets:
    cdef dict _by_client
    cdef object _measure_memory

    def __init__(self, clients, measure_memory):
        self._by_client, self._measure_memory = {}, measure_memory
        clients.on_removed.append(self.discard_all)

    def discard(self, Client client not None, bytes name not None):
        """Returns whether the client had that fieldset."""
        cdef _ClientFieldsets own = self._by_client.get(client)
        if own is None or not own.discard(name):
            return False
        fieldset_bytes[client] = own.size_bytes()
        if not own.by_name:
            self.discard_all(client)
        return True

    def discard_all(self, Client client not None):
        """Returns how many fieldsets the client had."""
        cdef _ClientFieldsets own = self._by_client.pop(client, None)
        if own is None:
            return 0
        del fieldset_bytes[client]
        cdef Py_ssize_t count = len(own.by_name)
        own = None
        if count > MANY:  # the last measurement of Python's small objects includes them, and would evict keys
            self._measure_memory()
        return count

    cdef int keep(self, Call call, bytes name, bytes fields) except -1:
        """Stores a fieldset, and replies."""
        cdef Client client = call.client
        cdef _ClientFieldsets own = self._by_client.get(client) or _ClientFieldsets()
        # Small ones add up, so each is checked.
        if not can_allocate(_entry_bytes(name, fields) + TABLE_GROWTH * own.table_bytes):
            return call.reply_error(b"OOM not enough memory for this command")
        own.put(name, fields)
        self._by_client[client], fieldset_bytes[client], client.has_state = own, own.size_bytes(), True
        if client.is_connected and own.size_bytes() > client.main_loop.query_limit_bytes:
            client.main_loop.server.query_limit_exceeded(client)
            self.discard_all(client)
            client.close_after_reply()
            return call.reply_error(b"ERR the fieldsets of this connection exceed client-query-buffer-limit")
        return call.reply(b"+OK\r\n", 5)


cdef inline bint _has_fields(Call call, int arg) noexcept nogil:
    return call.sizes[arg] >= PREFIX_BYTES and memcmp(call.argv[arg], _PREFIX, PREFIX_BYTES) == 0


cdef bytes _named_fields(Call call):
    """The fieldset that HIMPORT SET names, or None."""
    cdef _ClientFieldsets own = (<Fieldsets> call.command.service)._by_client.get(call.client)
    return None if own is None else own.by_name.get(call.argv[NAME_AT][:call.sizes[NAME_AT]])


cdef inline bint _has_room_to_copy(Call call, size_t more_bytes) noexcept:
    return call.has_memory(COPIES * (call.size_on_wire() + more_bytes) + <size_t> call.argc * OBJECT_BYTES)


cdef int prepare(Call call) except -1 with gil:
    if _has_fields(call, 2):
        return call.reply_error(b"ERR this fieldset name is reserved")
    if not _has_room_to_copy(call, 0):
        return 0
    _, _, name, *fields = call.arguments()
    if len(set(fields)) < len(fields):
        return call.reply_error(b"ERR duplicate field name in fieldset")
    encoded = b"".join([_PREFIX[:PREFIX_BYTES], *[b"%d:%b" % (len(field), field) for field in fields]])
    if len(encoded) > longest_string(call):
        return call.reply_error(b"ERR fieldset exceeds maximum allowed size (proto-max-bulk-len)")
    return (<Fieldsets> call.command.service).keep(call, name, encoded)


cdef bint attach_fields(Call call) except -1 with gil:
    """Replaces the name in HIMPORT SET with its fields, if it has not been yet. False if the request is refused."""
    cdef bytes fields = _named_fields(call)
    cdef size_t received_bytes = call.request_bytes
    if fields is None:
        return True
    if not _has_room_to_copy(call, len(fields)):
        return False
    cdef list arguments = call.arguments().copy()
    arguments[NAME_AT] = fields
    call.use_args(arguments)
    call.request_bytes = received_bytes  # the dispatcher steps back by this much to repeat it
    return True


cdef int import_hash(Call call) except -1 nogil:
    cdef Key key
    cdef const char* fields = call.argv[NAME_AT]
    cdef size_t size = call.sizes[NAME_AT]
    cdef int count = call.argc - VALUES_AT
    assert_node_locked()
    call.find(&key, KEY_AT)
    if of_type(call, &key, is_hash) == FAILED:
        return 0
    if not (_has_fields(call, NAME_AT) and (call.client.origin_id or call.client.proxy is not None)):
        with gil:
            prepared = _named_fields(call)
            if prepared is None:
                return call.reply_error(b"ERR no such fieldset")
            fields, size = prepared, len(prepared)  # only a later request of this client frees them
    cdef const char** strings = <const char**> allocate(2 * count * sizeof(char*))
    cdef size_t* sizes = <size_t*> allocate(2 * count * sizeof(size_t))
    if _pair_up(call, fields + PREFIX_BYTES, fields + size, strings, sizes):
        replace_hash(call, &key, strings, sizes, count)
    else:
        call.reply_error(b"ERR value count does not match fieldset field count")
    free(strings)
    free(sizes)
    return 0


cdef bint _pair_up(Call call, const char* at, const char* end, const char** strings, size_t* sizes) noexcept nogil:
    """Lists each field with its value; False if their numbers differ. A client may have forged the fields."""
    cdef int arg, nth
    cdef Py_ssize_t size
    for arg in range(VALUES_AT, call.argc):
        nth, size = 2 * (arg - VALUES_AT), 0
        while size < end - at and c"0" <= at[0] <= c"9":
            size, at = 10 * size + at[0] - c"0", at + 1
        if size >= end - at or at[0] != c":":
            return False
        strings[nth], sizes[nth], strings[nth + 1], sizes[nth + 1] = at + 1, size, call.argv[arg], call.sizes[arg]
        at += 1 + size
    return at == end
