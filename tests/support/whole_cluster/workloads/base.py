"""What all workloads share. A workload reports a fault by a failed assertion."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import replace
from itertools import count
from random import Random

from gossip.slots import database_slot, key_slot
from random_commands.data_set import DataSet
from whole_cluster.deployment import Deployment
from whole_cluster.effects import Effects
from whole_cluster.scenario import Client
from whole_cluster.session import Session


class Workload(ABC):
    """`number` is unique in the run, from 1. Keys that begin with `prefix` are routed as one slot."""

    pause_s = 0.02
    """Between two steps of a thread."""
    spans_shards = False
    """Whether a request on the proxy port may need other shards or nodes than its key's."""
    needs: dict[str, object] = {}
    """Fields of `Client` that the scenario cannot choose."""

    def __init__(self, deployment: Deployment, client: Client, number: int) -> None:
        client = replace(client, **self.needs)
        self.deployment, self.client = deployment, client
        self.rng = Random(client.seed)
        self.database = number if client.unsharded else 0
        self.name = b"%b%d" % (client.workload.encode(), number)
        self.prefix = self.name + b":" if self.database or deployment.setup.one_shard else b"{%b}" % self.name
        self.sessions: list[Session] = []
        self._numbers = count(1)

    @abstractmethod
    def start(self) -> list[Callable[[], None]]:
        """Stores the initial data, and returns the steps. A thread repeats each throughout every round.

        A step may raise UnknownOutcomeError or NotExecutedError.
        """

    def finish(self) -> None:  # noqa: B027
        """After a round, when the cluster is healthy and all steps have ended."""

    def verify(self, data: DataSet) -> None:  # noqa: B027
        """After `finish`, with the keys of all primaries. It must not write."""

    def slots(self) -> set[int]:
        """Those that are worth moving."""
        return {database_slot(self.database) if self.database else key_slot(self.prefix)}

    def close(self) -> None:
        for session in self.sessions:
            session.close()

    def session(self, *, user: str = "", proxy: bool | None = None) -> Session:
        is_proxied = self.client.proxy if proxy is None else proxy
        session = Session(
            self.deployment,
            Random(self.rng.random()),
            user or self.deployment.user,
            is_proxied,
            self.database,
            self.client.protocol,
        )
        session.spans_shards = self.spans_shards and is_proxied
        self.sessions.append(session)
        return session

    def next_number(self) -> int:
        return next(self._numbers)

    def expects(self, effects: Effects) -> bool:
        """Whether the round has any of them."""
        return bool(effects & self.deployment.effects)

    def stored(self, data: DataSet, key: bytes):
        """The value of a string or a list, or None."""
        found = data.get((self.database, key))
        return found and found.content[0]
