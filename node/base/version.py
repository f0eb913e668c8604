"""Our version, and the Redis and Valkey versions whose commands we implement (shown by INFO and HELLO)."""

SHOAL_VERSION = "0.16.0"
REDIS_VERSION = "8.8.0"
VALKEY_VERSION = "9.1.0"
