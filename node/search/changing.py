"""Keeps a running node of Shoal 0.7 alive after this version has replaced its files.

Such a node imports this module for its first change of a definition, and would exit without saving if that
failed. It has loaded its own `node.base.errors` by then.
"""

from __future__ import annotations

from node.base.errors import CommandError


class Change:
    def __init__(self, *_arguments: object) -> None:
        raise CommandError(b"ERR Shoal was upgraded after this node started. Restart the node")
