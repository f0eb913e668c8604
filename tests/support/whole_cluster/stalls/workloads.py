"""The clients' work, and its models. A thread repeats each of a workload's `steps` throughout a round.

Every value is unique, so a reply that belongs to another request fits no model. Histories are checked after
each round, when it is known which writes a failover may have undone.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from itertools import count
from random import Random
from typing import Any

from whole_cluster.history import ANYTHING, Operation, Value, list_faults, register_faults
from whole_cluster.stalls.client import Call, Client, Fate, Reply, command, transaction
from whole_cluster.stalls.excuses import Excuses, Kind, Roles, Symptom
from whole_cluster.stalls.machines import Machines

_SWAP = "#!lua\nreturn redis.call('SET', KEYS[1], ARGV[1], 'GET')"
"""Without its first line, a transaction would be refused only in part, as in Redis."""
_LARGE_BYTES = 4 << 20
_numbers = count(1)


def _unique() -> bytes:
    return b"<%d>" % next(_numbers)


def _is_ok(reply: Any) -> bool:
    return reply == b"OK"


def _is_count(reply: Any) -> bool:
    return isinstance(reply, int)


def _is_value(reply: Any) -> bool:
    return reply is None or (isinstance(reply, bytes) and reply.startswith(b"<"))


def _are_values(length: int) -> Callable[[Any], bool]:
    return lambda reply: isinstance(reply, list) and len(reply) == length and all(map(_is_value, reply))


class Workload:
    def __init__(self, machines: Machines, excuses: Excuses, rng: Random) -> None:
        self.machines = machines
        self.rng = Random(rng.random())
        self.shards = range(machines.setup.shards)
        self.clients: list[Client] = []
        self.steps: list[Callable[[], None]] = []
        self._excuses = excuses
        self._name = b"%b%d" % (type(self).__name__.lower().encode(), next(_numbers))

    def check(self, roles: list[Roles]) -> Iterator[str]:
        """After a round, in a healthy cluster. Yields what is wrong."""
        yield from ()

    def client(self, shard: int | None = None) -> Client:
        machine = self.rng.choice(self.machines.network.machines)
        self.clients.append(Client(self.machines, Random(self.rng.random()), machine, shard))
        return self.clients[-1]

    def key(self, shard: int, name: bytes = b"") -> bytes:
        """Each workload has slots of its own, so that it need not wait for another's reservations."""
        tags = (b"{%b-%d}" % (self._name, number) for number in count())
        return next(tag for tag in tags if self.machines.shard_of(tag) == shard) + name

    def is_certain(self, shard: int, reply: Reply) -> bool:
        """Whether the request has run, and no failure may have undone it."""
        loss = Symptom(Kind.LOSS, "", frozenset(), frozenset({shard}), reply.begin_s, reply.end_s)
        return reply.is_done and not self._excuses.cover(loss)


