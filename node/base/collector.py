"""Keeps Python's cyclic garbage collector from stopping the world.

Reference counting frees almost everything here; the collector is only for cycles. But a full collection
visits every container. With a million small objects in the keyspace (strings do not count: they hold no
references) it takes a measured 470 to 680 ms, and by default it runs when a quarter of the objects are new.

So objects that survive two young collections are frozen: the collector ignores them, and only reference
counting frees them. A collection then visits at most 25,000 objects, about 5 ms. The price is that a cycle
this old is never collected. So long-lived objects must break their cycles when they end (a closed connection
drops its client), and the keyspace must contain no cycles.
"""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager

YOUNG_OBJECTS = 5000
"""Net number of new containers that triggers a young collection."""

YOUNG_ROUNDS = 5
_NEVER = 2**31 - 1


@contextmanager
def undisturbed() -> Iterator[None]:
    """Disables the collector during imports: nearly all their objects stay, so scanning them is wasted."""
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()


@contextmanager
def short_pauses() -> Iterator[None]:
    """Within this context, no collection takes more than a few milliseconds."""
    before = gc.get_threshold()
    gc.collect(1)  # a full collection takes 20 ms and finds only about 30 objects left by the imports
    gc.freeze()
    gc.set_threshold(YOUNG_OBJECTS, YOUNG_ROUNDS, _NEVER)
    gc.callbacks.append(_freeze_survivors)
    try:
        yield
    finally:
        gc.callbacks.remove(_freeze_survivors)
        gc.set_threshold(*before)
        gc.unfreeze()


def _freeze_survivors(phase: str, info: dict[str, int]) -> None:
    if phase == "stop" and info["generation"] >= 1:
        gc.freeze()
