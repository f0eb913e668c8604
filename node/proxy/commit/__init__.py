"""Atomic commit of a write to several shards. README.md has the protocol."""