class Registers(Workload):
    """One client sends pipelines of all kinds for keys of its own. They must take effect in that order."""

    def __init__(self, *context: Any, shard: int | None = None) -> None:
        super().__init__(*context)
        self._client = self.client(shard)
        shards = self.shards if shard is None else [shard]
        self._shard_of = {self.key(each, name): each for each in shards for name in (b"a", b"b")}
        self._histories: defaultdict[bytes, list[tuple[str, Value, Any, Reply]]] = defaultdict(list)
        self.steps = [self._step]

    def _step(self) -> None:
        if self.rng.random() < 0.15:
            self._watch()
            return
        choices = [self._single] * 3 + [self._several] * 2 + [self._transaction]
        self._run([self.rng.choice(choices)() for _ in range(self.rng.choice([1, 1, 2, 5]))])

    def _keys(self) -> list[bytes]:
        keys = list(self._shard_of)
        return self.rng.sample(keys, self.rng.randint(2, len(keys)))

    def _command(self, keys: list[bytes], *request: Any, **options: Any) -> Call:
        return command(map(self._shard_of.get, keys), *request, **options)

    def _single(self, key: bytes | None = None) -> Call:
        key, value = key or self._keys()[0], _unique()
        requests = [("GET", key), ("GETDEL", key), ("SET", key, value, "GET"), ("EVAL", _SWAP, 1, key, value)]
        request = self.rng.choice(requests)
        return self._command([key], *request, fits=_is_value, writes=request[0] != "GET")

    def _several(self) -> Call:
        keys, choice = self._keys(), self.rng.random()
        if choice < 0.4:
            return self._mget(keys)
        if choice < 0.55:
            return self._command(keys, "DEL", *keys, fits=lambda reply: reply in range(len(keys) + 1))
        return self._command(keys, "MSET", *(word for key in keys for word in (key, _unique())), fits=_is_ok)

    def _mget(self, keys: list[bytes]) -> Call:
        return self._command(keys, "MGET", *keys, fits=_are_values(len(keys)), writes=False)

    def _transaction(self) -> Call:
        return transaction(list(map(self._single, self._keys())))

    def _watch(self) -> None:
        """EXEC must fail if this client has changed a watched key. Nobody else does."""
        keys, is_changed = self._keys(), self.rng.random() < 0.3
        calls = [self._command(keys, "WATCH", *keys, fits=_is_ok, writes=False)]
        calls += [self._command(keys[:1], "SET", keys[0], _unique(), "GET", fits=_is_value)] * is_changed
        watched = self._run(calls)
        if self._client.failed_s > watched[0].begin_s:
            if self._client.is_connected_to(watched[0].machine):
                self._client.machine = watched[0].machine
                self._client.run(command(map(self._shard_of.get, keys), "UNWATCH", fits=_is_ok))
            return
        call = transaction(list(map(self._single, keys)), may_abort=True)
        [reply] = self._run([call])
        assert not (is_changed and reply.value), f"{self._client}: EXEC runs although {keys[0]!r} has changed"
        if reply.is_done and reply.value is None and not is_changed:
            text = f"{self._client}: EXEC fails although none of {keys} has changed"
            self._client.report(Kind.INTERRUPTED, text, call.shards, watched[0], reply)

    def _run(self, calls: list[Call]) -> list[Reply]:
        replies = self._client.run(*calls)
        for call, reply in zip(calls, replies, strict=True):
            is_transaction = len(call.requests) > 1
            if reply.fate is Fate.REFUSED or (is_transaction and reply.is_done and reply.value is None):
                continue
            requests = call.requests[1:-1] if is_transaction else call.requests
            results = reply.value if is_transaction else [reply.value]
            for request, result in zip(requests, results or [None] * len(requests), strict=True):
                for key, *operation in _operations(request, result):
                    self._histories[key].append((*operation, reply))
        return replies

    def check(self, roles: list[Roles]) -> Iterator[str]:
        self._run([self._mget(list(self._shard_of))])
        for key, history in self._histories.items():
            operations = [  # one client's order stands in for the time
                Operation(
                    word, value, at, at if self.is_certain(self._shard_of[key], reply) else math.inf, result
                )
                for at, (word, value, result, reply) in enumerate(history)
            ]
            yield from (f"{self._client}: {key!r}: {fault}" for fault in register_faults(operations))


def _operations(request: Any, result: Any) -> list[tuple[bytes, str, Value, Any]]:
    """What a command does to each key, in the terms of `history`."""
    match request:
        case ("GET" | "GETDEL" as word, key):
            return [(key, word, None, result)]
        case ("SET", key, value, _) | ("EVAL", _, _, key, value):
            return [(key, "SET", value, result)]
        case ("MGET", *keys):
            return [(key, "GET", None, value) for key, value in zip(keys, result or (), strict=False)]
        case ("MSET", *words):
            return [(key, "SET", value, ANYTHING) for key, value in zip(words[::2], words[1::2], strict=True)]
        case ("DEL", *keys):
            return [(key, "GETDEL", None, ANYTHING) for key in keys]
    return []


