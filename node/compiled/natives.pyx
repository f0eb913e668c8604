# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The table of commands that run in compiled code, and the lookup of a request's command in it."""

from cpython.object cimport PyObject
from libc.stdint cimport uint64_t
from libc.string cimport memcpy, memset

from node.compiled.plane cimport KEYS_MAX, LOOKUP_POSITIONS, Handler, Keys, Named, Native, Plane, is_keyless
from node.engine.command cimport Whole
from node.engine.records cimport NOTED

from node.registry.keyspec import Index, KeyFlag, KeyNum, Keyword, Range, Unknown
from node.registry.spec import Flag

cdef enum:
    NAME_BYTES_MAX = 16
    SUBCOMMAND = 256  # added to the length of `container|subcommand`, so that no client can send that name


cdef object _STORE = Keyword(b"STORE", 2)  # locates SORT's destination key, which no key spec does
cdef dict _of_engine = {}  # handler → result of `native_of`, shared by all planes of this process


cdef Native declare(Plane plane, bytes name, Handler run):
    """Declares a compiled command that is not part of the engine."""
    cdef Native native = Native()
    native.run = run
    plane._declared[name] = native
    return native


def follow(Plane plane not None, commands, reads: bool, writes: bool, by_slot: bool):
    """Rebuilds the table from `commands`, which is keyed by the names that clients use.

    A command runs here if it is compiled and its requests need no gate: `reads` and `writes` say whether the
    node's state allows that. With `by_slot`, all keys of a request must be in one slot.
    """
    cdef Native container
    plane._by_slot = by_slot
    plane._is_free = reads and writes
    plane._multi, plane._exec = commands.get(b"MULTI"), commands.get(b"EXEC")
    memset(plane._lookup, 0, sizeof(plane._lookup))
    plane._natives.clear()
    plane.noted = NOTED if plane._uses.observed else 0
    for name, command in commands.items():
        _follow_one(plane, name, command, 0, reads, writes)
        found = [
            (sub, each)
            for sub, each in (command.subcommands or {}).items()
            if type(each.spec.handler) is Whole or each.name in plane._declared
        ]
        if found and len(name) <= NAME_BYTES_MAX:
            container = Native()
            container.has_subcommands = True
            _put_named(plane, name, 0, container)
        for sub, each in found:
            _follow_one(plane, name + b"|" + sub, each, SUBCOMMAND, reads, writes)
    if plane.within is not None:
        follow(plane.within, commands, reads, writes, by_slot)


cdef int _follow_one(Plane plane, bytes name, command, size_t mark, bint reads, bint writes) except -1:
    cdef Native native, declared = plane._declared.get(command.name)
    if declared is None and type(command.spec.handler) is Whole:
        if command.spec.handler not in _of_engine:
            _of_engine[command.spec.handler] = native_of(command.spec)
        declared = _of_engine[command.spec.handler]
    if declared is None or len(name) > NAME_BYTES_MAX or command.is_wrapped:
        return 0
    # PING is refused like a write, so that clients that only ping learn of a full disk.
    needs_all = declared.writes or command.is_propagated or (is_keyless(declared) and not declared.is_of_session)
    if not (writes if needs_all else reads):
        return 0
    if is_keyless(declared) and command.noting is not None:
        return 0  # key accesses must be recorded, and only the handler knows the keys
    native = Native()
    native.run, native.whole, native.writes = declared.run, declared.whole, declared.writes
    native.fits_units, native.is_of_session = declared.fits_units, declared.is_of_session
    native.keys, native.keys_count, native.has_one_key = declared.keys, declared.keys_count, declared.has_one_key
    native.has_only_keys, native.keywords = declared.has_only_keys, declared.keywords
    native.reads_keys = native.whole != NULL and command.reads_keys
    native.lends = native.whole != NULL and command.name == b"GET"
    native.notes_use, native.always_touches = command.noting is not None, command.name == b"TOUCH"
    native.command, native.arity, native.short_args = command, command.arity, command.short_args
    return _put_named(plane, name, mark, native)


cdef int _put_named(Plane plane, bytes name, size_t mark, Native native) except -1:
    cdef uint64_t[2] text
    cdef size_t position
    plane._natives.append(native)
    _fold(name, len(name), text)
    position = _position(text)
    while plane._lookup[position].native != NULL:
        position = (position + 1) % LOOKUP_POSITIONS
    plane._lookup[position].text = text
    plane._lookup[position].size = len(name) + mark
    plane._lookup[position].native = <PyObject*> native
    return 0


