# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""RESTORE: creates a key from a DUMP payload, made here or by another server.

The handler itself reads only short, ordinary payloads. For any other it changes nothing and sets `waits`.
`node.key_migration.restoring` then reads the payload, in slices if it is long, and reports any error. It
passes the value back with `restore_with`.

Replicas and the append-only file get a portable payload, never one of a newer version: a replica that could
not read it would continue without the key. The expiry times of hash fields follow as separate commands.

Source: https://redis.io/commands/restore/; the order of checks in cluster.c of Redis 7.2.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport INT64_MAX, int64_t, uint64_t
from libc.string cimport memset

from node.engine.command cimport called, engine_handler
from node.engine.core.buffer cimport Buffer, append, reserve
from node.engine.core.lazyfree cimport REPLACED
from node.engine.core.numbers cimport write_integer
from node.engine.core.records cimport (
    INTEGER, KIND, STRING, STRING_BYTES_MAX, TYPE, VALUE, free_record, new_record, share_value, value_bytes, value_of,
)
from node.engine.core.values cimport FOR_ALL, Held, Loaded, Saving, notify_stored, part_due_ms
from node.engine.files.crc64 cimport sum_of
from node.engine.files.reading cimport Input, unsigned_at
from node.engine.files.value cimport (
    CODE_MAX, FOOTER_BYTES, PORTABLE_VERSION, STRING_CODE, Content, append_footer, close_loaded, close_saving, code_of,
    drop_content, is_known, is_valkeys_version, is_version, load_value, save_value,
)
from node.engine.hashes.common cimport rewrite_expiry
from node.engine.hashes.restored cimport note_restored
from node.engine.hashes.value cimport Cursor, Field, next_field, open_cursor
from node.engine.keys.removal cimport rewrite_lazy_removal
from node.engine.keys.value cimport adopt
from node.engine.keyspace.field_expiry cimport put_expiry
from node.engine.request cimport Key, Request
from node.engine.strings.big cimport new_string
from node.engine.strings.compressed cimport compress_loaded, compression_mode

from node.registry.keyspec import key as key_at
from node.registry.spec import ASKING, DENYOOM, OW, UPDATE, WRITE, Route, Trait, compiled

cdef enum:
    BYTES_AT_ONCE = 65536  # the largest collection payload read in one go: takes a few milliseconds

PAYLOAD_BYTES_AT_ONCE = BYTES_AT_ONCE  # for Python code


cdef struct Options:
    bint replaces, is_absolute
    int64_t idle_s, frequency  # -1: not given


cdef struct Ready:  # a value passed to `restore_with`
    char* record  # NULL: there is none
    Buffer portable  # the value as a payload that every server can read
    bint is_other  # `portable` differs from the request's payload


cdef Ready _ready
cdef Options _last_options  # the options of the last request


cdef bint _read_options(Request request, Options* options) noexcept nogil:
    """Parses the options after the payload; False if the request is refused."""
    global _last_options
    cdef int arg = 4
    options.replaces = options.is_absolute = False
    options.idle_s = options.frequency = -1
    while arg < request.argc:
        if request.arg_is(arg, b"replace"):
            options.replaces = True
        elif request.arg_is(arg, b"absttl"):
            options.is_absolute = True
        elif arg + 1 < request.argc and request.arg_is(arg, b"idletime") and options.frequency < 0:
            arg += 1
            if not request.integer(arg, &options.idle_s):
                return False
            if options.idle_s < 0:
                return request.reply_error(b"ERR Invalid IDLETIME value, must be >= 0")
        elif arg + 1 < request.argc and request.arg_is(arg, b"freq") and options.idle_s < 0:
            arg += 1
            if not request.integer(arg, &options.frequency):
                return False
            if not 0 <= options.frequency <= 255:
                return request.reply_error(b"ERR Invalid FREQ value, must be >= 0 and <= 255")
        else:
            return request.reply_syntax_error()
        arg += 1
    _last_options = options[0]
    return True


cdef bint _read_expiry(Request request, const Options* options, int64_t* expire_at_ms) noexcept nogil:
    """Converts the TTL argument to an expiry time, 0 for none; False if the request is refused."""
    if not request.integer(2, expire_at_ms):
        return False
    if expire_at_ms[0] < 0 or (not options.is_absolute and expire_at_ms[0] > INT64_MAX - request.now_ms):
        return request.reply_error(b"ERR Invalid TTL value, must be >= 0")
    if expire_at_ms[0] and not options.is_absolute:
        expire_at_ms[0] += request.now_ms
    return True


