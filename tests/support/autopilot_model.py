"""A model cluster for the autopilot's planner: its projection, with faults and a check of every step."""

from collections import Counter
from dataclasses import replace

from ctl.autopilot.plan.decision import Act, Form, Observation, Wait
from ctl.autopilot.plan.history import History
from ctl.autopilot.plan.projection import PRIMARY, REPLICA, Projection
from ctl.autopilot.plan.reconcile import reconcile
from ctl.autopilot.plan.spec import Spec
from ctl.changes.plan.change import Attach, Failover, Join, Leave, Move, SetVoters, Start, Stop
from ctl.inspection import NodeFacts
from ctl.repair.plan.repairs import Meet
from ctl.snapshot import Address
from gossip.slots import SlotSet

KEYS = {"db0": "keys=5,expires=0"}
POLL_S = 20


def address(index):
    return Address(f"192.0.2.{index + 1}", 6379)


class ModelCluster(Projection):
    """A pool with a node in each of `zones` (`-` for none; `w` is a witness), and an autopilot."""

    def __init__(self, zones, shards=None, replicas=None, *, durable=False, server="shoal"):
        pool = tuple(address(at) for at, zone in enumerate(zones) if zone != "w")
        witnesses = tuple(address(at) for at, zone in enumerate(zones) if zone == "w")
        super().__init__(Observation(0, None, silent=pool + witnesses, pool=pool, witnesses=witnesses))
        self.spec = Spec(shards, replicas, pool, witnesses)
        self.history, self.now_s = History(), 0.0
        self.durable, self.server = durable, server
        self.migrates_replicas = True
        self.down = {}  # the INFO of killed nodes
        self.successors = {}
        self.broken = set()  # addresses at which every step fails
        self.acts = []
        for at, zone in enumerate(zones):
            self.boot(address(at), zone.strip("-"))

    def __getitem__(self, index):
        return self.node_at(address(index))

    @property
    def owners(self):
        return [node for node, line in self.lines.items() if node in self.members and line.slots]

    @property
    def live(self):
        return [node for node in self.infos if node in self.members]

    @property
    def sizes(self):
        return sorted(1 + len(self.replicas_of(owner)) for owner in self.owners)

    def zones(self, nodes):
        return Counter(self.infos[node]["availability_zone"] for node in nodes)

    def has_majority(self, without=()):
        voters = self.voters or self.owners
        return 2 * sum(node in self.infos and node not in without for node in voters) > len(voters)

    def declare(self, **fields):
        self.spec = replace(self.spec, **fields)

    # faults

    def boot(self, where, zone=""):
        info = {"server_name": self.server, "availability_zone": zone}
        node = self.create(where, info | ({"cluster_voters_version": "0"} if self.server == "shoal" else {}))
        self.facts[node] = NodeFacts({"min-replicas-to-acknowledge": str(int(self.durable))})
        return node

    def kill(self, *nodes):
        for node in nodes:
            self.down[node] = self.infos.pop(node)
            self.update(node, flags=self.lines[node].flags | {"fail"}, link_up=False)
        for node in self.owners:
            if node in self.down and self.replicas_of(node) and self.has_majority():
                self.apply(Failover(self.replicas_of(node)[0]))

    def revive(self, node):
        """Restarts a node from its files, whether or not it has been forgotten."""
        line, self.infos[node] = self.lines[node], self.down.pop(node)
        self.update(node, flags=line.flags & (PRIMARY | REPLICA), link_up=True)
        self.known[node] -= self.infos.keys() - self.members
        head = line.primary_id or node
        if line.primary_id or node in self.successors:
            while head in self.successors:
                head = self.successors[head]
            self.follow([node], head if head in self.owners else self.owners[0])
            self.infos[node] |= KEYS
        if self.known[node] and node not in self.members:
            self.known[node] |= set(self.live)

    def empty(self, node):
        """Starts a new node at the address of one that is down."""
        where = self.lines[node].address
        self.update(node, address=None)
        return self.boot(where, self.down.pop(node)["availability_zone"])

    def _claim(self, node, slots):
        self.successors.pop(node, None)
        super()._claim(node, slots)

    def reset(self, node):
        self.successors.pop(node, None)
        super().reset(node)

    def _give(self, source, target, slots):
        if self.migrates_replicas or self.lines[target].primary_id:
            super()._give(source, target, slots)
            if not self.lines[source].slots:
                self.successors[source] = target
        else:
            self._claim(target, slots)
            self.update(source, slots=self.lines[source].slots - slots)
            for node in (source, *self.replicas_of(source)):
                self._flush(node)

    def _start(self, step):
        if step.address in self.base.stopped:
            self.revive(next(node for node in self.down if self.lines[node].address == step.address))
        else:
            super()._start(step)

    # the autopilot

    def decide(self):
        self.members = {other for node in self.live for other in self.known[node]} | {*self.owners}
        observation = self.observation(self.now_s)
        self.history = self.history.observed(observation)
        return reconcile(self.spec, observation, self.history)

    def tick(self, killer=None):
        """Carries out one decision. With `killer`, a Random, the autopilot dies somewhere within it."""
        decision = self.decide()
        self.now_s += 0.125 if isinstance(decision, Act | Form) else POLL_S
        if isinstance(decision, Form):
            assert not self.members
            self.form(decision.layout)
        elif isinstance(decision, Act):
            self.acts.append(decision)
            steps = decision.change.steps
            failed = any(isinstance(s, Start | Join | Attach) and s.address in self.broken for s in steps)
            done = killer.randint(0, len(steps)) if killer else len(steps)
            for number, step in enumerate(() if failed else steps[: done + 1]):
                self._check(step)
                self.apply(step) if number < done else self._begin(step, killer)
            self.history = self.history.acted(decision.change, self.now_s, failed=failed)
        if killer:
            self.history = History()
        return decision

    def settle(self):
        """Runs until the cluster is settled or blocked, and returns that decision."""
        for _ in range(150):
            if not isinstance(decision := self.tick(), Act | Form | Wait):
                return decision
        raise AssertionError((getattr(decision, "reason", ""), [act.change.title for act in self.acts[-9:]]))

    def _begin(self, step, rng):
        """Does a part of the step."""
        match step:
            case Join() if (node := self.node_at(step.address)) not in self.members:
                self.apply(Meet(node, rng.choice([each for each in self.owners if each in self.infos])))
                self.members.add(node)
            case Leave(node) if node in self.members:
                for other in rng.sample(self.live, rng.randint(0, len(self.live))):
                    self.known[other].discard(node)
                if node in self.infos and rng.random() < 0.5:
                    self.reset(node)
            case Move(source, target, slots):
                *moved, slot = list(slots)[: rng.randint(1, len(slots))]
                self.apply(Move(source, target, SlotSet(moved)))
                self.update(target, importing={slot: source})
                self.update(source, migrating={slot: target} if rng.random() < 0.5 else {})

    def _in_sync(self, primary):
        return {node for node in self.replicas_of(primary) if self.infos[node]["master_link_status"] == "up"}

    def _check(self, step):
        """The invariants, and the conditions under which real nodes accept the step."""
        assert isinstance(step, Start) or self.has_majority()
        match step:
            case Join():
                node = self.node_at(step.address)
                assert node in self.members or not (self.known[node] or "db0" in self.infos[node])
            case Attach():
                node = self.node_at(step.address)
                assert step.primary in self.known[node] & self.infos.keys()
                assert self.lines[step.primary].is_primary
                self._check_departure(node, 1 if self.spec.replicas else 0)
            case Leave(node) if node in self.members:
                assert node not in self.voters
                assert not any(self.lines[other].primary_id == node for other in self.members)
                self._check_departure(node, self.spec.replicas or 0)
            case Stop():
                assert self.node_at(step.address) not in self.members
            case Failover(node):
                primary = self.lines[node].primary_id
                assert primary in self.infos
                assert primary in self.owners
                assert node in self._in_sync(primary)
            case Move(source, target, slots):
                assert not slots - self.lines[source].slots
                for end in (source, target):
                    assert end in self.infos
                    assert self.lines[end].is_primary
                    assert len(self._in_sync(end)) >= self.durable
            case SetVoters(voters, former, where):
                voters = {*voters, self.node_at(where)} if where else set(voters)
                assert set(former) == set(self.voters)
                assert len(voters) in (0, 3, 5, 7)
                assert not voters or 2 * len(voters & set(self.live)) > len(voters)

    def _check_departure(self, node, replicas_left):
        line = self.lines[node]
        assert not line.slots
        assert not self.replicas_of(node)
        assert not (line.is_primary and "db0" in self.infos.get(node, {}))
        if line.primary_id in self.owners:
            assert line.primary_id in self.infos
            assert len(self._in_sync(line.primary_id) - {node}) >= max(replicas_left, self.durable)


def formed(zones, shards, replicas, **options):
    """A settled cluster."""
    cluster = ModelCluster(zones, shards, replicas, **options)
    cluster.settle()
    assert cluster.sizes == [replicas + 1] * shards
    assert not cluster.acts
    return cluster
