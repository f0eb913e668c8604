"""Lets a running node of Shoal 0.7 with worker threads run scripts after this version has replaced its files.

Such a node imports this module for its first script. All its scripts then run alone.
"""

from __future__ import annotations


def keeps_to_declared_keys(_text: bytes, _resolve: object) -> bool:
    return False