cdef bint _load(Request request, Loaded* value, Content* content) noexcept nogil:
    """Reads the payload; False for one that is not ordinary."""
    cdef const unsigned char* start = <const unsigned char*> request.argv[3]
    cdef size_t size = request.sizes[3]
    cdef Input data
    cdef uint64_t version, checksum
    cdef int code
    if size <= FOOTER_BYTES or (size > BYTES_AT_ONCE and start[0] != STRING_CODE):
        return False
    version, checksum = unsigned_at(start + size - FOOTER_BYTES, 2), unsigned_at(start + size - 8, 8)
    code = code_of(start[0], is_valkeys_version(version))
    if not is_version(version) or not is_known(code) or checksum != sum_of(start, size - 8, 0):
        return False
    data.at, data.end, data.missing, data.wrong = start + 1, start + size - FOOTER_BYTES, 0, NULL
    if not load_value(&data, code, &request.db.small, value, content):
        return False
    if data.at == data.end:
        return True
    drop_content(content)
    return False


cdef void _put(Request request, Key* key, const Content* content, int64_t due_ms) noexcept nogil:
    request.put(key, content.kind, content.start, content.size)
    notify_stored(key.record)
    if due_ms:
        put_expiry(request.db.field_expiries, key.name, key.size, key.hashed, due_ms)


cdef bint _make_portable(Request request, const Key* key, bint has_expiries, Saving* to) noexcept nogil:
    """Writes a payload that every server can read to `to`; False if the request's payload already is one."""
    cdef const char* payload = request.argv[3]
    cdef size_t size = request.sizes[3] - FOOTER_BYTES
    if not has_expiries and unsigned_at(<const unsigned char*> payload + size, 2) <= PORTABLE_VERSION:
        return False
    to.reader = FOR_ALL
    if has_expiries or <unsigned char> payload[0] > CODE_MAX:
        reserve(&to.out, 1)
        to.out.size = 1
        code = save_value(key.record, to)
        to.out.start[0] = <char> code
    else:
        append(&to.out, payload, size)
    append_footer(&to.out, FOR_ALL)
    return True


cdef void _rewrite(
    Request request, const Key* key, const Options* options, int64_t expire_at_ms, const Buffer* payload
) noexcept nogil:
    """Propagates the request with an absolute time and this payload."""
    cdef char[20] digits
    cdef bint adds = expire_at_ms and not options.is_absolute
    cdef int arg
    request.rewrite(request.argc + adds)
    request.rewrite_arg(request.argv[0], request.sizes[0])
    request.rewrite_arg(key.name, key.size)
    request.rewrite_arg(digits, write_integer(digits, expire_at_ms))
    request.rewrite_arg(payload.start, payload.size)
    for arg in range(4, request.argc):
        request.rewrite_arg(request.argv[arg], request.sizes[arg])
    if adds:
        request.rewrite_arg(b"ABSTTL", 6)


cdef void _rewrite_fields(Request request, const Key* key) noexcept nogil:
    """Propagates the expiry times of the hash's fields."""
    cdef Cursor cursor
    cdef Field field
    open_cursor(&cursor, key.record, 0)
    while next_field(&cursor, &field):
        if field.expire_at_ms:
            rewrite_expiry(request, key, field.expire_at_ms, 1)
            request.rewrite_arg(field.name, field.name_size)


cdef void _propagate(Request request, const Key* key, const Options* options, int64_t expire_at_ms, bint has_expiries) noexcept nogil:
    """Rewrites the request for propagation, unless it can be propagated as it is."""
    cdef Saving saving
    cdef Buffer payload
    cdef bint is_other
    memset(&saving, 0, sizeof(Saving))
    if _ready.record != NULL:
        payload, is_other = _ready.portable, _ready.is_other
    else:
        is_other = _make_portable(request, key, has_expiries, &saving)
        payload = saving.out
        if not is_other:
            payload.start, payload.size = <char*> request.argv[3], request.sizes[3]
    if is_other or (expire_at_ms and not options.is_absolute):
        _rewrite(request, key, options, expire_at_ms, &payload)
        if has_expiries:
            _rewrite_fields(request, key)
    close_saving(&saving)


