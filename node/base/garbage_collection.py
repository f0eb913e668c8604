"""Keeps Python's cyclic garbage collector from stopping the world.

Reference counting frees almost everything here; the collector is only for cycles. But a full collection
visits every container. With a million small objects in the keyspace (strings do not count: they hold no
references) it takes a measured 470 to 680 ms, and by default it runs when a quarter of the objects are new.

So objects that survive two young collections are frozen: the collector ignores them, and only reference
counting frees them. A collection then visits at most 25,000 objects, about 5 ms. The price is that a cycle
this old is never collected. So long-lived objects must break their cycles when they end (a closed connection
drops its client), and the keyspace must contain no cycles.

The event loop starts the collections. Python would start one in any thread, which could then free the
engine's memory while the loop, which holds no GIL, is using the allocator.
"""

import gc
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FunctionType
from weakref import WeakMethod

YOUNG_OBJECTS = 5000
"""Net number of new containers that triggers a young collection."""

YOUNG_ROUNDS = 5

_ANNOTATIONS_UNUSED = ("node.", "gossip.", "trio.")  # a user's module may read its own


def weakly[**P, T](method: Callable[P, T]) -> Callable[P, T]:
    """A bound method that an object can give to one of its own parts without forming a cycle."""
    reference = WeakMethod(method)

    def call(*args: P.args, **kwargs: P.kwargs) -> T:
        bound = reference()
        assert bound is not None, "the part has outlived its owner"
        return bound(*args, **kwargs)

    return call


@contextmanager
def compact_start() -> Iterator[None]:
    """Frees what imports leave behind while they run, so that the next ones reuse its memory.

    That is their garbage, and the annotations of functions, which take megabytes. All other objects stay,
    so they are frozen after their first collection.
    """
    gc.callbacks.append(_freeze_survivors)
    try:
        yield
    finally:
        gc.collect(0)
        gc.callbacks.remove(_freeze_survivors)


def _freeze_survivors(phase: str, _info: dict[str, int]) -> None:
    if phase == "stop":
        for each in gc.get_objects():
            if type(each) is FunctionType and str(each.__module__).startswith(_ANNOTATIONS_UNUSED):
                del each.__annotations__
        gc.freeze()


@contextmanager
def short_pauses(hooks: list[Callable[[], None]]) -> Iterator[None]:
    """Within this context, collections take a few milliseconds, and run only when `hooks` are called."""
    gc.collect(1)
    gc.freeze()
    gc.disable()
    hooks.append(_collect_if_due)
    try:
        yield
    finally:
        hooks.remove(_collect_if_due)
        gc.enable()
        gc.unfreeze()


def _collect_if_due() -> None:
    young, rounds, _ = gc.get_count()
    if young > YOUNG_OBJECTS:
        gc.collect(1 if rounds >= YOUNG_ROUNDS else 0)
        if rounds >= YOUNG_ROUNDS:
            gc.freeze()
