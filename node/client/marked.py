"""The connections that have set one of ctl's marks (`node.base.copy_marks`)."""

from node.client.client import Client

marked_clients: set[Client] = set()
"""They may have changed their library name since. Eviction reads this for each migrated key."""
