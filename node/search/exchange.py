"""Keeps a running cluster node of Shoal 0.7 alive after this version has replaced its files.

If it has no index, such a node imports this module when another node first sends it definitions or asks for
them. It gets the definitions after its restart.
"""

from __future__ import annotations

from node.base.errors import CommandError


class Exchange:
    def __init__(self, *_arguments: object) -> None:
        pass

    def received(self, _sender: str, _payload: bytes) -> None:
        """The sender copes as with any lost message."""

    async def round(self) -> None:
        raise CommandError(b"ERR Shoal was upgraded after this node started. Restart the node")
