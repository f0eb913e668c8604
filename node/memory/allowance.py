"""How far a node may stay above maxmemory after a load, a promotion or an import.

A copy can be larger than its original: a value's size depends on its history and on the node's settings, and
an index covers the keys that the original had skipped. The node evicts nothing for that. Its allowance is its
excess and some free memory. That grows while the keys are indexed, and afterwards only shrinks.
"""

_CLIENTS_BYTES = 2 << 20  # for the connections and first commands of clients that return during the indexing


class Allowance:
    """`needed_bytes` is the allowance that the data would need now; negative if they fit without one.

    `indexed_bytes` is a running total of what the indexing has allocated. The allowance grows only with that,
    so writes during the indexing count.
    """

    def __init__(self) -> None:
        self.size_bytes = self._base_bytes = 0
        self.is_growing = False

    def begin(self, needed_bytes: int, indexed_bytes: int) -> None:
        self.is_growing, self._base_bytes = True, needed_bytes - indexed_bytes + _CLIENTS_BYTES

    def follow(self, needed_bytes: int, indexed_bytes: int) -> None:
        most_bytes = self._base_bytes + indexed_bytes if self.is_growing else self.size_bytes
        self.size_bytes = max(min(needed_bytes, most_bytes), 0)

    def reduce(self, size_bytes: int) -> None:
        self.size_bytes = max(self.size_bytes - size_bytes, 0)

    def end(self) -> None:
        self.size_bytes, self.is_growing = 0, False
