"""Constants of the RDB format: see `node.formats.rdb.file` and `node.formats.rdb.primitives`."""

cdef enum:
    OP_IDLE = 248
    OP_FREQ = 249
    OP_RESIZE_DB = 251
    OP_EXPIRE_MS = 252
    OP_SELECT_DB = 254

    LENGTH_32 = 0x80
    LENGTH_64 = 0x81
    INT8 = 0xC0
    INT16 = 0xC1
    INT32 = 0xC2
    LZF = 0xC3
