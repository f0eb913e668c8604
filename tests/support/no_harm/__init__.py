"""Imports, backups, archives and restores under faults: see tests/random/README.md."""
