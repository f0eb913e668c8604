"""Replies that wait until replicas have the writes they acknowledge: see `node.replication.confirmation`."""

from __future__ import annotations

from collections.abc import Callable


class HeldReplies:
    """One turn's output for a client that wrote, or whose earlier replies are still held.

    `pieces` is the output in order, and `writes` has the indexes of the replies to writes. `let_go` is called
    once they are `settled`: they may then be sent, after all output held before them.
    """

    __slots__ = ("_let_go", "offset", "pieces", "settled", "since_ms", "writes")

    def __init__(self, pieces: list[bytes], writes: list[int], let_go: Callable[[], None]) -> None:
        self.pieces = pieces
        self.writes = writes
        self.offset = 0
        self.since_ms = 0
        self.settled = False
        self._let_go = let_go

    def settle(self) -> None:
        """Releases the replies."""
        self.settled = True
        self._let_go()

    def refuse(self, refusal: bytes) -> int:
        """Releases the replies, with `refusal` replacing each successful write's; returns how many."""
        made = [place for place in self.writes if self.pieces[place][:1] != b"-"]
        for place in made:
            self.pieces[place] = refusal
        self.settle()
        return len(made)
