"""The directives that decide how values are encoded: the default first, then low and high values.

A seed also decides whether defragmentation and compression are forced.
"""

import random
from collections.abc import Iterator

THRESHOLDS = {
    b"hash-max-listpack-entries": (512, 0, 1, 4, 16, 100_000),
    b"hash-max-listpack-value": (64, 0, 1, 8, 300, 100_000),
    b"list-max-listpack-size": (-2, -1, -3, -5, 0, 1, 2, 5, 128, 100_000),
    b"list-compress-depth": (0, 1, 2, 100_000),
    b"set-max-intset-entries": (512, 0, 1, 4, 16, 100_000),
    b"set-max-listpack-entries": (128, 0, 1, 4, 16, 100_000),
    b"set-max-listpack-value": (64, 0, 1, 8, 300, 100_000),
    b"zset-max-listpack-entries": (128, 0, 1, 4, 16, 100_000),
    b"zset-max-listpack-value": (64, 0, 1, 8, 300, 100_000),
    b"hll-sparse-max-bytes": (3000, 0, 30, 200, 100_000),
    b"stream-node-max-bytes": (4096, 0, 1, 100, 100_000),
    b"stream-node-max-entries": (100, 0, 1, 3, 10, 100_000),
    b"stream-idmp-maxsize": (100, 1, 3, 10_000),
    b"array-slice-size": (4096, 256, 65_536),
    b"array-sparse-kmax": (10, 6, 256),
    b"array-sparse-kmin": (5, 0, 1),
}
"""Any combination is valid, in any order."""


def directives(seed: int | None) -> Iterator[tuple[bytes, bytes]]:
    """A name and a value for every threshold, so nothing is left of another seed's; None: the defaults."""
    rng = random.Random(f"directives {seed}")
    share_of_defaults = 1 if seed is None else rng.choice((0, 0.5, 1))
    for name, values in THRESHOLDS.items():
        yield name, b"%d" % (values[0] if rng.random() < share_of_defaults else rng.choice(values[1:]))


def defragmentation(seed: int | None) -> list[bytes]:
    """The request that makes a node move all of its data all the time, for two seeds in three."""
    return [b"DEBUG", b"FORCE-DEFRAG", b"0" if seed is None or seed % 3 == 2 else b"1"]


def compression(seed: int | None) -> list[bytes]:
    """The request that makes a node compress every eligible string, for three seeds in five."""
    return [b"DEBUG", b"FORCE-COMPRESSION", b"0" if seed is None or seed % 5 > 2 else b"1"]
