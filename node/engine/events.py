"""Classes of keyspace events."""

from enum import IntEnum


class EventClass(IntEnum):
    """Classes of keyspace notifications; the values are the letters of notify-keyspace-events."""

    GENERIC = ord("g")
    STRING = ord("$")
    LIST = ord("l")
    SET = ord("s")
    HASH = ord("h")
    ZSET = ord("z")
    STREAM = ord("t")
    ARRAY = ord("a")
    EXPIRED = ord("x")
    EVICTED = ord("e")
    MODULE = ord("d")  # of types that are modules in Redis
    UNANNOUNCED = ord("-")  # nobody is notified: changes of vector sets, and those that modules make
    NEW = ord("n")
    OVERWRITTEN = ord("o")
    TYPE_CHANGED = ord("c")
    MISSED = ord("m")
    DATABASE = 0  # a whole database was emptied or swapped: the key is empty, and nobody is notified
