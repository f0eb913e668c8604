"""A client that keeps its connections, and repeats nothing.

It opens a new connection only after a node has closed the old one, which is a symptom like any error.
"""

import re
import time
from collections.abc import Callable, Iterable, Sequence
from enum import Enum, auto
from itertools import count
from random import Random
from typing import Any, NamedTuple

from failures.network import address
from failures.nodes import PORT, PROXY_PORT
from whole_cluster.connection import Connection, Request, parsed
from whole_cluster.outages import PROMPT_S
from whole_cluster.stalls.excuses import Kind, Symptom
from whole_cluster.stalls.machines import Machines

ACKNOWLEDGE_TIMEOUT_S, PROXY_TIMEOUT_S = 2.0, 20.0
"""The defaults of min-replicas-acknowledge-timeout and cluster-proxy-timeout."""

_ERROR = re.compile(rb"-(?:EXECABORT Transaction discarded because of: )?(\w+)")
_OWN_PORT_REFUSALS = (b"MOVED", b"CLUSTERDOWN", b"UNBLOCKED", b"LOADING", b"TRYAGAIN")
_LOST_LINK = b"The connection to the node"
_IN_PART = b"some of the keys were changed"


class Call(NamedTuple):
    """One command, or a transaction. `fits` tests the parsed reply, unless that is an error."""

    requests: Sequence[Request]
    shards: frozenset[int]
    fits: Callable[[Any], bool]
    writes: bool = True
    blocks_s: float = 0


def command(shards: Iterable[int], *request: Any, fits: Callable[[Any], bool], **options: Any) -> Call:
    return Call([request], frozenset(shards), fits, **options)


def transaction(calls: Sequence[Call], *, may_abort: bool = False) -> Call:
    def fits(replies: Any) -> bool:
        if not isinstance(replies, list):
            return replies is None and may_abort
        return len(replies) == len(calls) and all(
            map(lambda call, each: call.fits(each), calls, replies, strict=False)
        )

    requests = [["MULTI"], *(call.requests[0] for call in calls), ["EXEC"]]
    shards = frozenset().union(*(call.shards for call in calls))
    return Call(requests, shards, fits, any(call.writes for call in calls))


class Fate(Enum):
    DONE = auto()
    REFUSED = auto()
    UNKNOWN = auto()


class Reply(NamedTuple):
    """The times are those of the whole pipeline."""

    fate: Fate
    value: Any
    machine: int
    begin_s: float
    end_s: float

    @property
    def is_done(self) -> bool:
        return self.fate is Fate.DONE


