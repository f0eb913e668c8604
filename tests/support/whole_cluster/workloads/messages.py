"""A publisher and a subscriber. Messages arrive once and in order, and no subscriber goes deaf unnoticed."""

from contextlib import suppress

from gossip.slots import key_slot
from waiting import wait_until
from whole_cluster.connection import Connection, Request
from whole_cluster.effects import Effects
from whole_cluster.session import RESUME_S, NotExecutedError
from whole_cluster.workloads.base import Workload


class Channel(Workload):
    spans_shards = True
    _excuses = Effects.DISCONNECTS
    """For messages that are out of order, or lost on an ordinary port."""

    def start(self):
        self._publisher = self.session()
        self._subscriber: Connection | None = None
        self._login: list[Request] = []
        self._published: list[int] = []
        self._heard: list[int] = []
        self._has_gap = False
        self.finish()
        return [self._step]

    def _subscription(self) -> Request:
        return ("PSUBSCRIBE", self.prefix + b"*") if self.client.seed % 2 else ("SUBSCRIBE", self.prefix)

    def _publication(self, number: int) -> Request:
        return "PUBLISH", self.prefix, number

    def _number_in(self, message: list[bytes]) -> int:
        return int(message[-1])

    def _port(self) -> int:
        """Where to subscribe: any node."""
        return (
            self.deployment.proxy_port if self.client.proxy else self.rng.choice([*self.deployment.servers])
        )

    def _step(self) -> None:
        self._publisher.call(*self._publication(number := self.next_number()))
        self._published.append(number)
        self._listen()

    def _listen(self) -> None:
        if self._subscriber and not self._take_messages(self._subscriber):
            self._subscriber.close()
            self._subscriber = None
        if self._subscriber is None:
            self._has_gap, self._login = True, self.deployment.login(self.deployment.user)
            self._subscriber = self._publisher.open(self._port())
            with suppress(OSError):  # the next poll finds it closed
                self._subscriber.send(self._subscription())

    def _take_messages(self, subscriber: Connection) -> bool:
        """Returns whether the subscription goes on."""
        since_s, goes_on = subscriber.open_s, subscriber.poll()
        assert goes_on or self.expects(Effects.DISCONNECTS), "the subscriber was disconnected"
        if not goes_on:
            self._publisher.report("the subscriber was disconnected", subscriber.nodes, since_s)
        for frame in subscriber.pushes:
            if isinstance(frame, Exception) or frame[0] == b"sunsubscribe":
                excuse = Effects.REFUSES if self.client.proxy else Effects.REROUTES
                assert self.expects(excuse), f"the subscriber gets {frame!r}"
                if self.client.proxy:
                    self._publisher.report(f"the subscriber gets {frame!r}", subscriber.nodes, since_s)
                goes_on = False
            elif frame[0].endswith(b"message"):
                self._heard.append(self._number_in(frame))
        subscriber.pushes.clear()
        return goes_on and self._login == self.deployment.login(self.deployment.user)

    def finish(self) -> None:
        published, first_new = set(self._published), self.next_number()

        def hears() -> bool:
            self._step()
            return max(self._heard, default=0) > first_new

        wait_until(hears, "the subscriber gets a message", timeout_s=RESUME_S, not_yet=NotExecutedError)
        heard = [number for number in self._heard if number in published]
        if not (self._has_gap or self.expects(Effects.REFUSES)):
            assert len(set(heard)) == len(heard), f"a message has arrived twice: {heard}"
        if self.client.proxy and not (self._has_gap or self.expects(Effects.DISCONNECTS)):
            assert set(heard) == published, f"the subscriber has missed {sorted(published - set(heard))}"
        if not (self._has_gap or self.expects(self._excuses)):
            assert heard == sorted(published), f"of {sorted(published)}, the subscriber has got {heard}"
        self._published, self._heard, self._has_gap = [], [], False

    def close(self) -> None:
        super().close()
        if self._subscriber:
            self._subscriber.close()


class ShardChannel(Channel):
    _excuses = Effects.DISCONNECTS | Effects.REROUTES

    def slots(self) -> set[int]:
        return {key_slot(self.prefix)}

    def _subscription(self) -> Request:
        return "SSUBSCRIBE", self.prefix

    def _publication(self, number: int) -> Request:
        return "SPUBLISH", self.prefix, number

    def _port(self) -> int:
        return self._publisher.port_of(self.prefix)


class KeyEvents(Channel):
    """An ordinary port has only its own node's events, so this uses the proxy port."""

    needs = {"proxy": True}
    _excuses = Effects.DISCONNECTS | Effects.REROUTES

    def _subscription(self) -> Request:
        return "PSUBSCRIBE", b"__keyspace@%d__:%b:*" % (self.database, self.prefix)

    def _publication(self, number: int) -> Request:
        return "SET", b"%b:%d" % (self.prefix, number), "", "PX", 500

    def _number_in(self, message: list[bytes]) -> int:
        return int(message[-2].rpartition(b":")[2])
