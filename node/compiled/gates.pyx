# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Checks before a request runs here: whether this node serves its keys, and whether the ACL allows it."""

from libc.stdint cimport int64_t

from node.compiled.plane cimport Keys, Native, Plane, is_keyless, takes
from node.engine.crc16 cimport slot_of
from node.engine.numbers cimport parse_integer
from node.engine.request cimport Request
from node.engine.rights cimport Patterns


cdef bint position_keys(Plane plane, Native native) noexcept:
    """Computes the slots of the request's keys; False unless this node serves all of them."""
    cdef int arg, slot
    if native.has_one_key or (native.has_only_keys and plane.argc == 2):
        slot = slot_of(plane.argv[1], plane.sizes[1])
        plane.placed_slot = plane.key_slots[1] = slot
        plane.key_count = plane.placed_arg = plane.key_args[0] = 1
        return plane._served[slot]
    plane.key_count = plane.placed_arg = plane.first_key = 0
    for arg in range(native.keys_count):
        if not _position_some(plane, &native.keys[arg]):
            return False
    plane.key_slots[1] = plane.placed_slot
    return True


cdef bint list_keys(Plane plane, Native native) noexcept:
    """After `position_keys`: completes `key_args` with a script's keys; False if the keys are unknown."""
    cdef int number
    if not is_keyless(native):
        return True
    if not native.command.runs_script or given_keys(plane) < 0:
        return False
    plane.key_count = given_keys(plane)
    for number in range(plane.key_count):
        plane.key_args[number] = 3 + number
    return True


cdef int given_keys(Plane plane) noexcept:
    """A script's `numkeys`; -1 if it is not a number or exceeds the arguments given."""
    cdef int64_t count
    return <int> count if parse_integer(plane.argv[2], plane.sizes[2], &count) and 0 <= count <= plane.argc - 3 else -1


cdef bint allows(Plane plane, command) except -1:
    """Whether the session's user may run the command with any arguments."""
    return plane.rights.of(command) is True


cdef bint may(Plane plane, Native native) except -1:
    """Whether the session's user may run the current request, as far as compiled code can check."""
    cdef object allowance = plane.rights.of(native.command)
    if allowance is True or allowance is False:
        return allowance
    if not (takes(native, plane.argc) and position_keys(plane, native) and list_keys(plane, native)):
        return False
    return (<Patterns> allowance).allow(plane.db.index, plane.argv, plane.sizes, plane.key_args, plane.key_count)


cdef int find_keys(Request request, const Keys* keys, int* first) noexcept:
    """Sets `first` to the first key's index and returns the last key's. A bad key count gives no keys."""
    cdef int last = keys.begin + keys.last if keys.last >= 0 else request.argc + keys.last
    cdef int64_t count
    first[0] = keys.begin
    if keys.keyword != NULL:
        while first[0] < request.argc and not request.arg_is(first[0], keys.keyword):
            first[0] += 1
        first[0] += 1
        return first[0] + (request.argc - first[0]) // 2 - 1
    if keys.count_at:
        if not parse_integer(request.argv[keys.count_at], request.sizes[keys.count_at], &count) or count > request.argc:
            return -1
        return keys.begin + keys.step * (<int> count - 1)
    return last


cdef bint _position_some(Plane plane, const Keys* keys) noexcept:
    """Like `position_keys`, for one group of keys. The handler reports a bad key count."""
    cdef int arg, last
    if keys.is_target:
        for arg in range(keys.begin, plane.argc - 1):
            if plane.arg_is(arg, keys.keyword) and not _position_one(plane, keys, arg + 1):
                return False
        return True
    last = find_keys(plane, keys, &arg)
    while arg <= last and arg < plane.argc:  # a range with an unknown step would go to Python
        if not _position_one(plane, keys, arg):
            return False
        arg += keys.step
    return True


cdef inline bint _position_one(Plane plane, const Keys* keys, int arg) noexcept:
    cdef int slot = slot_of(plane.argv[arg], plane.sizes[arg])
    if not plane._served[slot] or (plane.placed_arg and slot != plane.placed_slot and plane._by_slot):
        return False
    if not plane.placed_arg:
        plane.placed_arg, plane.placed_slot = arg, slot
    if not keys.names_slot:
        plane.key_args[plane.key_count] = arg
        plane.key_count += 1
    return True