class Ledger(Workload):
    """Two clients append to a shard's list, one on each kind of port. It shows each write that is lost."""

    def __init__(self, *context: Any, shard: int) -> None:
        super().__init__(*context)
        self.shard = shard
        self.lost: list[bytes] = []  # acknowledged in the last round, whether or not that is excused
        self._key = self.key(shard)
        self._pushes: list[tuple[bytes, Reply]] = []
        self._checked = 0
        self.steps = [lambda each=each: self._push(each) for each in (self.client(), self.client(shard))]

    def _push(self, client: Client) -> None:
        value = _unique()
        [reply] = client.run(command([self.shard], "RPUSH", self._key, value, fits=_is_count))
        if reply.fate is not Fate.REFUSED:
            self._pushes.append((value, reply))

    def check(self, roles: list[Roles]) -> Iterator[str]:
        final = self.machines.call(roles[self.shard].primary, "LRANGE", self._key, 0, -1)
        self.lost = [
            value for value, reply in self._pushes[self._checked :] if reply.is_done and value not in final
        ]
        self._checked = len(self._pushes)
        operations = [
            Operation(
                "RPUSH", value, r.begin_s, r.end_s if self.is_certain(self.shard, r) else math.inf, r.value
            )
            for value, r in self._pushes
        ]
        if lost := [each for each in operations if each.is_known and each.argument not in final]:
            yield f"shard {self.shard} has lost {len(lost)} acknowledged writes, from {lost[0]} to {lost[-1]}"
        else:
            yield from (f"shard {self.shard}: {fault}" for fault in list_faults(operations, final))


class Jobs(Workload):
    """A producer pipelines a payload on one shard and its job on the next. A consumer pops, then reads."""

    def __init__(self, *context: Any, shard: int) -> None:
        super().__init__(*context)
        self._payload_shard, self._shard = shard, (shard + 1) % len(self.shards)
        self._payloads, self._queue = self.key(shard), self.key(self._shard, b"queue")
        self._producer, self._consumer = self.client(), self.client()
        self._pushes: dict[bytes, Reply] = {}
        self._pops: list[Reply] = []
        self._without_payload: list[tuple[bytes, Reply]] = []
        self.steps = [self._produce, self._consume]

    def _produce(self) -> None:
        job = _unique()
        _, self._pushes[job] = self._producer.run(
            command([self._payload_shard], "SET", self._payloads + job, job, fits=_is_ok),
            command([self._shard], "LPUSH", self._queue, job, fits=_is_count),
        )

    def _consume(self) -> None:
        self._pop("RPOP", self._queue, fits=_is_value)
        self._pop("BRPOP", self._queue, 1, fits=self._is_popped, blocks_s=1)

    def _is_popped(self, reply: Any) -> bool:
        return reply is None or (isinstance(reply, list) and reply[0] == self._queue)

    def _pop(self, *request: Any, **options: Any) -> None:
        [reply] = self._consumer.run(command([self._shard], *request, **options))
        job = reply.value[1] if isinstance(reply.value, list) else reply.value
        if job or reply.fate is Fate.UNKNOWN:
            self._pops.append(reply._replace(value=job))
        if job:
            get = "GET", self._payloads + job
            [payload] = self._consumer.run(
                command([self._payload_shard], *get, fits=lambda found: found in (job, None), writes=False)
            )
            if payload.is_done and payload.value is None:
                self._without_payload.append((job, payload))

    def check(self, roles: list[Roles]) -> Iterator[str]:
        queued = self.machines.call(roles[self._shard].primary, "LRANGE", self._queue, 0, -1)
        seen = {*queued, *(pop.value for pop in self._pops if pop.is_done)}
        for job in seen - {job for job, push in self._pushes.items() if push.fate is not Fate.REFUSED}:
            yield f"nobody has pushed {job!r}"
        copies = Counter([*queued, *(pop.value for pop in self._pops if self.is_certain(self._shard, pop))])
        yield from (f"{job!r} is delivered or queued {n} times" for job, n in copies.items() if n > 1)
        gone = [
            job
            for job, push in self._pushes.items()
            if self.is_certain(self._shard, push) and job not in seen
        ]
        if len(gone) > (unknown := sum(not pop.is_done for pop in self._pops)):
            yield f"{gone} are neither delivered nor queued, after {unknown} pops without a reply"
        while self._without_payload:
            job, read = self._without_payload.pop()
            text = f"{self._consumer}: {job!r} has no payload; it came from {self._producer}"
            self._consumer.report(Kind.DISORDER, text, [self._payload_shard], self._pushes[job], read)


