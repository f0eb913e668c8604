"""The memory of clients' fieldsets (`node.dispatch.fieldsets`), for CLIENT LIST and client eviction."""

from node.client.client import Client

fieldset_bytes: dict[Client, int] = {}
"""Only of the clients that have fieldsets, so that the others need no field for it."""
