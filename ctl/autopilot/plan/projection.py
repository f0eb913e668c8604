"""An observation with steps applied to it, as if each succeeded and all nodes heard of it at once."""

from collections.abc import Iterable
from dataclasses import replace
from hashlib import sha256
from typing import Any

from ctl.autopilot.plan.decision import Observation
from ctl.changes.plan.change import Attach, Failover, Join, Leave, Move, SetVoters, Start, Step, Stop
from ctl.inspection import NO_FACTS, Inspection
from ctl.membership.plan.create import Layout
from ctl.repair.plan.repairs import Meet
from ctl.snapshot import Address, ClusterSnapshot, NodeLine, NodeView
from gossip.slots import SlotSet

PRIMARY, REPLICA = frozenset({"master"}), frozenset({"slave"})
INHERITED = ("server_name", "cluster_unsharded_databases", "cluster_voters_version")
"""The fields of INFO in which a new local node resembles the others."""


class Projection:
    """All collections are by node id. `lines` describes every node, and `infos` those that answer.

    `known` has the other nodes that each node lists. `base` has the rest of the observation.
    """

    def __init__(self, observation: Observation) -> None:
        inspection = observation.inspection or Inspection(ClusterSnapshot(()))
        snapshot = inspection.snapshot
        views = {view.myself.node_id: view for view in (*snapshot.views, *observation.outsiders)}
        self.base = observation
        self.members = set(snapshot.identities)
        self.voters = tuple(snapshot.named_voters)
        self.facts = dict(inspection.facts)
        self.infos = {node: dict(view.info) for node, view in views.items()}
        self._clocks = {node: view.clock for node, view in views.items()}
        self.known = {node: view.by_id.keys() - {node} for node, view in views.items()}
        self.lines = {line.node_id: line for view in views.values() for line in view.lines}
        self.lines |= {node: replace(view.myself, address=view.address) for node, view in views.items()}
        for member in snapshot.members:
            flags = member.line.flags - {"myself"} | ({"fail"} if member.failed_by else set())
            self.lines[member.node_id] = replace(member.line, address=member.address, flags=flags)
        self._unreachable = snapshot.unreachable

    def observation(self, now_s: float) -> Observation:
        views = {node: self._view(node) for node in self.infos}
        inside = tuple(view for node, view in views.items() if node in self.members)
        answering = {view.address for view in views.values()}
        return replace(
            self.base,
            now_s=now_s,
            inspection=Inspection(ClusterSnapshot(inside, self._unreachable), self.facts) if inside else None,
            outsiders=tuple(view for node, view in views.items() if node not in self.members),
            silent=tuple(address for address in self.base.silent if address not in answering),
            stopped=tuple(address for address in self.base.stopped if address not in answering),
        )

    def _view(self, node: str) -> NodeView:
        line, info = self.lines[node], self.infos[node] | {"master_repl_offset": "0"}
        info["cluster_voters"] = ",".join(self.voters) if node in self.members else ""
        myself = replace(line, flags=line.flags - {"fail"} | {"myself"})
        assert line.address is not None, "it answers there"
        lines = (myself, *(self.lines[other] for other in sorted(self.known[node])))
        return NodeView(line.address, lines, {"cluster_state": "ok"}, info, self._clocks.get(node))

    def update(self, node: str, **fields: Any) -> None:
        self.lines[node] = replace(self.lines[node], **fields)

    def node_at(self, address: Address | None) -> str:
        """The id of the node that answers at this address; empty if none does."""
        return next((node for node in self.infos if self.lines[node].address == address), "")

    def form(self, layout: Layout) -> None:
        for view in layout.nodes:
            self._join(view.myself.node_id)
        for shard, slots in zip(layout.shards, layout.slots, strict=True):
            self._claim(shard.primary.myself.node_id, slots)
            self.follow((view.myself.node_id for view in shard.replicas), shard.primary.myself.node_id)
        self.voters = tuple(view.myself.node_id for view in layout.voters)

    def apply(self, step: Step) -> None:
        match step:
            case Start():
                self._start(step)
            case Stop(address):
                self.infos.pop(self.node_at(address), None)
                own = tuple(each for each in self.base.own if each != address)
                stopped = tuple(each for each in self.base.stopped if each != address)
                self.base = replace(self.base, own=own, stopped=stopped)
            case Join():
                self._join(self.node_at(step.address))
            case Meet(node, other):
                self.known[node].add(other)
                self.known[other].add(node)
            case Attach():
                self.follow([self.node_at(step.address)], step.primary)
            case Failover(node):
                self._give(self.lines[node].primary_id or "", node, SlotSet.all())
            case Move(source, target, slots):
                self._move(source, target, slots)
            case SetVoters(voters, _, address):
                self.voters = (*voters, self.node_at(address)) if address else voters
            case Leave(node):
                self.members.discard(node)
                for other in self.members & self.infos.keys():
                    self.known[other].discard(node)
                if node in self.infos:
                    self.reset(node)

    def create(self, address: Address, info: dict[str, str]) -> str:
        """Adds an empty node, and returns its id."""
        node = sha256(b"%d" % len(self.lines)).hexdigest()[:40]
        self.lines[node] = NodeLine(node, address, PRIMARY, pong_received_ms=1)
        self.infos[node], self.known[node] = info, set()
        return node

    def reset(self, node: str) -> None:
        self.update(node, flags=PRIMARY, primary_id=None)
        self.known[node] = set()
        self._flush(node)

    def follow(self, nodes: Iterable[str], primary: str) -> None:
        for node in nodes:
            self.update(node, flags=REPLICA, primary_id=primary)
            self.infos[node]["master_link_status"] = "up"
            self._flush(node)

    def _flush(self, node: str) -> None:
        self.infos[node] = {name: text for name, text in self.infos[node].items() if name[:2] != "db"}

    def _start(self, step: Start) -> None:
        base, address, template = self.base, step.address, next(iter(self.infos))
        info = {name: text for name, text in self.infos[template].items() if name in INHERITED}
        info |= {"availability_zone": step.zone, "master_link_status": "up"}
        node = next((node for node in self.members if self.lines[node].address == address), "")
        if node and address in base.stopped:
            self.infos[node], self.known[node] = info, set()
            self._join(node)
            if self.lines[node].is_primary and not self.lines[node].slots:
                owners = (each for each in sorted(self.members) if self.lines[each].slots)
                self.follow([node], min(owners, key=lambda owner: len(self.replicas_of(owner))))
        else:
            node = self.create(address, info)
        self.facts[node] = self.facts.get(template, NO_FACTS)
        if address in base.free:
            free = (*base.free, Address(address.host, max(base.free).port + 1))
            self.base = replace(base, own=(*base.own, address), free=tuple(a for a in free if a != address))

    def replicas_of(self, primary: str) -> list[str]:
        """The members that answer and follow this primary."""
        return [n for n in self.infos if n in self.members and self.lines[n].primary_id == primary]

    def _join(self, node: str) -> None:
        self.update(node, flags=self.lines[node].flags & (PRIMARY | REPLICA))
        for other in self.members & self.infos.keys() - {node}:
            self.apply(Meet(node, other))
        self.members.add(node)

    def _claim(self, node: str, slots: SlotSet) -> None:
        epoch = 1 + max(line.config_epoch for line in self.lines.values())
        slots |= self.lines[node].slots
        self.update(node, flags=PRIMARY, primary_id=None, slots=slots, config_epoch=epoch)

    def _move(self, source: str, target: str, slots: SlotSet) -> None:
        self.update(
            source, migrating={s: n for s, n in self.lines[source].migrating.items() if s not in slots}
        )
        self.update(
            target, importing={s: n for s, n in self.lines[target].importing.items() if s not in slots}
        )
        self._give(source, target, slots)

    def _give(self, source: str, target: str, slots: SlotSet) -> None:
        """A primary that loses its last slot follows the new owner, and so do its replicas."""
        self._claim(target, self.lines[source].slots & slots)
        self.update(source, slots=self.lines[source].slots - slots)
        if not self.lines[source].slots:
            self.follow((*self.replicas_of(source), *{source} & self.infos.keys()), target)