class Counters(Workload):
    """A writer advances a counter on each shard, in order or at once. A reader begins with the last."""

    def __init__(self, *context: Any, is_atomic: bool) -> None:
        super().__init__(*context)
        self._is_atomic = is_atomic
        self._order = self.rng.sample(self.shards, len(self.shards))
        self._keys = {shard: self.key(shard) for shard in self._order}
        self._writer, self._reader = self.client(), self.client()
        self._reader.reads_from.add(self._writer.machine)
        self._writes: list[Reply] = []
        self._disorders: list[tuple[list[int], Reply]] = []
        self.steps = [self._write, self._read]

    def _write(self) -> None:
        value = b"<%d>" % (len(self._writes) + 1)
        calls = [command([shard], "SET", key, value, fits=_is_ok) for shard, key in self._keys.items()]
        if self._is_atomic:
            words = [word for key in self._keys.values() for word in (key, value)]
            mset = command(self.shards, "MSET", *words, fits=_is_ok)
            calls = [mset if self.rng.random() < 0.8 else transaction(calls)]
        self._writes.append(self._writer.run(*calls)[0])

    def _read(self) -> None:
        keys = dict(reversed(self._keys.items()))
        gets = [command([shard], "GET", key, fits=_is_value, writes=False) for shard, key in keys.items()]
        if self._is_atomic:
            mget = command(self.shards, "MGET", *keys.values(), fits=_are_values(len(keys)), writes=False)
            replies = self._reader.run(mget if self.rng.random() < 0.7 else transaction(gets))
            values = replies[0].value
        else:
            pipelines = self.rng.choice([[gets], [[get] for get in gets]])
            replies = [reply for calls in pipelines for reply in self._reader.run(*calls)]
            values = [reply.value for reply in replies]
        if all(reply.is_done for reply in replies):
            numbers = [int(value[1:-1]) if value else 0 for value in values]
            if len(set(numbers)) > 1 if self._is_atomic else numbers != sorted(numbers):
                self._disorders.append((numbers[::-1], replies[-1]))

    def check(self, roles: list[Roles]) -> Iterator[str]:
        while self._disorders:
            numbers, read = self._disorders.pop()
            how = "at once" if self._is_atomic else "in that order"
            text = f"{self._reader}: shards {self._order} have {numbers}; {self._writer} writes them {how}"
            kind = Kind.TORN if self._is_atomic else Kind.DISORDER
            self._reader.report(kind, text, self.shards, self._writes[min(numbers)], read)
        yield from ()


class LargeValues(Workload):
    """It has no steps: an event calls it. A value fills the sockets' buffers of a node that does not read."""

    def __init__(self, *context: Any) -> None:
        super().__init__(*context)
        for machine in self.machines.network.machines:
            self.client().machine = machine

    def write(self, shard: int, avoided: list[int]) -> None:
        client = self.rng.choice([each for each in self.clients if each.machine not in avoided])
        key, value = self.key(shard, _unique()), _unique().ljust(_LARGE_BYTES, b".")
        written, read = client.run(
            command([shard], "SET", key, value, fits=_is_ok),
            command([shard], "GETDEL", key, fits=lambda reply: reply in (value, None)),
        )
        if written.is_done and read.is_done and read.value is None:
            client.report(Kind.DISORDER, f"{client}: a large value is missing", [shard], read)


def workloads(machines: Machines, excuses: Excuses, rng: Random) -> list[Workload]:
    context, shards = (machines, excuses, rng), range(machines.setup.shards)
    return [
        *(Registers(*context, shard=shard) for shard in (None, None, None, rng.choice(shards))),
        *(kind(*context, shard=shard) for kind in (Ledger, Jobs) for shard in shards),
        Counters(*context, is_atomic=False),
        *(Counters(*context, is_atomic=True) for _ in range(2)),
    ]
