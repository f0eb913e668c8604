"""What a simulation runs: a cluster's nodes and settings, and the faults that hit them at one moment.

A fault's target is a node, `host:HOST`, `zone:ZONE`, or `primaries:N` for that many primaries, or that
percentage, drawn by the seed. Clients are on the side of the network that has the most primaries.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from random import Random
from typing import Literal

from ctl.core.plan.steps import ArgumentError, PlanError
from ctl.health.plan.findings.finding import names
from ctl.inspection import Inspection
from ctl.membership.plan.placement import location_of
from ctl.node_names import split_names
from ctl.roles.plan.failover import find_one
from ctl.simulate.plan.directives import settings_of
from ctl.simulate.plan.records import ReportedRecord, implied_directives, may_keep_records, reported_records
from ctl.snapshot import Member
from ctl.text import count, listed, slots_named
from gossip.settings import Settings

Kind = Literal["kill", "power-off", "pause", "cut-off"]
VERBS: Mapping[Kind, str] = {"kill": "kill", "power-off": "power off", "pause": "pause", "cut-off": "cut off"}
TARGETS = "A target is a node, host:HOST, zone:ZONE, primaries:N or primaries:N%."


@dataclass(frozen=True, slots=True)
class SimulationOptions:
    """What the user wants simulated.

    `faults` are kinds with their comma-separated targets. `directives` override those of all nodes.
    Without `duration_s` the faults are never healed.
    """

    faults: tuple[tuple[Kind, str], ...]
    directives: Mapping[str, str]
    duration_s: float | None
    latency_ms: int
    seed: int


@dataclass(frozen=True, slots=True)
class SimulatedFault:
    """One fault and the nodes that it hits.

    `target` is a phrase. The nodes of one cut-off still reach each other.
    """

    kind: Kind
    target: str
    members: tuple[Member, ...]


@dataclass(frozen=True)
class Scenario:
    """The nodes and faults of a simulation.

    `settings` are by node id. The `absent` members are down from the start, and stay down. Those that
    are `behind` run and vote, but their shard's record does not vouch for them, and they never catch up.
    """

    inspection: Inspection
    question: SimulationOptions
    settings: Mapping[str, Settings]
    absent: frozenset[Member]
    faults: tuple[SimulatedFault, ...]
    behind: frozenset[Member]

    @cached_property
    def records(self) -> tuple[ReportedRecord, ...]:
        return tuple(reported_records(self.inspection.snapshot, self.settings, self.question.directives))

    @property
    def keeps_records(self) -> bool:
        """Whether any shard has a record, or would create one."""
        is_durable = any(each.minimum_copies for each in self.settings.values())
        return bool(self.records) or (is_durable and may_keep_records(self.inspection.snapshot))

    def current_replicas(self, primary: Member) -> list[Member]:
        replicas = self.inspection.snapshot.replicas_of(primary.node_id)
        return [each for each in replicas if each not in self.absent and each not in self.behind]

    @cached_property
    def notes(self) -> tuple[str, ...]:
        return tuple(_notes(self))

    @property
    def members(self) -> tuple[Member, ...]:
        return self.inspection.snapshot.members

    @property
    def title(self) -> str:
        text = " and ".join(f"{VERBS[fault.kind]} {fault.target}" for fault in self.faults)
        duration_s = self.question.duration_s
        return text if duration_s is None else f"{text}, for {duration_s:g} s"

    @cached_property
    def node_timeout_ms(self) -> int:
        """The longest of the nodes' timeouts."""
        return max(each.node_timeout_ms for each in self.settings.values())

    @cached_property
    def out_of_reach(self) -> frozenset[Member]:
        """The members that clients cannot reach while the faults last."""
        stopped = {member for fault in self.faults if fault.kind != "cut-off" for member in fault.members}
        sides = [set(fault.members) for fault in self.faults if fault.kind == "cut-off"]
        everybody = set(self.members)
        sides.insert(0, everybody.difference(*sides))
        voters = set(self.inspection.snapshot.voters) - stopped - self.absent
        main = max(sides, key=lambda side: len(side & voters))
        return frozenset(everybody - (main - stopped))


def plan_scenario(inspection: Inspection, question: SimulationOptions) -> Scenario:
    """Builds a scenario.

    Without faults, the first zone loses power; without zones, a primary is killed. Raises PlanError.
    """
    snapshot = inspection.snapshot
    behind = frozenset(filter(_is_behind, snapshot.replicas))
    absent = (
        frozenset(m for m in snapshot.members if not m.healthy or m.link_state not in ("", "up")) - behind
    )
    _require_served(inspection, absent)
    if snapshot.voter_set.next is not None:
        raise PlanError("the voters are being changed", "Try again when that has finished.")
    if not snapshot.is_majority(member.node_id for member in snapshot.voters if member not in absent):
        raise PlanError("most voters are down or out of sync", "See `ctl cluster check`.")
    settings = {
        member.node_id: settings_of(
            {**(inspection.facts_of(member).config or implied_directives(member)), **question.directives}
        )
        for member in snapshot.members
        if member not in absent
    }
    rng = Random(question.seed)
    faults: list[SimulatedFault] = []
    hit: set[Member] = set()
    asked = question.faults or (_usual_fault(inspection),)
    parts = [part for _, text in asked for part in split_names(text)]
    named = [_target(inspection, part, set(), rng) for part in parts if not part.startswith("primaries:")]
    taken = {member for _, some in named for member in some}
    for kind, text in asked:
        targets = []
        for part in split_names(text):
            targets.append(_target(inspection, part, taken, rng))
            taken.update(targets[-1][1])
        members = tuple(dict.fromkeys(m for _, some in targets for m in some if m not in absent))
        if not members:
            raise ArgumentError(f"{text} is down already")
        if twice := [member for member in members if member in hit]:
            raise ArgumentError(f"{names(twice, 'is')} hit by two faults", "Name each node once.")
        hit.update(members)
        faults.append(SimulatedFault(kind, listed(phrase for phrase, _ in targets), members))
    scenario = Scenario(inspection, question, settings, absent, tuple(faults), behind)
    if not scenario.out_of_reach - absent:
        raise ArgumentError("no node is left on the other side of the cut", "Name fewer nodes.")
    return scenario


