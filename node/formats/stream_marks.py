"""Marks in a replication stream, for `ctl cluster history`. Each is the argument of a PING, which every
replica ignores.
"""

FLUSHED_SLOT = b"shoal-flushslot "
"""With the slot's number. The flush itself follows as DELs, because Redis lacks CLUSTER FLUSHSLOT."""