cdef Native _named(Plane plane, const char* name, size_t size, size_t mark):
    cdef uint64_t[2] text
    cdef Named* named
    cdef size_t position
    _fold(name, size, text)
    position = _position(text)
    while True:
        named = &plane._lookup[position]
        if named.native == NULL:
            return None
        if named.text[0] == text[0] and named.text[1] == text[1] and named.size == size + mark:
            return <Native> named.native
        position = (position + 1) % LOOKUP_POSITIONS


cdef Native find(Plane plane):
    """The current request's compiled command, or None if none may run here."""
    cdef char[NAME_BYTES_MAX] name
    cdef Native native
    cdef size_t first = plane.sizes[0]
    if first > NAME_BYTES_MAX:
        return None
    native = _named(plane, plane.argv[0], first, 0)
    if native is None or not native.has_subcommands:
        return native
    if plane.argc == 1 or first + 1 + plane.sizes[1] > NAME_BYTES_MAX:
        return None
    memcpy(name, plane.argv[0], first)
    name[first] = c"|"
    memcpy(name + first + 1, plane.argv[1], plane.sizes[1])
    return _named(plane, name, first + 1 + plane.sizes[1], SUBCOMMAND)


cdef bint is_named(Plane plane, const char* name, size_t size) noexcept:
    """Whether the current request is just `name` (case-insensitive), without arguments."""
    cdef size_t at
    if plane.argc != 1 or plane.sizes[0] != size:
        return False
    for at in range(size):
        if plane.argv[0][at] | 0x20 != name[at]:
            return False
    return True


cdef Native native_of(spec):
    """The `Native` for an engine command, or None if only Python can locate all its keys.

    Any argument after STORE counts as a key. So a request may seem to have an extra key; Python then decides.
    """
    cdef Native native = Native()
    cdef Keys* keys
    cdef int at
    # The handler checks keys that are read through patterns.
    specs = [each for each in spec.keys if type(each.begin) is not Unknown or not each.flags & KeyFlag.RO]
    if len(specs) > KEYS_MAX:
        return None
    native.keywords = []
    for at, described in enumerate(specs):
        keys = &native.keys[at]
        keys.names_slot = bool(described.flags & KeyFlag.NOT_KEY)
        begin = _STORE if type(described.begin) is Unknown else described.begin
        if type(begin) is Keyword and described.find in (Range(-1, 1, 2), Range(), Unknown()):
            native.keywords.append(keyword := begin.keyword.lower())
            keys.keyword, keys.begin, keys.step = keyword, begin.start_from, 1
            keys.is_target = described.find != Range(-1, 1, 2)
            continue
        if type(described.begin) is not Index or type(described.find) not in (Range, KeyNum):
            return None
        keys.begin, keys.step, keys.count_at = described.begin.index, described.find.step, 0
        if type(described.find) is Range:
            keys.last = described.find.last
        else:
            keys.count_at = keys.begin + described.find.count_index
            keys.begin += described.find.first
    native.keys_count = len(specs)
    keys = &native.keys[0]
    native.has_one_key = len(specs) == 1 and keys.begin == 1 and keys.last == 0 and not keys.count_at and not keys.names_slot
    native.has_only_keys = len(specs) == 1 and keys.begin == 1 and keys.last == -1 and keys.step == 1 and not keys.count_at
    native.whole = (<Whole> spec.handler).run
    native.writes = bool(spec.flags & Flag.WRITE)
    return native


cdef inline uint64_t _lowered(uint64_t eight) noexcept:
    """Eight bytes with A to Z in lower case. The two sums carry into a byte's top bit from `A` on, and after `Z`."""
    cdef uint64_t ones = 0x0101010101010101
    cdef uint64_t low = eight & ones * 0x7F
    return eight | ((low + ones * (128 - 65)) & ~(low + ones * (127 - 90)) & ~eight & ones * 0x80) >> 2


cdef inline void _fold(const char* name, size_t size, uint64_t* text) noexcept:
    """Packs up to 16 letters, case-folded, into two integers."""
    text[0] = text[1] = 0
    memcpy(text, name, size)
    text[0], text[1] = _lowered(text[0]), _lowered(text[1])


cdef inline size_t _position(const uint64_t* text) noexcept:
    return <size_t> (((text[0] ^ text[1] * 31) * <uint64_t> 0x9E3779B97F4A7C15) >> 55)
