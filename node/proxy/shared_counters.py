"""Counters of the whole cluster that never go backwards.

A *source* is something whose counters only grow, such as a process until its statistics are reset. The ledger
has the highest value that anyone has seen of each source, so the totals keep the counts of a node that has
died. Two ledgers merge by taking the higher values, in any order.
"""

from collections import Counter
from collections.abc import Collection, Mapping

Counts = dict[str, int]
ENDED_MAX = 256
_ENDED = "ended"


class SharedCounters:
    """Cluster-wide counters that never decrease.

    Only a new `generation`, which replaces all older ones, removes entries.
    """

    def __init__(self, generation: int = 0) -> None:
        self.generation = generation
        self.sources: dict[str, Counts] = {}  # those that changed last come last
        self.changes = 0
        self.totals: Counter[str] = Counter()

    def merge(self, sources: Mapping[str, Counts]) -> dict[str, Counts]:
        """Returns the values that are new."""
        news, totals = {}, self.totals
        for source, counts in sources.items():
            known = self.sources.get(source, {})
            if higher := {name: count for name, count in counts.items() if count > known.get(name, 0)}:
                for name, count in higher.items():
                    totals[name] += count - known.get(name, 0)
                self.sources.pop(source, None)
                self.sources[source], news[source] = known | higher, higher
        self.changes += len(news)
        return news

    def compacted(self, live: Collection[str]) -> dict[str, Counts] | None:
        """Returns the sources with the oldest of them added up; None if there are few enough."""
        ended = [source for source in self.sources if source not in live and source != _ENDED]
        if len(ended) <= ENDED_MAX + len(live):  # each node may have one more source that is not named
            return None
        sources, total = dict(self.sources), Counter[str]()
        for source in (_ENDED, *ended[: ENDED_MAX // 2]):
            total.update(sources.pop(source, {}))
        return {_ENDED: dict(total), **sources}
