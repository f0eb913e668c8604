"""Sends the templates of a source's hashes ahead of them, so that the copies share their field names too."""

from __future__ import annotations

import math
from collections.abc import Iterable

import trio

from ctl.execute.call import call_each
from ctl.execute.fleet import Fleet
from ctl.snapshot import Address
from node.formats.stream_marks import TEMPLATE, TEMPLATE_LEASE_S

BATCH_HINTS = 64


class TemplateSender:
    """Templates are only hints, so a node may refuse them, as Redis, Valkey and older releases do."""

    def __init__(self) -> None:
        self._hints: dict[bytes, None] = {}
        self._sent: dict[Address, tuple[int, float]] = {}  # how many, and when their lease must be renewed

    def add(self, templates: Iterable[bytes]) -> None:
        self._hints.update((TEMPLATE + names, None) for names in templates)

    async def send(self, fleet: Fleet, node: Address) -> None:
        """Call before each batch of keys."""
        count, renew_at_s = self._sent.get(node, (0, -math.inf))
        if trio.current_time() > renew_at_s:
            count, renew_at_s = 0, trio.current_time() + TEMPLATE_LEASE_S / 2
        if count == len(self._hints):
            return
        hints = list(self._hints)
        for at in range(count, len(hints), BATCH_HINTS):
            [answer] = await call_each(fleet, [node], ("_HINT", *hints[at : at + BATCH_HINTS]))
            if answer.failed:
                break
        self._sent[node] = len(hints), renew_at_s
