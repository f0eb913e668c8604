"""The memory that counts toward maxmemory, and that a copy needs only once its clients return."""

from __future__ import annotations

from dataclasses import dataclass

from node.client.registry import Clients
from node.client.topics import topics_bytes
from node.dispatch.tracked_keys import TrackedKeys
from node.scripting.scripts import ScriptCache

_CONNECTION_BYTES = 1 << 10  # at least
_SCRIPT_BYTES = 500  # beside its text


@dataclass(frozen=True)
class ClientState:
    clients: Clients
    tracked_keys: TrackedKeys
    scripts: ScriptCache

    def size_bytes(self) -> int:
        """Of connections, subscriptions, watched, awaited and tracked keys, and cached scripts."""
        connection_bytes = _CONNECTION_BYTES * len(self.clients.by_id)
        script_bytes = self.scripts.text_bytes + _SCRIPT_BYTES * len(self.scripts)
        return connection_bytes + topics_bytes() + self.tracked_keys.size_bytes + script_bytes
