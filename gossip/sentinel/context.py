"""What the parts of the sentinel's core share: the state, the time, and what has been decided so far.

Each input to the core sets `now_ms`. The core's parts change the state and record effects, and `take` returns
the batch in the order that `gossip.sentinel.effects` promises.
"""

from dataclasses import dataclass, field
from random import Random

from gossip.sentinel.effects import Effect, Event, Level, Local, Log, Network, Persist
from gossip.sentinel.model import Address, Instance, InstanceLink, Master, SentinelState
from gossip.sentinel.settings import GlobalSettings
from gossip.timers import DeadlineHeap


@dataclass(slots=True)
class SentinelContext:
    state: SentinelState
    settings: GlobalSettings
    rng: Random
    now_ms: int
    tilt_ms: int = 0  # when TILT started; 0: not in TILT
    timers: DeadlineHeap[InstanceLink | Master] = field(default_factory=DeadlineHeap)
    local: list[Local] = field(default_factory=list)
    network: list[Network] = field(default_factory=list)
    save_wanted: bool = False
    news_wanted: bool = False

    def save(self) -> None:
        """Request a save before any consequence of the change is sent."""
        self.save_wanted = True

    def save_news(self) -> None:
        """Request a save soon, for information that commits us to nothing."""
        self.news_wanted = True

    def look_at(self, what: InstanceLink | Master) -> None:
        """Schedule an immediate check of a link or primary."""
        self.timers.by(what, self.now_ms)

    def event(self, level: Level, type: str, about: Instance | str, more: str = "", of: str = "") -> None:
        """Emit an event.

        `more` is appended to the description; `of` is the primary's name when `about` is a string.
        """
        if isinstance(about, str):
            self.local.append(Event(level, type, about, of))
            return
        master = about if isinstance(about, Master) else self.master_of(about)
        text = self.describe(about, master)
        self.local.append(Event(level, type, f"{text} {more}" if more else text, master.name))

    def log(self, level: Level, text: str) -> None:
        self.local.append(Log(level, text))

    def shown(self, address: Address) -> str:
        """The host as we announce it."""
        return address.hostname if self.settings.announce_hostnames and address.hostname else address.ip

    def describe(self, instance: Instance, master: Master) -> str:
        """The description used in events: `slave 10.0.0.2:6379 10.0.0.2 6379 @ mymaster 10.0.0.1 6379`."""
        at = instance.address
        text = f"{instance.role.value} {instance.name} {self.shown(at)} {at.port}"
        if instance is master:
            return text
        return f"{text} @ {master.name} {self.shown(master.address)} {master.address.port}"

    def master_of(self, instance: Instance) -> Master:
        return self.state.masters[instance.master_name]

    def take(self) -> list[Effect]:
        batch: list[Effect] = []
        if self.save_wanted or self.news_wanted:
            batch.append(Persist(self.save_wanted))
        batch += self.local
        batch += self.network
        self.local, self.network = [], []
        self.save_wanted = self.news_wanted = False
        return batch
