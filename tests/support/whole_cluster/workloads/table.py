"""Random commands from the whole command table."""

import re
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import Any

from random_commands import Generator, Request, Step, scripts, shown
from random_commands.comparing import disagreement
from random_commands.copies import compare
from random_commands.data_set import DataSet, Key, read_data_set
from random_commands.nodes import Inspector
from random_commands.values import APART_MS, FAR_MS
from whole_cluster.connection import parsed
from whole_cluster.deployment import FIRST_PASSWORD
from whole_cluster.effects import Effects
from whole_cluster.workloads.base import Workload

_BEYOND_THE_CLIENT = rb"SELECT|SWAPDB|MOVE|COPY .* DB|FLUSHALL|CONFIG|HELLO|RESTORE-ASKING|FUNCTION|SCRIPT"
_OF_THE_DATABASE = rb"KEYS|SCAN|DBSIZE|RANDOMKEY|FLUSHDB|TS\.(MGET|MRANGE|MREVRANGE|QUERY\w+)"
_BEYOND_THE_SLOT = rb"SORT\w* .* (BY|GET)"
_OF_OTHER_WORKLOADS = rb"WATCH|UNWATCH|HIMPORT|FT\.(?!SUG)\w+"
_OF_THE_ENCODING = rb"OBJECT|PFDEBUG|JSON\.DEBUG|(TS|TDIGEST)\.INFO|XINFO STREAM|X(ADD|TRIM) .* ~"
"""Their replies or effects change when a value is saved and loaded, as they do on one server."""
_FAR_TIME = rb".* %d\d+" % (FAR_MS.start // 10_000)
"""MIGRATE sends a time to live, so an expiry time may shift by the milliseconds of the transfer."""
_ABOVE_THE_OUTPUT_LIMIT = rb"TS\.\w*RANGE .* EMPTY"  # a bucket for each gap, which may be millions

_NEVER_ACTIVE = re.compile(rb"(?<=\ninactive\r\n:)-1")
"""An atomic migration recreates a stream by commands, and none of them sets a consumer's times."""
_SCRIPT_OF = dict(zip(scripts.DIGESTS, scripts.SCRIPTS, strict=True))
_PIPELINE = 8


def _units(generator: Generator, left_out: list[bytes]) -> Iterator[Step]:
    """Single requests and whole transactions. Steps with a request that matches a pattern are left out."""
    pattern = re.compile(rb"(%b)( |$)" % b"|".join(left_out), re.IGNORECASE | re.DOTALL)
    for step in generator.steps():
        if not any(pattern.match(b" ".join(scripts.unwrapped(request))) for request in step):
            yield from [step] if step[0] == [b"MULTI"] else ([request] for request in step)


class Mirror(Workload):
    """Sends each request to the cluster and to the single server, and compares the replies and the data.

    After a request with an unknown outcome it rests until the end of the round. The data must then equal
    that of the single server either before or after the request.
    """

    pause_s = 0.005

    def start(self):
        self._session = self.session()
        self._session.sends_keyless = True
        login = [("AUTH", "app", FIRST_PASSWORD)] if self.deployment.setup.restricted else []
        self._single = self.deployment.connect_single(*login, *self._session.greeting)
        left_out = [_BEYOND_THE_CLIENT, _OF_OTHER_WORKLOADS, _OF_THE_ENCODING]
        left_out += [] if self.database else [_OF_THE_DATABASE]
        left_out += [] if self.database or self.deployment.setup.one_shard else [_BEYOND_THE_SLOT]
        left_out += [_FAR_TIME] if Effects.SPLITS_SLOTS in self.deployment.planned_effects else []
        left_out += [_ABOVE_THE_OUTPUT_LIMIT] if self.deployment.setup.limits else []
        generator = Generator(self.client.seed, prefix=self.prefix, for_redis=True, with_modules=True)
        self._units = filter(None, map(self._for_cluster, _units(generator, left_out)))
        self._in_doubt: Step = []
        return [self._step]

    def _for_cluster(self, unit: Step) -> tuple[Step, Step] | None:
        """The unit, and the form in which it is sent; None if it has a key that is not ours."""
        sent = []
        for request in unit:
            inner = scripts.unwrapped(request)
            keys = parsed(self._single.exchange(("COMMAND", "GETKEYS", *self._single.renamed(inner)))[0])
            keys = keys if isinstance(keys, list) else []
            if not all(key.startswith(self.prefix) for key in keys):
                return None
            declared = [] if self.deployment.setup.one_shard else keys
            sent.append(request if inner is request else _declaring(request, declared))
        return unit, sent

    def _step(self) -> None:
        if self._in_doubt:
            self._session.tidy()
            return
        is_in_order = self.client.proxy and not self.expects(Effects.DISCONNECTS | Effects.SPLITS_SLOTS)
        units = list(islice(self._units, _PIPELINE if is_in_order and self.rng.random() < 0.1 else 1))
        requests = self._in_doubt = [request for _, sent in units for request in sent]
        ours = iter(self._session.send(self.prefix, *requests))
        theirs, self._in_doubt = iter(self._single.exchange(*requests)), []
        for unit, _ in units:
            replies = (b"".join(islice(each, len(unit))) for each in (ours, theirs))
            found = disagreement(unit, *(_NEVER_ACTIVE.sub(b"0", each) for each in replies))
            assert not found or self.expects(Effects.LOSES), (
                f"{shown(found[0])} gets {found[1]!r:.400}, but from one server {found[2]!r:.400}; "
                f"it is part of: {'; '.join(map(shown, unit))}"
            )

    def verify(self, data: DataSet) -> None:
        if self.expects(Effects.LOSES):
            return
        ours, in_doubt, self._in_doubt = self._own(data), self._in_doubt, []
        if in_doubt and self._expected(ours) != ours:
            self._single.exchange(*in_doubt)
        compare(self._expected(ours), ours)

    def _expected(self, ours: DataSet) -> DataSet:
        with self.deployment.connect_single() as connection:
            data = read_data_set(Inspector("the single server", connection.ask))
        return _with_times_of(ours, self._own(data))

    def _own(self, data: DataSet) -> DataSet:
        return {location: key for location, key in data.items() if location[1].startswith(self.prefix)}

    def close(self) -> None:
        super().close()
        self._single.close()


def _declaring(call: Request, keys: list[bytes]) -> Request:
    """A script call as a cluster needs it: with all its keys, and independent of a node's script cache."""
    name, script, _, any_key, *request = call
    keys = keys or [any_key]
    return [name.replace(b"SHA", b""), _SCRIPT_OF.get(script, script), b"%d" % len(keys), *keys, *request]


def _with_times_of(ours: Any, theirs: Any) -> Any:
    """`theirs`, but with our value for each time that the two servers took from their clocks."""
    if type(ours) is not type(theirs):
        return theirs
    if isinstance(ours, dict):
        return {name: _with_times_of(ours.get(name), value) for name, value in theirs.items()}
    if isinstance(ours, list | tuple) and len(ours) == len(theirs):
        parts = map(_with_times_of, ours, theirs, strict=False)
        return Key(*parts) if isinstance(ours, Key) else type(ours)(parts)
    is_time = isinstance(ours, int) and 10**12 < theirs < FAR_MS.start
    return ours if is_time and abs(ours - theirs) < APART_MS // 4 else theirs


class Tenant(Workload):
    """A user with few permissions sends every command, including those that depend on time or chance.

    Its replies cannot be predicted. But the copies of its data must be equal, and it must disturb nobody.
    """

    def start(self):
        self._session, self._other = self.session(user="tenant"), self.session(user="tenant")
        self._session.sends_keyless = self._session.spans_shards = self._other.spans_shards = True
        generator = Generator(self.client.seed, prefix=self.prefix, deterministic=False)
        self._units = _units(generator, [_BEYOND_THE_CLIENT, rb"WATCH"])
        self._of_server = Generator(self.client.seed, prefix=self.prefix, deterministic=False)
        return [self._use_data, self._use_server]

    def _use_data(self) -> None:
        """Its malformed requests may name keys of any slot, so they are not repeated."""
        self._session.attempt(self.prefix, *next(self._units))

    def _use_server(self) -> None:
        if self.rng.random() < 0.1:
            requests = [self._of_server.server_request(first_client_id=1) for _ in range(10)]
            requests.sort(key=lambda request: request[0] == b"RESET")  # it logs in as the default user
            with self._other.open(self._other.port_of(self.prefix)) as connection, suppress(OSError):
                connection.send(*requests)
