"""What a drill's clients did to each key, and which of their writes the cluster lost.

Each key has one writer, which sends one write at a time, each with a higher number than all before it. A
write is `SET key number GET`, so its reply gives the value that it replaced. No guessing is needed: starting
from the final value, each acknowledged write points to its predecessor, and this *chain* is what the cluster
really kept. An acknowledged write that is not on the chain is lost, even if later writes would have
overwritten it long ago.

A write without a reply (`UNKNOWN`) may or may not have been applied; both are correct. If the chain passes
through such a write, the value it replaced is unknown. The chain then continues at the previous acknowledged
write, and the gap counts as `undecided`, since losses right before it would go unnoticed.

    lost       acknowledged, but not on the chain
    stale      a read that started after a write on the chain was acknowledged, but found an older value
    vanished   a read that found a value which was lost later
    phantom    a value that no client had sent yet, or whose write was refused with an error
    replayed   a value that came back after it had been replaced
"""

from bisect import bisect_left
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import Enum


class WriteOutcome(Enum):
    """How a write ended for the client that sent it."""

    OK = "ok"
    REFUSED = "refused"  # an error reply, or never sent
    UNKNOWN = "unknown"  # sent, and no reply came


FOREIGN = -1  # a value that this run of the drill did not write


@dataclass(frozen=True, slots=True)
class Write:
    """One write by a client.

    Times are milliseconds on the drill's clock. `replaced`, set only for an OK write, is the number in the
    reply: None for no value, FOREIGN for a value that is not ours. `node` is the node that answered.
    """

    key: str
    number: int
    sent_ms: float
    done_ms: float
    outcome: WriteOutcome
    replaced: int | None = None
    node: str = ""


@dataclass(frozen=True, slots=True)
class Read:
    """One read. `found` is the value's number, None for no value, or FOREIGN."""

    key: str
    sent_ms: float
    done_ms: float
    found: int | None
    node: str = ""


@dataclass(frozen=True)
class History:
    """All writes and reads. `final` has the value of every key that could be read after the drill."""

    writes: tuple[Write, ...]
    reads: tuple[Read, ...]
    final: Mapping[str, int | None]


@dataclass(frozen=True, slots=True)
class LostWrite:
    """An acknowledged write that the cluster did not keep."""

    key: str
    number: int
    acked_ms: float
    node: str


@dataclass(frozen=True, slots=True)
class Anomaly:
    """A value that a client should not have seen. `at_ms` is None if it was seen after the drill. `expected`
    is the value that the key should have had then, if known.
    """

    key: str
    found: int | None
    expected: int | None
    at_ms: float | None
    node: str


@dataclass
class HistoryFindings:
    """The results for all keys. `unread` counts keys that could not be read at the end; their chain starts at
    the last acknowledged write instead.
    """

    writes: int = 0
    acked: int = 0
    refused: int = 0
    unknown: int = 0
    reads: int = 0
    keys: int = 0
    unread: int = 0
    undecided: int = 0
    lost: list[LostWrite] = field(default_factory=list)
    stale: list[Anomaly] = field(default_factory=list)
    vanished: list[Anomaly] = field(default_factory=list)
    phantoms: list[Anomaly] = field(default_factory=list)
    replayed: list[Anomaly] = field(default_factory=list)


def check(history: History) -> HistoryFindings:
    """Finds lost writes and anomalies. Raises ValueError if a number was used twice for one key."""
    findings = HistoryFindings(writes=len(history.writes), reads=len(history.reads))
    writes: dict[str, list[Write]] = {}
    reads: dict[str, list[Read]] = {}
    for write in history.writes:
        writes.setdefault(write.key, []).append(write)
    for read in history.reads:
        reads.setdefault(read.key, []).append(read)
    for key in sorted(writes.keys() | reads.keys() | history.final.keys()):
        _KeyHistory(key, writes.get(key, []), findings).check(history, reads.get(key, []))
    findings.lost.sort(key=lambda lost: lost.acked_ms)
    return findings


class _KeyHistory:
    """One key's part of the history."""

    def __init__(self, key: str, writes: list[Write], findings: HistoryFindings) -> None:
        self._key = key
        self._findings = findings
        self._writes = {write.number: write for write in writes}
        if len(self._writes) != len(writes):
            raise ValueError(f"a number was used twice for {key}")
        self._acked = sorted(write.number for write in writes if write.outcome is WriteOutcome.OK)
        findings.keys += 1
        findings.acked += len(self._acked)
        findings.refused += sum(write.outcome is WriteOutcome.REFUSED for write in writes)
        findings.unknown += sum(write.outcome is WriteOutcome.UNKNOWN for write in writes)

    def check(self, history: History, reads: Iterable[Read]) -> None:
        last = self._acked[-1] if self._acked else None
        if self._key in history.final:
            end = history.final[self._key]
            self._judge_value(end, None, last, "")
        else:
            self._findings.unread += 1
            end = last
        chain = self._chain(end)
        for number in self._acked:
            if number not in chain:
                write = self._writes[number]
                self._findings.lost.append(LostWrite(self._key, number, write.done_ms, write.node))
        self._check_reads(reads, chain)

    def _chain(self, end: int | None) -> set[int]:
        """The numbers of the writes that were kept, either as the final value or until overwritten."""
        chain: set[int] = set()
        at = end
        while at is not None and (write := self._writes.get(at)) is not None:
            if at in chain:
                self._findings.replayed.append(Anomaly(self._key, at, None, write.done_ms, write.node))
                break
            chain.add(at)
            if write.outcome is WriteOutcome.OK:
                at = write.replaced
                self._judge_value(at, write.done_ms, None, write.node)
            else:
                self._findings.undecided += 1
                index = bisect_left(self._acked, at)
                at = self._acked[index - 1] if index else None
        return chain

    def _check_reads(self, reads: Iterable[Read], chain: set[int]) -> None:
        kept = [self._writes[number] for number in sorted(chain)]
        acked = [write for write in kept if write.outcome is WriteOutcome.OK]
        done = [write.done_ms for write in acked]
        for read in reads:
            index = bisect_left(done, read.sent_ms)
            expected = acked[index - 1].number if index else None
            odd = Anomaly(self._key, read.found, expected, read.done_ms, read.node)
            if self._judge_value(read.found, read.done_ms, expected, read.node):
                continue
            if read.found is not None and read.found not in chain:
                self._findings.vanished.append(odd)
            elif expected is not None and (read.found is None or read.found < expected):
                self._findings.stale.append(odd)

    def _judge_value(self, found: int | None, seen_ms: float | None, expected: int | None, node: str) -> bool:
        """Records the value if it is a phantom, and returns whether it was."""
        if found is None:
            return False
        write = self._writes.get(found)
        early = write is not None and seen_ms is not None and write.sent_ms > seen_ms
        if write is None or write.outcome is WriteOutcome.REFUSED or early:
            self._findings.phantoms.append(Anomaly(self._key, found, expected, seen_ms, node))
            return True
        return False
