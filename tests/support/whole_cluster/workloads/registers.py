"""Several clients share registers, counters and lists. The history of each key must be linearizable."""

import math
import time
from collections import defaultdict
from functools import partial

from gossip.slots import key_slot
from random_commands.data_set import DataSet
from whole_cluster.connection import Request, checked
from whole_cluster.effects import Effects
from whole_cluster.history import Operation, counter_faults, list_faults, register_faults
from whole_cluster.session import Session, UnknownOutcomeError
from whole_cluster.workloads.base import Workload

_CALL = "return redis.call(ARGV[1], KEYS[1], unpack(ARGV, 2))"
_TAGS = 5


class Registers(Workload):
    """One of its clients uses the other kind of port. Each round has new keys, in the same slots."""

    pause_s = 0.01

    def start(self):
        self._histories: defaultdict[bytes, list[Operation]] = defaultdict(list)
        self._round = 0
        self._tags = [b"{%b-%d}" % (self.name, number) for number in range(_TAGS)]
        for session in (self.session(), self.session(), self.session(proxy=not self.client.proxy)):
            session.is_impatient = True
        return [partial(self._step, session) for session in self.sessions]

    def slots(self) -> set[int]:
        return super().slots() if self.database else set(map(key_slot, self._tags))

    def _step(self, session: Session) -> None:
        value = b"%d" % self.next_number()
        kind, name, *arguments = self.rng.choice(
            [(b"counter", "INCR"), (b"list", "RPUSH", value), (b"register", "SET", value, "GET")] * 2
            + [(b"register", "GETDEL"), (b"register", "GET"), (b"register", "GET")]
        )
        key = b"%b%d:%b" % (self.rng.choice(self._tags), self._round, kind)
        begin_s = time.monotonic()
        try:
            result, end_s = self._run(session, (name, key, *arguments)), time.monotonic()
        except UnknownOutcomeError:
            result, end_s = None, math.inf
        self._histories[key].append(Operation(name, value if arguments else None, begin_s, end_s, result))

    def _run(self, session: Session, request: Request):
        (name, key, *arguments), form = request, self.rng.random()
        if form < 0.5:  # with a second write, so that it is also propagated as a transaction
            transaction = ("MULTI",), request, ("PEXPIRE", key, 3_600_000), ("EXEC",)
            return checked(request, session.send(key, *transaction)[-1])[0]
        if form < 0.65 and name not in self.deployment.setup.renamed:
            return session.call("EVAL", _CALL, 1, key, name, *arguments, key=key)
        return session.call(*request)

    def verify(self, data: DataSet) -> None:
        for key, operations in () if self.expects(Effects.LOSES) else self._histories.items():
            final, now_s = self.stored(data, key), time.monotonic()
            if key.endswith(b"list"):
                faults = list_faults(operations, final or [])
            elif key.endswith(b"counter"):
                faults = counter_faults(operations, int(final or 0))
            else:
                faults = register_faults([*operations, Operation("GET", None, now_s, now_s, final)])
            assert not (fault := next(faults, None)), f"{key!r}: {fault}"
        self._histories.clear()
        self._round += 1
