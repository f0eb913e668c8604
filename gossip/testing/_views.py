"""What the checkers of data see of `gossip.testing.cluster`, which imports them."""

from collections.abc import Sequence
from typing import Protocol

from gossip.core import Core
from gossip.testing.agenda import Agenda
from gossip.testing.host import SimHost
from gossip.testing.network import Network


class ProcessView(Protocol):
    core: Core
    host: SimHost
    paused: bool
    dead: bool

    @property
    def node(self) -> MachineView: ...
    @property
    def now_ms(self) -> int: ...
    def carry_out(self) -> None: ...
    def replication_source(self) -> SimHost | None: ...


class MachineView(Protocol):
    number: int

    @property
    def life(self) -> ProcessView | None: ...


class ClusterView(Protocol):
    agenda: Agenda
    network: Network

    @property
    def nodes(self) -> Sequence[MachineView]: ...
    def __getitem__(self, number: int) -> MachineView: ...
    def life_of(self, node_id: str) -> ProcessView | None: ...
    def catch_up(self) -> None: ...
