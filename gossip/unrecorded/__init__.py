"""Confirmed writes in shards without a record: during upgrades, in mixed clusters, without named voters."""
