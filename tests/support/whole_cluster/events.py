"""What happens to the cluster. Each event runs in its own thread, and a fault ends before its event does."""

import math
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace
from functools import partial, reduce
from itertools import chain
from operator import or_
from random import Random
from typing import NamedTuple

import psutil

from ctl.local.execute.node_files import remove_tree
from gossip.slots import SLOT_COUNT, SlotSet
from shoal.testing import Error, Server
from waiting import wait_until
from whole_cluster.deployment import directives_for, ports
from whole_cluster.effects import Effects
from whole_cluster.load import LoadMeter
from whole_cluster.operator import CtlFailedError, Operator
from whole_cluster.outages import Cause, Outage
from whole_cluster.scenario import Event, Setup
from whole_cluster.session import RESUME_S

_ADDED_NODES_MAX = 3


class NotApplicableError(Exception):
    """The cluster lacks what the event needs, such as a replica."""


def _require(condition: object) -> None:
    if not condition:
        raise NotApplicableError


class Action:
    """Carries out one event. `is_alone`: no other event overlaps it."""

    def __init__(self, operator: Operator, event: Event, is_alone: bool) -> None:
        self._operator, self._event, self._is_alone = operator, event, is_alone
        self._deployment = operator.deployment
        self._rng = Random(event.seed)
        self._layout = self._deployment.outages.layout
        self._shard = event.shard % self._deployment.setup.shards
        self.outages: list[Outage] = []  # the caller ends them

    @contextmanager
    def _causing(self, cause: Cause, *servers: Server, slots: SlotSet | None = None) -> Iterator[None]:
        """An outage of these nodes, and of the event's shard unless `slots` are given.

        The block brings it about. It lasts until the event has ended.
        """
        if slots is None and not set(servers) & set(self._deployment.witnesses):
            outage = Outage(cause, ports(servers), self._shard)
        else:
            outage = Outage(cause, ports(servers), slots=slots or SlotSet())
        self.outages.append(outage)
        self._deployment.outages.all.append(outage)
        yield
        outage.struck_s = time.monotonic()

    def _primary(self) -> Server:
        return self._deployment.shard(self._shard).primary

    def _replica(self) -> Server:
        _require(replicas := self._deployment.shard(self._shard).replicas)
        return self._rng.choice(replicas)

    def _witness(self) -> Server:
        _require(self._deployment.witnesses)
        return self._deployment.witnesses[0]

    def _members(self) -> list[Server]:
        return self._deployment.shard(self._shard).members

    # Planned changes

    def reshard(self, *options: str, back: bool = False, kill_after_s: float = math.inf) -> None:
        with self._operator.changing:
            before = self._deployment.shards()
            slots = self._move(self._some_slots(), self._primary(), *options, kill_after_s=kill_after_s)
            if back:
                source = next(shard for shard in before if slots[0] in shard.slots)
                self._move([slot for slot in slots if slot in source.slots], source.primary, *options)

    def kill_ctl(self) -> None:
        self.reshard(*self._rng.choice(((), ("--no-atomic",))), kill_after_s=self._rng.uniform(0.1, 0.5))

    def _some_slots(self) -> list[int]:
        first = self._rng.randrange(SLOT_COUNT - 20)
        hot = [slot for slot in self._operator.hot_slots if self._rng.random() < 0.9]
        return [*hot, *range(first, first + 20)]

    def _move(
        self, slots: list[int], target: Server, *options: str, kill_after_s: float = math.inf
    ) -> list[int]:
        owned = next((shard.slots for shard in self._deployment.shards() if shard.primary == target), ())
        anchors = self._deployment.anchors()
        _require(
            slots := [slot for slot in dict.fromkeys(slots) if slot not in owned and slot not in anchors]
        )
        listed = ",".join(map(str, slots))
        for shard, anchor in zip(self._layout.shards, anchors, strict=True):
            if anchor in owned:
                shard.slots |= SlotSet(slots)
        with self._causing(Cause.CHANGE, slots=SlotSet(slots)) if "--no-atomic" in options else nullcontext():
            self._operator.change(
                "reshard", "--slot", listed, "--to", target.port, *options, kill_after_s=kill_after_s
            )
        return slots

    def failover(self) -> None:
        replica = self._replica()
        with self._causing(Cause.CHANGE):
            self._operator.change("failover", replica.port)

    def add_replica(self) -> None:
        with self._operator.changing:
            self._add("--replica-of", self._primary().port)

    def add_shard(self) -> None:
        with self._operator.changing:
            replicas = min(self._deployment.setup.replicas, max(self._deployment.copies_needed(2) - 1, 1))
            _require(self._operator.added_nodes + 1 + max(replicas, 1) <= _ADDED_NODES_MAX)
            primary = self._add()
            for _ in range(replicas):
                self._add("--replica-of", primary.port)
            self._move(self._some_slots(), primary)

    def _add(self, *options: object) -> Server:
        _require(self._operator.added_nodes < _ADDED_NODES_MAX)
        self._operator.added_nodes += 1
        before = self._deployment.servers
        with self._operator.starting:
            self._operator.change("add-node", *options)
        return next(server for port, server in self._deployment.servers.items() if port not in before)

    def remove_node(self) -> None:
        with self._operator.changing, self._operator.starting:
            _require(self._operator.spare)
            server = self._operator.spare.pop()
            shards = self._deployment.shards()
            left = [len(each.members) - 1 for each in shards if server in each.replicas]
            _require(all(size >= self._deployment.copies_needed(size) for size in left))
            slots = SlotSet.joined(each.slots for each in shards if each.primary == server)
            for shard in self._layout.shards:  # any of them may get these
                shard.slots |= slots
            with self._causing(Cause.CHANGE, server, slots=slots):
                self._operator.change("remove-node", server.port)

    def upgrade(self) -> None:
        with self._operator.changing:
            _require(len(members := self._members()) > 1)  # which may have to wait for a restart
            with self._operator.starting, self._causing(Cause.CHANGE, *members):
                self._operator.change("upgrade", *(server.port for server in members))

    def rotate_password(self) -> None:
        _require(self._deployment.setup.restricted)
        with self._operator.changing:
            user = self._rng.choice(("app", "default"))
            _require(self._operator.new_password is None)
            (file := self._operator.directory / "password").write_text(self._deployment.passwords[user] + "+")
            self._operator.new_password = user, file.read_text()
            options = ("--new-password-file", file, "--quiet-for", 2, "--wait", RESUME_S)
            self._operator.change("rotate-password", user, *options)

    def change_users(self) -> None:
        """Creates a user through one node, deletes it through another, and changes a directive."""
        deployment, name = self._deployment, f"guest-{time.monotonic_ns()}"
        for request in (
            ("ACL", "SETUSER", name, "on", ">guest"),
            ("CONFIG", "SET", "acllog-max-len", self._rng.randrange(100, 200)),
            ("ACL", "SETUSER", "resident", f"~{name}"),
            ("ACL", "DELUSER", name),
        ):
            server = self._rng.choice(list(deployment.servers.values()))
            deployment.note(f"{server.port} shares {request}")
            route = () if request[0] == "ACL" and server.port % 2 else ("CLUSTER", "SHARE")
            with deployment.connect(server.port) as connection:
                [reply] = connection.exchange((*route, *request))
            if reply.startswith(b"-"):
                assert not self._is_alone, reply
                return
            time.sleep(self._rng.uniform(0, 0.5))
        deployment.deleted_users.add(name.encode())

    def set_voters(self, *, by_way_of_primaries: bool = False) -> None:
        """Names the witnesses, and some nodes of the shards."""
        with self._operator.changing:
            shards = [shard for shard in self._deployment.shards() if shard.slots]
            nodes = [server for shard in shards for server in shard.members]
            nodes = [*self._deployment.witnesses, *self._rng.sample(nodes, len(nodes))]
            _require(sizes := [size for size in (3, 5, 7) if size <= len(nodes)])
            voters = nodes[: self._rng.choice(sizes)]
            self._layout.electorates.append(ports(voters))
            if by_way_of_primaries:
                _require(not self._deployment.minimums)  # it would make a cache of a durable cluster
                self._layout.electorates.append(frozenset(shard.primary for shard in self._layout.shards))
                self._operator.change("voters", "--primaries")
            self._operator.change("voters", *(server.port for server in voters))

    def set_minimum(self) -> None:
        """Makes a write need any number of copies that all shards have, or what follows from their sizes."""
        deployment = self._deployment
        with self._operator.changing:
            _require(not deployment.is_cache and deployment.voters)
            shards = [shard for shard in deployment.shards() if shard.slots]
            most = min(1 + deployment.setup.replicas, *(len(shard.members) for shard in shards))
            choices = range(most + 1 if most > 1 else 1)  # even `shrink` needs a replica at first
            _require(others := [each for each in choices if each not in deployment.minimums])
            deployment.allow_minimum(minimum := self._rng.choice(others))
            self._operator.change("set-config", *chain(*directives_for(minimum).items()))
        if self._is_alone:
            deployment.await_records()

    def convert(self) -> None:
        """A cache becomes durable. Its promises hold from the next round on."""
        deployment = self._deployment
        with self._operator.changing:
            _require(not deployment.minimums)
            deployment.allow_minimum(0)
            self._operator.change("set-config", "cache", "no")

    def kill_autopilot(self) -> None:
        time.sleep(self._rng.uniform(0, 2))  # a repair begins after the grace period
        self._operator.autopilot.kill_and_restart()

    def kill_archiver(self) -> None:
        archiver = self._operator.archiver
        assert archiver.process.poll() is None, f"the archiver has exited:\n{archiver.output[-1500:]}"
        self._deployment.note("kill the archiver")
        archiver.kill()
        time.sleep(self._event.for_s)
        archiver.start()

    def backup(self) -> None:
        options = self._rng.choice(((), ("--from-replicas",))) if self._deployment.setup.replicas else ()
        directory = self._operator.directory / f"backup-{time.monotonic_ns()}"
        try:
            with LoadMeter(self._operator.directory) as load:
                self._operator.change("backup", directory, *options)
        except CtlFailedError as error:
            if "may hold part of a transaction" not in str(error) or not load.may_outlast_fences:
                raise

    def save(self) -> None:
        """A node refuses if it is already saving."""
        for server in self._members():
            with self._deployment.connect(server.port) as connection:
                connection.exchange(self._rng.choice((("BGSAVE",), ("BGREWRITEAOF",))))

    # Faults

    @contextmanager
    def _killed(
        self, *servers: Server, first: Callable[[], None] = lambda: None, cause: Cause = Cause.EXIT
    ) -> Iterator[None]:
        try:
            with self._causing(cause, *servers):
                first()
                self._deployment.note(f"kill {[server.port for server in servers]}")
                for server in servers:
                    server.kill()
            yield
            time.sleep(self._event.for_s)
        finally:
            if not self._deployment.setup.autopilot:  # else that restarts them
                for server in self._rng.sample(servers, len(servers)):
                    self._restart(server)

    def _restart(self, server: Server) -> None:
        with self._operator.starting:
            if server.port in self._deployment.servers:
                self._deployment.note(f"restart {server.port}")
                server.restart()

    def _wait_for_successor(self, primary: Server) -> None:
        if self._is_alone and self._deployment.setup.replicas and self._deployment.can_fail_over:
            wait_until(lambda: self._primary() != primary, "a replica takes over", timeout_s=RESUME_S)
            self.outages[-1].has_successor = True

    def kill_primary(self) -> None:
        with self._killed(primary := self._primary()):
            if self._event.for_s:  # else it may be back before it is replaced
                self._wait_for_successor(primary)

    def kill_ahead(self) -> None:
        """The primary dies with writes that it has not replicated."""
        primary, *replicas = self._members()
        _require(replicas and self._deployment.can_fail_over)

        def cut_streams() -> None:
            for replica in replicas:
                self._cut(replica, [f"127.0.0.1:{primary.port}"], 1)
            time.sleep(0.3)

        # With a minimum of one, which another event may set, it can drop its replicas and leave no successor.
        has_successor = self._is_alone and self._layout.shards[self._shard].minimum_copies != 1
        cause = Cause.EXIT if has_successor else Cause.IMPAIRMENT
        with self._killed(primary, first=cut_streams, cause=cause):
            if cause is Cause.EXIT:
                self._wait_for_successor(primary)

    def kill_and_reshard(self) -> None:
        """A primary returns after some of its slots have gone to another shard, and hears of that last."""
        _require(self._is_alone and self._deployment.setup.replicas and self._deployment.setup.shards > 2)
        target = self._deployment.shard(self._event.shard + 1)
        with self._killed(primary := self._primary()):
            self._wait_for_successor(primary)
            _require(len(self._members()) >= self._layout.shards[self._shard].minimum_copies)
            self._move(self._some_slots(), target.primary)
            with self._causing(Cause.IMPAIRMENT, *(members := [primary, *self._members()])):
                self._deployment.cluster.partition(*members)
        time.sleep(0.5)
        self._deployment.cluster.reconnect()

    def kill_during_join(self) -> None:
        """A node of the shard dies as soon as a new replica has connected."""
        primary, *replicas = members = self._members()

        def has_connected() -> bool:
            return int(self._deployment.info(primary, "INFO")["connected_slaves"]) > len(replicas)

        self._kill_during(self.add_replica, has_connected, self._rng.choice([primary, *members]))

    def kill_during_reshard(self) -> None:
        """A node dies as soon as slots begin to move to its shard, or from there to the next one."""
        _require(self._deployment.setup.shards > 1)
        target = self._shard + self._rng.randrange(2)
        move = Action(self._operator, replace(self._event, shard=target), is_alone=False).reshard
        primary, *_ = members = self._members()

        def is_migrating() -> bool:
            return self._deployment.info(primary, "INFO")["slot_migrations_ongoing"] != "0"

        self._kill_during(move, is_migrating, self._rng.choice([primary, *members]))

    def _kill_during(self, change: Callable[[], None], has_begun: Callable[[], bool], server: Server) -> None:
        with ThreadPoolExecutor() as pool:
            changing = pool.submit(change)
            wait_until(lambda: changing.done() or has_begun(), "the change begins", timeout_s=math.inf)
            with self._killed(server):
                pass
        changing.result()

    def kill_replica(self) -> None:
        with self._killed(self._replica()):
            pass

    def kill_witness(self) -> None:
        with self._killed(self._witness()):
            pass

    def destroy(self, choose: Callable[[Action], Server]) -> None:
        """A node is lost with its files. They go first, or the autopilot might restart it from them."""
        _require(self._deployment.can_fail_over and len(self._members()) > 1)
        shape = self._is_alone and self._operator.autopilot.settle()
        server = choose(self)
        self._deployment.note(f"destroy {server.port}")
        process = psutil.Process(server.pid)
        (self._operator.directory / f"{server.port}-{process.pid}.log").write_text(server.log)
        with self._causing(Cause.EXIT, server):
            process.suspend()
            with suppress(psutil.NoSuchProcess):  # the autopilot may have removed it by now
                remove_tree(server.directory)
                process.kill()
        if shape:
            found = self._operator.autopilot.settle()
            assert found == shape, f"the cluster had {shape!r}, and has {found!r}"

    def replace_replica(self) -> None:
        with self._killed(self._replica()):
            self.add_replica()

    def kill_shard(self) -> None:
        with self._killed(*self._members()):
            pass

    def restart(self) -> None:
        with self._causing(Cause.EXIT, server := self._rng.choice(self._members())):
            self._restart(server)

    def pause(self) -> None:
        server = self._rng.choice([self._primary(), *self._members()])
        self._deployment.note(f"pause {server.port}")
        with self._causing(Cause.SILENCE, server):
            server.pause()
        time.sleep(self._event.for_s)
        try:
            server.resume()
        except Error:
            if not self._deployment.setup.autopilot or server in self._deployment.cluster.nodes:
                raise

    def partition(self) -> None:
        side = self._members()[: self._rng.choice((1, 1, 2))]
        _require(len(side) < len(self._deployment.servers))
        self._deployment.note(f"cut off {[server.port for server in side]}")
        try:
            with self._causing(Cause.SILENCE, *side):
                self._deployment.cluster.partition(*side)
            time.sleep(self._event.for_s)
        finally:
            self._deployment.cluster.reconnect()

    def cut_bus(self) -> None:
        """From some of the other nodes. Replication goes on."""
        primary = self._primary()
        others = [server for server in self._deployment.servers.values() if server != primary]
        chosen = self._rng.sample(others, self._rng.randint(1, len(others)))
        _require(ids := [node for server in chosen if (node := server.node_id)])  # a destroyed one has none
        with self._causing(Cause.SILENCE if len(ids) in (1, len(others)) else Cause.IMPAIRMENT, primary):
            self._cut(primary, ids, self._event.for_s)
        time.sleep(self._event.for_s)

    def _cut(self, server: Server, peers: list[str], for_s: float) -> None:
        self._deployment.note(f"cut {server.port} from {peers}")
        self._deployment.call(server, "DEBUG", "FAULT", "CUT-OFF", int(for_s * 1000) + 1, *peers)

    def slow_disk(self) -> None:
        fault = ("SLOW-SYNC", self._rng.randint(5, 300), int(self._event.for_s * 1000) + 1)
        with self._causing(Cause.IMPAIRMENT, server := self._rng.choice(self._members())):
            self._deployment.call(server, "DEBUG", "FAULT", *fault)
        time.sleep(self._event.for_s)


