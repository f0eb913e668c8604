"""Sends the templates of a source's hashes ahead of them, so that the copies share their field names too."""

import math
from collections import defaultdict
from collections.abc import Iterable

import trio

from ctl.backup.plan.backup import OwnedKeyFilter
from ctl.core.execute.connect.call import call_each
from ctl.core.execute.keys.routes import SlotRouter
from ctl.snapshot import Address
from gossip.slots import SlotSet
from node.formats.stream_marks import TEMPLATE, TEMPLATE_LEASE_S

BATCH_HINTS = 64


class TemplateSender:
    """Templates are only hints, so a node may refuse them, as Redis and Valkey do."""

    def __init__(self, routes: SlotRouter) -> None:
        self._routes = routes
        self._hints = defaultdict[Address, dict[bytes, None]](dict)
        self._sent: dict[Address, tuple[int, float]] = {}  # how many, and when their lease must be renewed

    def add(self, templates: Iterable[bytes], owned: OwnedKeyFilter | None) -> None:
        """Only the nodes that get keys of this source get its templates, since unused ones take room too."""
        if hints := dict.fromkeys(TEMPLATE + names for names in templates):
            for node in set(map(self._routes.owner, owned.slots if owned else SlotSet.all())):
                self._hints[node] |= hints

    async def send(self, node: Address) -> None:
        """Call before each batch of keys."""
        count, renew_at_s = self._sent.get(node, (0, -math.inf))
        if trio.current_time() > renew_at_s:
            count, renew_at_s = 0, trio.current_time() + TEMPLATE_LEASE_S / 2
        if count == len(self._hints[node]):
            return
        hints = list(self._hints[node])
        for at in range(count, len(hints), BATCH_HINTS):
            [answer] = await call_each(self._routes.fleet, [node], ("_HINT", *hints[at : at + BATCH_HINTS]))
            if answer.failed:
                break
        self._sent[node] = len(hints), renew_at_s
