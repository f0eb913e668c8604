"""Clients that hang up without reading, read late, or begin with a long request."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

from waiting import wait_until
from whole_cluster.connection import parsed
from whole_cluster.effects import Effects
from whole_cluster.session import RESUME_S
from whole_cluster.workloads.base import Workload


class _Careless(Workload):
    """They cannot follow a redirection, so they use the proxy port."""

    needs = {"proxy": True}
    pause_s = 0.1
    spans_shards = True

    @contextmanager
    def _unless_disconnected(self) -> Iterator[None]:
        begin_s = time.monotonic()
        try:
            yield
        except OSError as error:
            if isinstance(error, TimeoutError) or not self.expects(Effects.DISCONNECTS):
                raise
            self._session.report(f"{self.client.workload}: {error!r}", (), begin_s)


class HangUp(_Careless):
    """All that it has sent is executed."""

    def start(self):
        self._session = self.session()
        self._sent: list[bytes] = []
        return [self._step]

    def _step(self) -> None:
        self._session.tidy()
        keys = [b"%b:%d" % (self.name, self.next_number()) for _ in range(5)]
        with self._session.open(self.deployment.proxy_port) as connection, self._unless_disconnected():
            connection.send(*(each for key in keys for each in (("SET", key, ""), ("PUBLISH", key, ""))))
            self._sent += keys

    def finish(self) -> None:
        keys, self._sent = self._sent, []
        if keys and not self.expects(Effects.DISCONNECTS):
            what = f"all {len(keys)} keys are stored"
            wait_until(lambda: self._session.call("EXISTS", *keys) == len(keys), what, timeout_s=RESUME_S)
            self._session.call("DEL", *keys)


class LateReader(_Careless):
    """Pipelines reads of long values, which stay within its output limit."""

    def start(self):
        self._session = self.session()
        self._values = {
            b"%b%d" % (self.prefix, size): self.rng.randbytes(size) for size in (9, 9000, 300_000)
        }
        for key, value in self._values.items():
            self._session.call("SET", key, value)
        self._session.close()
        return [self._step]

    def _step(self) -> None:
        keys = self.rng.choices(list(self._values), k=15)
        with self._session.open(self.deployment.proxy_port) as connection, self._unless_disconnected():
            connection.send(*(("GET", key) for key in keys))
            time.sleep(self.rng.random() / 2)
            for key, value in zip(keys, map(parsed, connection.replies()), strict=True):
                excuse = Effects.REFUSES if isinstance(value, Exception) else Effects.LOSES
                assert value == self._values[key] or self.expects(excuse), f"{key!r} is {value!r:.200}"
                if isinstance(value, Exception):
                    self._session.report(f"GET {key!r} gets {value!r}", connection.nodes, connection.open_s)


class Visitor(_Careless):
    """Connects for one request, of any length."""

    def start(self):
        self._session = self.session()
        return [self._step]

    def _step(self) -> None:
        deployment, text = self.deployment, self.rng.randbytes(self.rng.randrange(140_000))
        with self._unless_disconnected(), deployment.dial(deployment.proxy_port) as connection:
            *_, reply = connection.exchange(*deployment.login(deployment.user), ("ECHO", text))
            assert parsed(reply) == text, f"ECHO of {len(text)} bytes gets {reply!r:.200}"
