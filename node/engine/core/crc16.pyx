# cython: language_level=3, boundscheck=False, wraparound=False
"""CRC-16 (polynomial 0x1021, XMODEM) modulo 16384, of the hash tag where a key has one.

Eight bytes are looked up in parallel, because going byte by byte takes three times as long.

Source: the Redis cluster specification, "Key distribution model" and "Hash tags".
"""

from libc.stdint cimport uint16_t
from libc.string cimport memchr, strlen

cdef enum:
    SLOTS = 16384
    TAG_BYTES_MAX = 3  # every slot has a tag this short

cdef const char* _LETTERS = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
cdef char[SLOTS][TAG_BYTES_MAX + 1] _tags  # filled on first use
cdef uint16_t[8][256] _behind  # [n][byte]: the checksum of the byte followed by n zero bytes


def _fill():
    cdef int byte, count, _
    cdef uint16_t crc
    for byte in range(256):
        crc = <uint16_t> (byte << 8)
        for _ in range(8):
            crc = <uint16_t> (crc << 1 ^ (0x1021 if crc & 0x8000 else 0))
        _behind[0][byte] = crc
    for count in range(1, 8):
        for byte in range(256):
            crc = _behind[count - 1][byte]
            _behind[count][byte] = <uint16_t> (crc << 8) ^ _behind[0][crc >> 8]


_fill()


cdef int slot_of(const char* key, size_t size) noexcept nogil:
    cdef const char* opened = <const char*> memchr(key, c"{", size)
    cdef const char* closed
    cdef const unsigned char* data
    cdef uint16_t crc = 0
    if opened != NULL:
        closed = <const char*> memchr(opened + 1, c"}", size - (opened + 1 - key))
        if closed != NULL and closed != opened + 1:
            key = opened + 1
            size = closed - key
    data = <const unsigned char*> key
    while size >= 8:
        crc = (
            _behind[7][data[0] ^ (crc >> 8)] ^ _behind[6][data[1] ^ (crc & 255)]
            ^ _behind[5][data[2]] ^ _behind[4][data[3]] ^ _behind[3][data[4]] ^ _behind[2][data[5]]
            ^ _behind[1][data[6]] ^ _behind[0][data[7]]
        )
        data += 8
        size -= 8
    if size >= 4:
        crc = (
            _behind[3][data[0] ^ (crc >> 8)] ^ _behind[2][data[1] ^ (crc & 255)]
            ^ _behind[1][data[2]] ^ _behind[0][data[3]]
        )
        data += 4
        size -= 4
    while size:
        crc = <uint16_t> (crc << 8) ^ _behind[0][(crc >> 8) ^ data[0]]
        data += 1
        size -= 1
    return crc & 16383


cdef void _find_tags(char* name, size_t size, size_t at) noexcept nogil:
    """Tries all `size`-letter names that start with `name[:at]`, as tags for slots that have none yet."""
    cdef size_t letter
    cdef char* tag
    if at == size:
        tag = _tags[slot_of(name, size)]
        if not tag[0]:
            for at in range(size):
                tag[at] = name[at]
        return
    for letter in range(strlen(_LETTERS)):
        name[at] = _LETTERS[letter]
        _find_tags(name, size, at + 1)


cdef const char* tag_of(int slot) noexcept nogil:
    """The shortest key of a slot. Ties go by digits, then lower case, then upper case, as in Valkey."""
    cdef char[TAG_BYTES_MAX] name
    cdef int size
    if not _tags[slot][0]:
        for size in range(1, TAG_BYTES_MAX + 1):
            _find_tags(name, size, 0)
    return _tags[slot]


def key_slot(bytes key not None):
    """Returns a key's hash slot, like `gossip.slots.key_slot`."""
    return slot_of(key, len(key))


def shortest_key(int slot):
    """Returns the shortest key in a slot, for tests."""
    return <bytes> tag_of(slot)
