"""MONITOR: streams each command that ran to monitoring clients, with its time, database and client.

A command is reported after it has run, so its effect on the client shows (SELECT appears with the new
database) and EXEC comes after its commands. A script is reported before its commands. Administrative commands
and secrets are never reported. `node.dispatch.observers` writes the lines.

Source: https://redis.io/commands/monitor/
"""

from node.client.client import Client


class Monitors:
    """The monitoring clients."""

    def __init__(self) -> None:
        self.clients: list[Client] = []

    def add(self, client: Client) -> None:
        client.monitors = True
        self.clients.append(client)

    def remove(self, client: Client) -> None:
        """Ends a client's MONITOR. Also safe for a client that does not monitor or has closed."""
        if client.monitors:
            client.monitors = False
            self.clients.remove(client)
