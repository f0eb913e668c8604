"""Virtual time: runs scheduled actions in a deterministic order."""

from collections.abc import Callable
from heapq import heappop, heappush


class Agenda:
    """Actions by their time in milliseconds; those of one millisecond run in the order they were added."""

    def __init__(self, now_ms: int) -> None:
        self.now_ms = now_ms
        self._heap: list[int] = []  # the keys of `_due`
        self._due: dict[int, list[Callable[[], object]]] = {}

    def at(self, due_ms: int, action: Callable[[], object]) -> None:
        due_ms = max(due_ms, self.now_ms)
        actions = self._due.get(due_ms)
        if actions is None:
            self._due[due_ms] = [action]
            heappush(self._heap, due_ms)
        else:
            actions.append(action)

    def after(self, delay_ms: int, action: Callable[[], object]) -> None:
        self.at(self.now_ms + delay_ms, action)

    def run_until(self, end_ms: int) -> None:
        """Run all that is due up to and including `end_ms`, and leave the clock there."""
        while self._heap and self._heap[0] <= end_ms:
            self.now_ms = heappop(self._heap)
            for action in self._due.pop(self.now_ms):
                action()
        self.now_ms = end_ms