cdef int restore(Request request) noexcept nogil:
    cdef Options options
    cdef Loaded value
    cdef Content content
    cdef Key key
    cdef const char* type_before
    cdef int64_t expire_at_ms, due_ms = 0
    cdef bint is_there, is_ready = _ready.record != NULL
    if not _read_options(request, &options):
        return 0
    is_there = request.find(&key, 1)
    if is_there and not options.replaces:
        return request.reply_error(b"BUSYKEY Target key name already exists.")
    if not _read_expiry(request, &options, &expire_at_ms):
        return 0
    memset(&value, 0, sizeof(Loaded))
    cdef bint needs_usage = request.lru_flag and request is not called  # the caller in Python records it
    if not is_ready and (needs_usage or not _load(request, &value, &content)):
        close_loaded(&value)
        request.waits = True
        return 0
    if expire_at_ms and request.is_over(expire_at_ms):
        if not is_ready:
            drop_content(&content)
        if is_there:
            request.remove(&key)
            rewrite_lazy_removal(request, &key, REPLACED)
    else:
        type_before = request.type_before(&key)
        if is_there:
            request.drop(&key)
        if is_ready:
            adopt(request, &key, _ready.record, False)
            due_ms = part_due_ms(key.record)
        else:
            due_ms = value.due_ms
            _put(request, &key, &content, due_ms)
        if expire_at_ms:
            request.set_expiry(&key, expire_at_ms)
        request.changed(&key, c"g", b"restore")
        request.record_replaced(&key, type_before)
        if request.is_followed:
            _propagate(request, &key, &options, expire_at_ms, due_ms != 0)
        note_restored(request.db, &key)
        if compression_mode:
            compress_loaded(request.db.index, key.entry)
    close_loaded(&value)
    return request.reply(b"+OK\r\n", 5)


# Values read by Python code


cdef char* _record_of(value) except NULL:
    """A record without a key, for a value that comes from Python."""
    cdef const char* held
    cdef int64_t number
    if isinstance(value, Held):
        held = (<Held> value).record
        share_value(held)
        return new_record(NULL, 0, held[0] & (KIND | TYPE), value_of(held), value_bytes(held), 0, NULL)
    if isinstance(value, int):
        number = value
        return new_record(NULL, 0, INTEGER, <const char*> &number, sizeof(number), 0, NULL)
    if len(value) <= STRING_BYTES_MAX:
        return new_record(NULL, 0, STRING, PyBytes_AS_STRING(value), len(value), 0, NULL)
    string = new_string(PyBytes_AS_STRING(value), len(value))
    return new_record(NULL, 0, VALUE, <const char*> &string, sizeof(string), 0, NULL)


def restore_with(run, client, list argv not None, value not None, bytes portable not None):
    """Reruns a waiting RESTORE with its loaded value. `portable` is a payload that every server can read."""
    _ready.record = _record_of(value)
    _ready.portable.start, _ready.portable.size = PyBytes_AS_STRING(portable), PyBytes_GET_SIZE(portable)
    _ready.is_other = portable is not argv[3]
    try:
        return run(client, argv)
    finally:
        free_record(_ready.record)
        _ready.record = NULL


def last_lru_options():
    """The IDLETIME (seconds) and FREQ options of the last request; None for one that was not given."""
    return None if _last_options.idle_s < 0 else _last_options.idle_s, None if _last_options.frequency < 0 else _last_options.frequency


for _name, _group, _since, _flags, _route in (
    (b"RESTORE", "generic", "2.6.0", WRITE | DENYOOM, None),
    (b"RESTORE-ASKING", "server", "3.0.0", WRITE | DENYOOM | ASKING, Route.ONE_NODE),
):
    compiled(
        engine_handler(restore), _name, "Creates a key from a DUMP payload.",
        arity=-4, group=_group, since=_since, flags=_flags, keys=[key_at(1, OW | UPDATE)], categories=["keyspace", "dangerous"],
        complexity="O(N), N: bytes of the payload; O(N log N) for sorted sets", waits=True, route=_route,
        traits=Trait.RUNS_ALONE | Trait.NO_TOUCH,  # it may leave its work to Python, and sets its key's usage itself
    )
