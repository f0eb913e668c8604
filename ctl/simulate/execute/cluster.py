"""A scenario's nodes in the simulator of `gossip.testing`: starts them, injects faults, and observes them."""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import replace

from ctl.drill.plan.timeline import Kind, TimelineEvent, kind_of, readable
from ctl.simulate.plan.report import Cause, ShardState
from ctl.simulate.plan.scenario import Scenario
from ctl.snapshot import Member
from gossip import nodes_conf
from gossip.effects import Effect, Log, LogLevel, RoutesChanged, Send
from gossip.health import DownReason
from gossip.messages import NodeFlag
from gossip.settings import StreamState
from gossip.testing.cluster import BUS_PORT, PORT, Cluster, Life
from gossip.testing.network import Weather
from gossip.voters import VoterSet

_CAUSES: dict[DownReason, Cause] = {DownReason.UNCOVERED: "coverage", DownReason.MINORITY: "minority"}
_SAID_BY_MANY: frozenset[Kind] = frozenset(("pfail", "fail", "vote", "denied", "state", "cleared", "in-sync"))
_LEFT_OUT: frozenset[Kind] = frozenset(("fail-heard", "unable"))


class SimulatedCluster(Cluster):
    """A scenario's nodes in the simulator.

    `changed` is set whenever a node's routes or state may have changed. `election_blockers` has each
    replica's last reason for not taking over, by name. `away` are the members that clients cannot reach now.
    """

    def __init__(self, scenario: Scenario) -> None:
        super().__init__(scenario.question.seed, len(scenario.members))
        latency_ms = scenario.question.latency_ms
        self.network.weather = Weather(delay_ms=(latency_ms - latency_ms // 2, latency_ms + latency_ms // 2))
        self._scenario = scenario
        self._number_of = {member: number for number, member in enumerate(scenario.members, 1)}
        self._names = {member.node_id: member.name for member in scenario.members}
        self._shard_of = {
            member.line.slots: at for at, member in enumerate(scenario.inspection.snapshot.slot_owners)
        }
        self._fault_ms: int | None = None
        self._marks: list[TimelineEvent] = []
        self._first_said: dict[tuple[str, bool], int] = {}  # indexes into `_marks`
        self._repeats: Counter[int] = Counter()
        self.away = scenario.absent
        self.changed = False
        self.election_blockers: dict[str, str] = {}
        self.messages = self.sent_bytes = 0

    def start_all(self) -> Iterator[int]:
        """Starts the nodes from a nodes.conf each; yields how many run."""
        scenario = self._scenario
        records = [self._record(member) for member in scenario.members]
        epoch = max(view.current_epoch for view in scenario.inspection.snapshot.views)
        named = scenario.inspection.snapshot.named_voters
        voter_set = VoterSet(origin=min(named), version=1, current=named) if named else VoterSet()
        common = nodes_conf.NodesConf(tuple(records), epoch, 0, voter_set=voter_set)
        common_text = nodes_conf.render(common)
        for member, record, node in zip(scenario.members, records, self.nodes, strict=True):
            if member not in scenario.absent:
                own = replace(record, flags=record.flags | NodeFlag.MYSELF)
                line, own_line = (nodes_conf.node_line(each, aux=True).encode() for each in (record, own))
                conf = self._own_conf(member, common)
                text = common_text if conf is common else nodes_conf.render(conf)
                node.disk.written = node.disk.durable = text.replace(line, own_line)
                node.settings = scenario.settings[member.node_id].replace(port=PORT, bus_port=BUS_PORT)
                self.start(node.number)
                yield node.number

    def _own_conf(self, member: Member, common: nodes_conf.NodesConf) -> nodes_conf.NodesConf:  # noqa: ARG002
        return common

    def is_ready(self) -> bool:
        """Whether the cluster has started."""
        return all(core.ok for core in self.cores()) and self.all_have_noticed()

    def _record(self, member: Member) -> nodes_conf.NodeRecord:
        line = member.line
        primary = self._scenario.inspection.snapshot.member(line.primary_id or "")
        flags = NodeFlag.REPLICA if primary else NodeFlag.PRIMARY
        return nodes_conf.NodeRecord(
            node=member.node_id,
            flags=flags | NodeFlag.FAIL if member in self._scenario.absent else flags,
            ip=self[self._number_of[member]].ip,
            port=PORT,
            bus_port=BUS_PORT,
            replica_of=primary.node_id if primary else "",
            config_epoch=line.config_epoch,
            slots=line.slots,
            shard_id=(primary or member).node_id,
        )

    # Faults

    @property
    def since_fault_ms(self) -> int:
        assert self._fault_ms is not None
        return self.agenda.now_ms - self._fault_ms

    def inject(self) -> None:
        scenario = self._scenario
        self._fault_ms, self.away = self.agenda.now_ms, scenario.absent | scenario.out_of_reach
        self.mark("", "fault", scenario.title)
        self.partition([self._numbers_of(each.members) for each in scenario.faults if each.kind == "cut-off"])
        stop = {"kill": self.crash, "power-off": self.power_off, "pause": self.pause}
        for fault in scenario.faults:
            for number in self._numbers_of(fault.members) if fault.kind in stop else ():
                stop[fault.kind](number)

    def repair(self) -> None:
        """Heals the network, and resumes or restarts the nodes; they have kept their data."""
        self.away = self._scenario.absent
        self._first_said.clear()
        self.mark("", "healed", "the fault ends")
        self.heal()
        for fault in self._scenario.faults:
            for number in self._numbers_of(fault.members) if fault.kind != "cut-off" else ():
                (self.resume if fault.kind == "pause" else self.start)(number)

    def _numbers_of(self, members: Iterable[Member]) -> list[int]:
        return [self._number_of[member] for member in members]

    # Observations

    def observe(self, life: Life, effect: Effect) -> None:
        """Keeps a timeline instead of the simulator's trace."""
        if isinstance(effect, RoutesChanged):
            self.changed = True
        elif isinstance(effect, Log) and effect.level is not LogLevel.VERBOSE and self._fault_ms is not None:
            self._logged(self._member_of(life), effect.text)

    def observe_send(self, life: Life, effect: Send, frame: bytes) -> None:
        super().observe_send(life, effect, frame)
        self.messages += 1
        self.sent_bytes += len(frame)

    def _logged(self, member: Member, text: str) -> None:
        said = (text, member in self._scenario.out_of_reach)
        if said in self._first_said:
            self._repeats[self._first_said[said]] += 1
            return
        kind = kind_of(text)
        if kind == "unable":
            self.election_blockers[member.name] = text.partition(": ")[2].rstrip(".")
        if kind is None or kind in _LEFT_OUT:
            return
        if kind in _SAID_BY_MANY:
            self._first_said[said] = len(self._marks)
        self._marks.append(TimelineEvent(self.since_fault_ms, member.name, kind, readable(text, self._names)))

    def mark(self, node: str, kind: Kind, text: str) -> None:
        self._marks.append(TimelineEvent(self.since_fault_ms, node, kind, text, "ctl"))

    def timeline(self) -> tuple[TimelineEvent, ...]:
        """What many nodes log alike is there once, for the first of them."""
        return tuple(
            replace(mark, text=f"{mark.text} (logged by {more + 1:,} nodes)")
            if (more := self._repeats[at])
            else mark
            for at, mark in enumerate(self._marks)
        )

    def _member_of(self, life: Life) -> Member:
        return self._scenario.members[life.node.number - 1]

    def _reached(self) -> list[Life]:
        members = self._scenario.members
        return [
            node.life for m, node in zip(members, self.nodes, strict=True) if node.life and m not in self.away
        ]

    def standings(self) -> list[ShardState]:
        """The shards in the order of their first primaries, as clients find them now."""
        primaries: list[list[Life]] = [[] for _ in self._shard_of]
        replicas: list[list[Life]] = [[] for _ in self._shard_of]
        for life in self._reached():
            me = life.core.state.me
            if (shard := self._shard_of.get((me.primary or me).slots)) is not None:
                (primaries if me.is_primary else replicas)[shard].append(life)
        firsts = self._scenario.inspection.snapshot.slot_owners
        return [self._standing(*shard) for shard in zip(firsts, primaries, replicas, strict=True)]

    def _leading(self, primaries: list[Life]) -> Life | None:
        """A primary that has come back claims its slots until it hears of its successor."""
        return max(primaries, key=lambda life: life.core.state.me.config_epoch, default=None)

    def _standing(self, first: Member, primaries: list[Life], replicas: list[Life]) -> ShardState:  # noqa: ARG002
        candidates = sum(not life.core.settings.replica_no_failover for life in replicas)
        if (primary := self._leading(primaries)) is None:
            return ShardState("no-primary", "", len(replicas), candidates, 0)
        name = self._member_of(primary).name
        return ShardState(
            _refusal(primary, replicas),
            name,
            len(replicas),
            candidates,
            primary.core.settings.confirming_replicas,
        )

    def accepts_writes(self, member: Member) -> bool:
        """Whether this node would acknowledge a write from a client next to it, without any replica."""
        life = self[self._number_of[member]].life
        if life is None or life.paused:
            return False
        return bool(life.core.state.me.slots) and _refusal(life, ()) is None

    def all_have_noticed(self) -> bool:
        """Whether the nodes that clients reach agree on who is down, and on the roles of the others."""
        lives = self._reached()
        down = [member.node_id for member in self.away]
        up = [life.core.state.me for life in lives]
        for life in lives:
            seen = life.core.state.members
            # Without a majority, a suspicion never becomes a verdict.
            if not all(seen[each].failed if life.core.ok else seen[each].unreachable for each in down):
                return False
            if any(seen[me.node_id].unreachable or seen[me.node_id].owns_slots != me.owns_slots for me in up):
                return False
        return True


def _refusal(primary: Life, replicas: Iterable[Life]) -> Cause | None:
    """Why the primary accepts no writes; None if it does."""
    if not primary.core.ok:
        return _CAUSES.get(primary.core.down, "rejoining")
    needed = primary.core.settings.confirming_replicas
    confirming = (life.core.may_confirm and life.host.stream() is StreamState.UP for life in replicas)
    return "unconfirmed" if needed and sum(confirming) < needed else None
