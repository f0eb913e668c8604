# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A runnable command, where its keys are in a request, and the lookup of commands by name.

A command has one of three kinds of handler. An *engine handler* touches data and holds no GIL
(`node.engine.command`). A *server handler* is compiled too, and uses the rest of the node (PUBLISH, EXEC, EVAL).
All others are Python functions.
"""

from libc.stdint cimport int64_t
from libc.string cimport memcpy, memset, strncasecmp

from node.engine.command cimport EngineHandler
from node.engine.core.memory cimport allocate, free
from node.engine.core.numbers cimport parse_integer

from node.registry.keyspec import Index, KeyNum, Unknown
from node.registry.spec import Flag, Trait

cdef dict _IDENTITIES = {
    b"PING": PING, b"MULTI": MULTI, b"EXEC": EXEC, b"SELECT": SELECT, b"CLIENT": CLIENT, b"MOVE": MOVE_OR_COPY,
    b"COPY": MOVE_OR_COPY, b"_MULTI": MULTI, b"_RESERVE": RESERVE, b"SCAN": SCAN, b"CLUSTERSCAN": SCAN, b"DBSIZE": DBSIZE,
    b"MIGRATE": MIGRATE, b"RESTORE-ASKING": RESTORE_ASKING,
    b"CLUSTER|COUNTKEYSINSLOT": KEYS_IN_SLOT, b"CLUSTER|GETKEYSINSLOT": KEYS_IN_SLOT,
}
cdef Request _examined = Request()


cdef class ServerHandler:
    """Made by `node.dispatch.call.server_handler`."""


cdef class Command:
    """A runnable command.

    `run(client, argv)` returns the encoded reply or a Block; a server handler has none, but may have a `service`. `counts` holds
    the call statistics. See `node.registry.spec` for the other attributes.
    """

    def __init__(self, spec, run):
        self.spec, self.name, self.arity, self.flags, self.run = spec, spec.name, spec.arity, spec.flags, run
        (
            self.title, self.has_keys, self.has_one_key, self.first_key, self.runs_script, self.reads_keys, self.touches_keys,
            self.short_args,
        ) = spec.derived
        traits = spec.traits
        self.is_queued, self.serves_subscribers = not traits & Trait.NOT_QUEUED, traits & Trait.FOR_SUBSCRIBERS
        self.is_quiet, self.always_touches = traits & Trait.QUIET, traits & Trait.ALWAYS_TOUCHES
        self.names_keys = spec.names_keys
        self.route = spec.route or HERE
        self.uses_database = self.runs_script or traits & Trait.WHOLE_DATABASE
        if spec.lacks_route:  # a module's command, which `node.modules.access` keeps from seeing only one shard
            self.route = ONE_NODE if spec.flags & Flag.ADMIN else ANYWHERE
            self.uses_database = self.route == ANYWHERE
        known_as = self.name if self.name in _IDENTITIES else self.name.partition(b"|")[0]
        self.identity = _IDENTITIES.get(known_as, SCRIPTING if spec.group == "scripting" else OTHER)
        self.subcommands = {} if spec.handler is None else None
        self.counts, self.waits_for = CallCounts(), spec.takes
        if type(spec.handler) is EngineHandler:
            self.engine_handler = (<EngineHandler> spec.handler).run
        elif type(spec.handler) is ServerHandler:
            self.server_handler = (<ServerHandler> spec.handler).run
        if spec.find_keys is not None:
            self.range_count = -1
        elif spec.keys:
            _compile_keys(self)
        self.has_fixed_keys = all([self.ranges[at].keyword == NULL and self.ranges[at].count_at < 0 for at in range(self.range_count)])
        self.runs_in_parallel = not traits & Trait.RUNS_ALONE and (
            traits & Trait.RUNS_IN_WORKER or self.server_handler != NULL
            or (self.engine_handler != NULL and 0 < self.range_count == len(spec.keys))
        )

    def __dealloc__(self):
        free(self.ranges)

    @property
    def is_write(self):
        return self.flags & WRITE != 0

    @property
    def is_propagated(self):
        return self.flags & (WRITE | MAY_REPLICATE) != 0

    def arity_fits(self, int count):
        return self.takes(count)

    def keys_of(self, list argv not None):
        """The positions and flags of a request's keys. Raises ValueError if they cannot be determined."""
        cdef list found = []
        cdef int number, first, last
        if self.range_count < 0:
            return self.spec.find_keys(argv)
        _examined.set_args(argv)
        try:
            for number in range(self.range_count):
                if not find_key_range(&self.ranges[number], _examined, &first, &last):
                    raise ValueError("the request does not have the keys that it announces")
                flags = self._specs[number].flags
                while first <= last:
                    found.append((first, flags))
                    first += self.ranges[number].step
        finally:
            _examined.end_args()
            _examined.drop_lists()
        return found

    def with_flags(self, int flags):
        """A copy with other flags, as they apply to one request."""
        copy = Command(self.spec, self.run)
        copy.flags = flags
        return copy