def _is_behind(replica: Member) -> bool:
    if not replica.healthy or replica.view is None or replica.view.is_in_sync is None:
        return False
    return not replica.view.is_in_sync or replica.link_state != "up"


def _require_served(inspection: Inspection, absent: frozenset[Member]) -> None:
    down = inspection.snapshot.uncovered | inspection.contested
    for member in inspection.snapshot.slot_owners:
        if member in absent or (member.view and member.view.is_in_sync is False):
            down |= member.line.slots
    if down:
        raise PlanError(
            f"{slots_named(down, 'has')} no single working primary",
            "A simulation starts from a cluster that serves all slots; see `ctl cluster check`.",
        )


def _usual_fault(inspection: Inspection) -> tuple[Kind, str]:
    snapshot = inspection.snapshot
    zones = {location_of(member).zone for member in snapshot.voters} - {""}
    return (
        ("power-off", f"zone:{min(zones)}") if len(zones) > 1 else ("kill", snapshot.slot_owners[0].node_id)
    )


def _target(
    inspection: Inspection, text: str, taken: set[Member], rng: Random
) -> tuple[str, Sequence[Member]]:
    """A phrase for the target, and its members. Primaries are drawn from those that are not `taken`."""
    members = inspection.snapshot.members
    kind, _, name = text.partition(":")
    if kind == "primaries":
        drawn = _drawn(
            [member for member in inspection.snapshot.slot_owners if member not in taken], name, rng
        )
        return count(len(drawn), "primary"), drawn
    places = {
        "host": {member: member.host for member in members},
        "zone": {member: inspection.zone_of(member) for member in members},
    }
    if kind in places:
        if name and (there := [member for member, place in places[kind].items() if place == name]):
            return f"{kind} {name}", there
        known = listed(sorted(set(places[kind].values()) - {""}))
        none = "No node reports an availability-zone. With --nodes, give --zones."
        raise ArgumentError(f"no {kind} {name!r} in the cluster", f"Its {kind}s: {known}." if known else none)
    if not text:
        raise ArgumentError("a target is empty", TARGETS)
    try:
        member = find_one(inspection.snapshot, text)
    except ArgumentError as error:
        meant = [f"Did you mean {kind}:{text}?" for kind, by in places.items() if text in by.values()]
        raise ArgumentError(error.text, " ".join(meant or (TARGETS, error.hint))) from None
    return member.name, [member]


def _drawn(primaries: list[Member], text: str, rng: Random) -> list[Member]:
    digits = text.removesuffix("%")
    number = int(digits) if digits.isdecimal() and len(digits) < 6 else 0
    if number and digits != text:
        number = max(1, round(len(primaries) * number / 100)) if number <= 100 else 0
    if not 0 < number <= len(primaries):
        raise ArgumentError(
            f"primaries:{text} needs a number from 1 to {len(primaries)}, or a percentage", TARGETS
        )
    return rng.sample(primaries, number)


def _notes(scenario: Scenario) -> Iterator[str]:
    inspection, absent, members = scenario.inspection, scenario.absent, scenario.members
    if absent:
        gone = names((member for member in members if member in absent), "is")
        yield f"{gone} down or not in sync now, and simulated as down."
    if behind := [member for member in members if member in scenario.behind]:
        yield f"{names(behind, 'is')} not in sync now, and simulated as never catching up."
    if not scenario.keeps_records and any(each.minimum_copies for each in scenario.settings.values()):
        yield (
            "The durable shards have no records, so they fail over as in a cache. Records need named"
            " voters, and Shoal on every node."
        )
    present = [member for member in members if member not in absent]
    if others := [member for member in present if not member.server.startswith("shoal")]:
        yield (
            f"{names(others, 'runs')} another server, but Shoal's logic is simulated. Redis and Valkey"
            " notice a killed process or a dark machine only after the node timeout, and elect more slowly."
        )
    if strict := [member for member in present if _needs_replicas(inspection, member)]:
        yield (
            f"{names(strict, 'has')} min-replicas-to-write set, which is not simulated: a primary with too"
            " few replicas refuses writes."
        )
    if unknown := [member for member in present if inspection.facts_of(member).config is None]:
        yield f"The settings of {names(unknown)} cannot be read; the defaults are simulated."


def _needs_replicas(inspection: Inspection, member: Member) -> bool:
    return (inspection.facts_of(member).config or {}).get("min-replicas-to-write", "0") != "0"
