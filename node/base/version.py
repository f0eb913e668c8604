"""Versions: ours, and those of the Redis and the Valkey whose commands we have (what INFO and HELLO say)."""

from __future__ import annotations

SHOAL_VERSION = "0.1.0"
REDIS_VERSION = "8.8.0"
VALKEY_VERSION = "9.1.0"
