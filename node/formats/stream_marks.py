"""Marks in a replication stream or an AOF. Each is the argument of a PING, which other servers ignore."""

FLUSHED_SLOT = b"shoal-flushslot "
"""With the slot's number, for ctl. The flush itself follows as DELs: Redis lacks CLUSTER FLUSHSLOT."""

TEMPLATE = b"shoal-template "
"""With the names that later hashes share: see `node.key_migration.hints`."""

COMMIT = b"shoal-commit "
"""With a step of a transaction across shards: see `node.proxy.commit.entries`."""

USAGE = b"shoal-usage "
"""With the memory that the data took. Only earlier releases write it, in an AOF as an annotation."""

TEMPLATE_LEASE_S = 60
"""A node keeps a hinted template for at least so long, while it waits for its hashes."""
