"""The forms in which Python code sees changes to the keyspace: see node.dispatch.effects."""

from collections.abc import Callable

from node.engine.events import EventClass as EventClass
from node.engine.keyspace.changes import Changes as Changes

Change = tuple[EventClass, bytes, bytes, int]
"""Class, event name, key, database index. A change with an empty name is propagated to replicas, but not
reported to clients that watch the key, block on it or subscribe to its notifications.
"""

Propagated = tuple[int, list[bytes]]
"""A command as it is propagated, with its database index."""

SinkFunction = Callable[[int, bytes], None]
"""Reads the propagation log: takes a database index and commands, encoded as arrays of bulk strings.

It gets b"" in place of long commands that there is no memory to copy.
"""

Watcher = Callable[[list[Change]], None]
