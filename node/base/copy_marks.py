"""The marks by which ctl says whether a node may evict for the keys that it copies there.

An `allkeys-*` policy is consent to evict, and needs no mark. These decide under `volatile-*`. A mark is a
connection's library name (CLIENT SETINFO), so other servers ignore it, and it ends with its connection.
"""

SPARES_KEYS = b"shoal-ctl(no-eviction)"
"""A full node answers this connection's writes with OOM, and meanwhile every RESTORE-ASKING too."""

EVICTS_KEYS = b"shoal-ctl(eviction)"
"""While such a connection is open, a full node evicts for atomic slot imports, which would otherwise fail."""