cdef int _compile_keys(Command command) except -1:
    cdef KeyRange* keys
    command._specs = [each for each in command.spec.keys if Unknown not in (type(each.begin), type(each.find))]
    command._keywords = []
    command.ranges = <KeyRange*> allocate((len(command._specs) + 1) * sizeof(KeyRange))
    for _, begin, find, _ in command._specs:
        keys = &command.ranges[command.range_count]
        memset(keys, 0, sizeof(KeyRange))
        if type(begin) is Index:
            keys.begin = begin.index
        else:
            command._keywords.append(keyword := begin.keyword.lower())
            keys.begin, keys.keyword = begin.start_from, keyword
        if type(find) is KeyNum:
            keys.count_at, keys.first, keys.step = find
            keys.count_min = not command.flags & Flag.NO_MANDATORY_KEYS
        else:
            keys.count_at, keys.last, keys.step, keys.limit = -1, find.last, find.step, find.limit
        command.range_count += 1
    return 0


cdef bint find_key_range(const KeyRange* keys, Request request, int* first, int* last) noexcept nogil:
    """Finds the first and the last argument that are keys; False if the request is malformed."""
    cdef int argc = request.argc, begin = keys.begin if keys.keyword == NULL else _after_keyword(keys, request)
    cdef int64_t count, end
    first[0], last[0] = 1, 0
    if begin >= argc:
        return True
    if keys.count_at >= 0:
        if begin + keys.count_at >= argc:
            return False
        if not parse_integer(request.argv[begin + keys.count_at], request.sizes[begin + keys.count_at], &count):
            return False
        if not keys.count_min <= count <= argc:
            return False
        begin += keys.first
        end = begin + (count - 1) * keys.step
    elif keys.last >= 0:
        end = begin + keys.last
    elif keys.limit <= 1:
        end = argc + keys.last
    else:
        end = begin + (argc - begin) // keys.limit + keys.last
    if end >= argc:
        return False
    first[0], last[0] = begin, <int> end
    return True


cdef int _after_keyword(const KeyRange* keys, Request request) noexcept nogil:
    """The argument that follows the keyword; `argc` if there is none."""
    cdef int step = 1 if keys.begin >= 0 else -1
    cdef int arg = keys.begin if keys.begin >= 0 else request.argc + keys.begin
    while 0 < arg < request.argc:
        if request.arg_is(arg, keys.keyword):
            return arg + 1
        arg += step
    return request.argc


cdef class CommandIndex:
    """Commands by name, ignoring case."""

    def __init__(self, dict commands not None):
        cdef IndexEntry entry
        cdef size_t at
        cdef bytes name
        self._commands = dict(commands)
        self._mask = (4 << len(commands).bit_length()) - 1
        self._entries = <IndexEntry*> allocate((self._mask + 1) * sizeof(IndexEntry))
        memset(self._entries, 0, (self._mask + 1) * sizeof(IndexEntry))
        for name, command in self._commands.items():
            entry.size, entry.text, entry.command = len(name), name, <PyObject*> command
            at = _fold(entry.text, entry.size, entry.name) & self._mask
            while self._entries[at].command != NULL:
                at = (at + 1) & self._mask
            self._entries[at] = entry

    def __dealloc__(self):
        free(self._entries)

    cdef PyObject* find(self, const char* name, size_t size) noexcept nogil:
        """NULL if there is no such command."""
        cdef uint64_t[2] folded
        cdef size_t at = _fold(name, size, folded) & self._mask
        cdef const IndexEntry* entry = &self._entries[at]
        while entry.command != NULL:
            if entry.name[0] == folded[0] and entry.name[1] == folded[1] and entry.size == size:
                if size <= 16 or strncasecmp(entry.text, name, size) == 0:
                    return entry.command
            at = (at + 1) & self._mask
            entry = &self._entries[at]
        return NULL


cdef inline size_t _fold(const char* name, size_t size, uint64_t* folded) noexcept nogil:
    """Packs the first 16 bytes of a name in lower case into two integers; returns their hash."""
    cdef size_t at
    cdef uint64_t low = 0, high = 0
    if size < 8:
        for at in range(size):
            low = low << 8 | <unsigned char> name[at]
    else:
        memcpy(&low, name, 8)
        memcpy(&high, name + min(size, <size_t> 16) - 8, 8)
    folded[0], folded[1] = _lowered(low), _lowered(high)
    return <size_t> (((folded[0] ^ folded[1] * 31) * <uint64_t> 0x9E3779B97F4A7C15) >> 48)


cdef inline uint64_t _lowered(uint64_t eight) noexcept nogil:
    """Eight bytes with A to Z in lower case. The two sums carry into a byte's top bit from `A` on, and after `Z`."""
    cdef uint64_t ones = 0x0101010101010101
    cdef uint64_t low = eight & ones * 0x7F
    return eight | ((low + ones * (128 - 65)) & ~(low + ones * (127 - 90)) & ~eight & ones * 0x80) >> 2