class Client:
    """It stays with the proxy port of `machine`. With a `shard`, it uses that shard's own ports instead."""

    def __init__(self, machines: Machines, rng: Random, machine: int, shard: int | None = None) -> None:
        self.machine = machine
        self.shard = shard
        self.symptoms: list[Symptom] = []
        self.reads_from: set[int] = set()  # the machines whose clients write its keys across shards
        self.failed_s = 0.0  # when a call last had no regular reply
        self._machines, self._rng = machines, rng
        self._connections: dict[int, Connection] = {}
        self._marks = count()
        self._is_guessing = False  # which node is the primary, so MOVED is no symptom

    def run(self, *calls: Call, is_marked: bool | None = None) -> list[Reply]:
        """Sends a pipeline. A mark is an ECHO behind it, which proves that the replies are in step."""
        is_marked = self._rng.random() < 0.3 if is_marked is None else is_marked
        mark = b"mark %d" % next(self._marks)
        sent = [*calls, *[command((), "ECHO", mark, fits=lambda reply: reply == mark)] * is_marked]
        shards = frozenset().union(*(call.shards for call in calls))
        requests = [request for call in sent for request in call.requests]
        machine, begin_s, fate = self.machine, time.monotonic(), Fate.REFUSED
        text = f"{self}: {_short(requests)}"
        try:
            connection = self._connection()
            fate = Fate.UNKNOWN
            frames = iter(connection.exchange(*requests))
        except TimeoutError:
            raise AssertionError(f"{text} gets no reply") from None
        except OSError as error:
            replies = [Reply(fate, None, machine, begin_s, time.monotonic())] * len(sent)
            may_be_cut_off = fate is Fate.UNKNOWN and self.shard is None and any(map(_may_be_cut_off, calls))
            kind = Kind.INTERRUPTED if may_be_cut_off else Kind.CLOSED
            self.report(kind, f"{text} gets {error!r}", shards, replies[0])
            if closed := self._connections.pop(machine, None):
                closed.close()
            if self.shard is not None:
                others = [each for each in self._machines.shards[self.shard].machines if each != machine]
                self.machine, self._is_guessing = self._rng.choice(others or [machine]), True
        else:
            blank = Reply(Fate.DONE, None, machine, begin_s, time.monotonic())
            replies = [self._reply(call, [next(frames) for _ in call.requests], blank, text) for call in sent]
            self._is_guessing = False
        waited = replies[0]._replace(begin_s=begin_s + sum(call.blocks_s for call in calls))
        if waited.end_s - waited.begin_s > PROMPT_S:
            self.report(Kind.DELAY, f"{text} takes {waited.end_s - begin_s:.1f} s", shards, waited)
        if not all(reply.is_done for reply in replies):
            self.failed_s = time.monotonic()
        return replies[: len(calls)]

    def report(self, kind: Kind, text: str, shards: Iterable[int], *replies: Reply) -> None:
        """Records a symptom that lasts from the first of these requests to the last reply."""
        begin_s, end_s = min(each.begin_s for each in replies), max(each.end_s for each in replies)
        machines = frozenset(each.machine for each in replies)
        if kind is Kind.DELAY:  # the bound in docs/limits.md
            machines |= self.reads_from
        self.symptoms.append(Symptom(kind, text, machines, frozenset(shards), begin_s, end_s))

    def is_connected_to(self, machine: int) -> bool:
        return machine in self._connections

    def __str__(self) -> str:
        return f"node {self.machine}, {'proxy' if self.shard is None else 'own'} port"

    def _connection(self) -> Connection:
        if self.machine not in self._connections:
            port = PROXY_PORT if self.shard is None else PORT
            connection = self._machines.connect(self.machine, port=port)
            try:
                if connection.exchange(["PING"])[0].startswith(b"-LOADING"):
                    raise ConnectionRefusedError("the node is loading")
            except OSError:
                connection.close()
                raise
            self._connections[self.machine] = connection
        return self._connections[self.machine]

    def _reply(self, call: Call, frames: list[bytes], blank: Reply, pipeline: str) -> Reply:
        errors = [frame for frame in frames if frame.startswith(b"-")]
        if not errors:
            queued = [b"+OK\r\n", *[b"+QUEUED\r\n"] * len(frames)][: len(frames) - 1]
            value = parsed(frames[-1])
            is_right = frames[:-1] == queued and frames[-1] != b"+QUEUED\r\n" and call.fits(value)
            assert is_right, f"{pipeline}: {_short(call.requests)} gets {_short([frames])}"
            return blank._replace(value=value)
        text = f"{pipeline}: {_short(call.requests)} gets {errors!r}"
        code = _ERROR.match(errors[0])[1]
        kind = self._kind(code, errors[0], call, blank.end_s - blank.begin_s)
        assert kind, text
        assert frames[-1] in errors, text
        if code == b"MOVED":
            [self.machine] = [m for m in self._machines.processes if f" {address(m)}:".encode() in errors[0]]
        if not (code == b"MOVED" and self._is_guessing):
            self.report(kind, text, call.shards, blank)
        may_have_run = any(b"UNCONFIRMED" in error or _IN_PART in error for error in errors)
        return blank._replace(fate=Fate.UNKNOWN if may_have_run else Fate.REFUSED)

    def _kind(self, code: bytes, error: bytes, call: Call, took_s: float) -> Kind | None:
        """None for an error that no fault explains. A durable shard's errors may have several causes."""
        if code == b"NOREPLICAS":
            return Kind.TOO_FEW_REPLICAS
        if (
            not self._machines.setup.cache
            and code in (b"UNCONFIRMED", b"TRYAGAIN")
            and _LOST_LINK not in error
        ):
            kind = Kind.INTERRUPTED | Kind.TOO_FEW_REPLICAS
            return kind | Kind.TIMED_OUT if took_s >= ACKNOWLEDGE_TIMEOUT_S else kind
        if self.shard is not None:
            return Kind.REFUSED if code in _OWN_PORT_REFUSALS else None
        is_documented = {
            b"UNCONFIRMED": call.writes,
            b"TRYAGAIN": True,
            b"CLUSTERDOWN": took_s > PROXY_TIMEOUT_S,
        }
        return Kind.INTERRUPTED if is_documented.get(code) else None


def _may_be_cut_off(call: Call) -> bool:
    """Whether a proxy port may close the connection when another node fails."""
    return bool(call.blocks_s) or (call.writes and len(call.shards) > 1)


def _short(requests: Iterable[Request]) -> str:
    words = (
        [word[:60].decode() if isinstance(word, bytes) else str(word) for word in each] for each in requests
    )
    return repr("; ".join(map(" ".join, words)))
