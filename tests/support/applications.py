"""Clients as an application has them, for tests of what they must not feel."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from redis import AuthenticationError, Redis
from redis.backoff import NoBackoff
from redis.cluster import RedisCluster
from redis.retry import Retry

from waiting import PACE_S, wait_until

GAP_S = 5 * PACE_S


@dataclass
class Application:
    """One client that stays and one that connects anew for each command. `login` is what redis-py is given;
    both take up another one, as an application does that gets a new configuration. `connect` makes the client
    that stays, of a cluster unless it is given.
    """

    ports: list[int]
    login: dict[str, Any]
    connect: Callable[..., Any] | None = None
    done: list[int] = field(default_factory=lambda: [0, 0])
    errors: list[str] = field(default_factory=list)
    taken: list[dict[str, Any]] = field(default_factory=lambda: [{}, {}])

    def take_up(self, login: dict[str, Any]) -> None:
        """Returns when both clients have it, and have worked with it."""
        self.login = login
        wait_until(
            lambda: all(each is login for each in self.taken) or self.errors, "both clients have taken it up"
        )

    def stay(self, ended: threading.Event) -> None:
        while not ended.is_set():
            login = self.login
            connect = self.connect or partial(RedisCluster, host="127.0.0.1", port=self.ports[0])
            with connect(**login) as client:
                # It changes last: ctl waits for this connection, and may not see the other client's.
                while not ended.wait(GAP_S) and (login is self.login or self.taken[1] is not self.login):
                    client.incr(f"key:{self.done[0] % 300}")
                    self.done[0] += 1
                    self.taken[0] = login

    def come_and_go(self, ended: threading.Event) -> None:
        while not ended.wait(GAP_S):
            port = self.ports[self.done[1] % len(self.ports)]
            login = self.login
            with Redis("127.0.0.1", port, client_name="billing", **login) as client:
                client.ping()
            self.done[1] += 1
            self.taken[1] = login

    @contextmanager
    def at_work(self) -> Iterator[None]:
        """Every error that a client sees fails the test."""
        ended = threading.Event()

        def run(part: Callable[[threading.Event], None]) -> None:
            while not ended.is_set():
                try:
                    part(ended)
                except Exception as error:  # noqa: BLE001  whatever a client sees is what is tested
                    self.errors.append(f"{part.__name__}: {error!s}")

        threads = [threading.Thread(target=run, args=(part,)) for part in (self.stay, self.come_and_go)]
        for thread in threads:
            thread.start()
        try:
            wait_until(lambda: all(self.done) or self.errors, "both have begun")
            yield
        finally:
            ended.set()
            for thread in threads:
                thread.join()
        assert not self.errors, f"{len(self.errors)} errors: {self.errors[:3]}"


def takes(port: int, password: str, user: str | None = None) -> bool:
    with Redis(port=port, username=user, password=password, retry=Retry(NoBackoff(), 0)) as client:
        try:
            return bool(client.ping())
        except AuthenticationError:
            return False