class Kind(NamedTuple):
    run: Callable[[Action], None]
    effects: Effects
    weight: float = 1
    may_stop: bool = False  # even if nothing gets in its way
    suits: Callable[[Setup], bool] = lambda _: True


def _has_voters(setup: Setup) -> bool:
    return setup.voters or setup.witness or not setup.cache


def _is_cache_with_voters(setup: Setup) -> bool:
    return setup.cache and _has_voters(setup)


def _has_autopilot(setup: Setup) -> bool:
    return setup.autopilot


def _lacks_autopilot(setup: Setup) -> bool:
    """For events that need a killed node to stay down."""
    return not setup.autopilot


def _may_move_slots(setup: Setup) -> bool:
    return not setup.one_shard


def _may_change_minimum(setup: Setup) -> bool:
    """With a lower one, the autopilot's events could destroy the only copy."""
    return not (setup.cache or setup.autopilot)


_MOVES, _SPLITS = Effects.REROUTES, Effects.REROUTES | Effects.SPLITS_SLOTS
_EXITS = Effects.REROUTES | Effects.DISCONNECTS
_LOSES = Effects.FAULT | Effects.ANY_LOSS
_ISOLATES = _LOSES | Effects.ISOLATES
EVENTS = {
    "reshard": Kind(Action.reshard, _MOVES, 3, suits=_may_move_slots),
    "reshard-and-back": Kind(partial(Action.reshard, back=True), _MOVES, suits=_may_move_slots),
    "reshard-by-key": Kind(lambda action: action.reshard("--no-atomic"), _SPLITS, suits=_may_move_slots),
    "reshard-by-key-and-back": Kind(
        lambda action: action.reshard("--no-atomic", back=True), _SPLITS, 0.5, suits=_may_move_slots
    ),
    "kill-ctl": Kind(Action.kill_ctl, _SPLITS, 0.5, may_stop=True, suits=_may_move_slots),
    "failover": Kind(Action.failover, _MOVES, 3),
    "add-replica": Kind(Action.add_replica, Effects.NONE, 0.5),
    "add-shard": Kind(Action.add_shard, _MOVES, 0.5, suits=_may_move_slots),
    "remove-node": Kind(Action.remove_node, _EXITS),
    "upgrade": Kind(Action.upgrade, _EXITS, 0.7),
    "rotate-password": Kind(Action.rotate_password, Effects.NONE),
    "change-users": Kind(Action.change_users, Effects.NONE, 2),
    "backup": Kind(Action.backup, Effects.NONE),
    "save": Kind(Action.save, Effects.NONE),
    "kill-primary": Kind(Action.kill_primary, _LOSES, 4),
    "kill-ahead": Kind(Action.kill_ahead, Effects.FAULT | Effects.LOSES, 2),
    "kill-and-reshard": Kind(
        Action.kill_and_reshard,
        _ISOLATES,
        suits=lambda setup: _lacks_autopilot(setup) and _may_move_slots(setup),
    ),
    "kill-during-join": Kind(Action.kill_during_join, _LOSES, may_stop=True),
    "kill-during-reshard": Kind(Action.kill_during_reshard, _LOSES, 2, may_stop=True, suits=_may_move_slots),
    "kill-replica": Kind(Action.kill_replica, Effects.FAULT, 3),
    "replace-replica": Kind(Action.replace_replica, Effects.FAULT, suits=_lacks_autopilot),
    "kill-shard": Kind(Action.kill_shard, _LOSES),
    "restart": Kind(Action.restart, Effects.FAULT, 2),
    "pause": Kind(Action.pause, _ISOLATES, 2),
    "partition": Kind(Action.partition, _ISOLATES, 2),
    "cut-bus": Kind(Action.cut_bus, _ISOLATES),
    "slow-disk": Kind(Action.slow_disk, Effects.FAULT),
    "set-voters": Kind(Action.set_voters, Effects.NONE, 2, suits=_has_voters),
    "unset-and-set-voters": Kind(
        partial(Action.set_voters, by_way_of_primaries=True), Effects.NONE, 2, suits=_is_cache_with_voters
    ),
    "set-minimum": Kind(Action.set_minimum, Effects.NONE, 2, suits=_may_change_minimum),
    "convert": Kind(Action.convert, Effects.NONE, 2, suits=lambda setup: setup.cache),
    "kill-witness": Kind(Action.kill_witness, Effects.FAULT, 3, suits=lambda setup: setup.witness),
    "kill-autopilot": Kind(Action.kill_autopilot, Effects.NONE, 3, suits=_has_autopilot),
    "kill-archiver": Kind(Action.kill_archiver, Effects.NONE, suits=lambda setup: bool(setup.archive)),
    "destroy-primary": Kind(partial(Action.destroy, choose=Action._primary), _LOSES, 7, suits=_has_autopilot),
    "destroy-replica": Kind(
        partial(Action.destroy, choose=Action._replica), Effects.FAULT, 4, suits=_has_autopilot
    ),
    "destroy-witness": Kind(
        partial(Action.destroy, choose=Action._witness),
        Effects.FAULT,
        3,
        suits=lambda setup: setup.autopilot and setup.witness,
    ),
}


def on_cluster(events: Iterable[Event]) -> list[Event]:
    """The archiver only observes, so its death is no excuse for anything that the cluster does."""
    return [event for event in events if event.kind != "kill-archiver"]


def effects_of(events: Iterable[Event]) -> Effects:
    """On a cache. Beside another event any fault can lose writes: its node may just have become a primary."""
    each = [EVENTS[event.kind].effects for event in on_cluster(events)]
    effects = reduce(or_, each, Effects.NONE)
    return effects | Effects.ANY_LOSS if effects.is_fault and len(each) > 1 else effects
