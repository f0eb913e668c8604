"""Many cores in one process and virtual time.

The simulator is only an adapter for each core: it reports links and messages, carries effects out in order,
and calls `tick` at each deadline. Every message crosses the network as the bytes of `gossip.wire`, every
Persist goes to the node's disk as a nodes.conf, and a restarted node loads that file. So it exercises
everything that a real cluster runs, except sockets and files.

Nodes are counted from 1, as in scenarios. A node is a machine with an address, a disk and, while it runs, a
`Life`: one core with its links. Faults:

    crash      the process is killed; written data survives
    power off  the machine dies too; data written without fsync may be lost
    wipe       the process is killed and its disk is lost, so it starts again under a new id
    pause      the process is stopped (SIGSTOP), and on resuming gets all pending input at once
    strike     a callback that decides before each effect whether the node's process is killed there

A run is determined by its seed. `trace` records what happened; `digest` is a checksum over every effect.
"""

import re
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import lru_cache, partial
from random import Random
from zlib import crc32

from gossip import nodes_conf, wire
from gossip.admin import FailoverMode, SlotAction
from gossip.core import Core
from gossip.effects import (
    BecomePrimary,
    CloseLink,
    Effect,
    FollowPrimary,
    Log,
    LogLevel,
    OldKeysFound,
    OpenLink,
    PauseWrites,
    Persist,
    PersistEpochs,
    PersistSlots,
    ResumeWrites,
    Send,
    SlotsLost,
)
from gossip.errors import ClusterError
from gossip.messages import (
    AuthAck,
    AuthRequest,
    Fail,
    ManualFailoverStart,
    Message,
    NodeFlag,
    NodeId,
    Ping,
)
from gossip.records import DurableHost
from gossip.settings import Settings
from gossip.slots import SLOT_COUNT, SlotSet
from gossip.state import ClusterState, random_node_id
from gossip.testing.agenda import Agenda
from gossip.testing.checkers import Safety, unsettled
from gossip.testing.host import SimHost
from gossip.testing.keys import COMPARE_MS, Keys
from gossip.testing.network import Address, End, Network, Phase, Weather
from gossip.voters import NEVER_NAMED, VoterSet

START_MS = 1_700_000_000_000
PORT = 7000
BUS_PORT = 17000
SAMPLE_MS = 1_000
TRACE_LINES = 5_000
OLDER_MAX = 64
OLDER_MS = 2_000

_decode = lru_cache(maxsize=256)(wire.decode)
"""Cached, because a broadcast sends the same frame on many links."""
_NODE_ID = re.compile(r"\b([0-9a-f]{40})(?: \(\))?")


def _set_stable(slot: int, core: Core, now_ms: int) -> None:
    core.set_slot(slot, SlotAction.STABLE, "", now_ms)


def _take(slot: int, core: Core, now_ms: int) -> None:
    core.set_slot(slot, SlotAction.NODE, core.state.me.node_id, now_ms)
    core.bump_epoch(now_ms)


@dataclass
class Disk:
    """A node's nodes.conf: as the kernel has it, and as a power failure would leave it.

    `older` holds earlier versions, each with the time at which it was replaced. A disk that loses synced data
    may come back with one of them.
    """

    written: bytes | None = None
    durable: bytes | None = None
    older: deque[tuple[int, bytes]] = field(default_factory=partial(deque, maxlen=OLDER_MAX))

    def write(self, data: bytes, now_ms: int) -> None:
        if self.written is not None:
            self.older.append((now_ms, self.written))
        self.written = data

    def go_back(self, now_ms: int, rng: Random) -> None:
        """Revert to a random version from the last OLDER_MS."""
        versions = [data for replaced_ms, data in self.older if now_ms - replaced_ms <= OLDER_MS]
        if versions:
            self.written = self.durable = rng.choice(versions)
        self.older.clear()


@dataclass
class SimNode:
    number: int
    ip: str
    settings: Settings
    rng: Random
    clock_offset_ms: int = 0
    disk: Disk = field(default_factory=Disk)
    offset_on_disk: int = 0  # the replication offset of the data on disk, as with an append-only file
    past_on_disk: list[tuple[int, int]] = field(default_factory=list)
    keys_on_disk: Mapping[int, frozenset[int]] = field(default_factory=dict)
    life: Life | None = None
    is_copy: bool = False  # started from a copy of another node's disk

    @property
    def bus_address(self) -> Address:
        return (self.ip, self.settings.bus_port)


class Life:
    """One run of a node's process, from start to crash; what `gossip.testing.network` calls a Process."""

    def __init__(self, cluster: Cluster, node: SimNode) -> None:
        self.cluster = cluster
        self.node = node
        self.machine = node.number - 1
        self.dead = False
        self.paused = False
        self._inbox: deque[Callable[[], None]] = deque()
        self._ends: dict[int, End] = {}
        self._armed_ms: int | None = None
        self.host: SimHost = self._load_data()
        self._followed: Address | None = None
        self._fed_by: Life | None = None
        self._is_asking = False  # our primary, whether its data is older
        if node.disk.written is None:
            state = ClusterState.fresh(node.rng)
            node.disk.written = node.disk.durable = nodes_conf.dump(state)
        else:
            state = nodes_conf.load(node.disk.written, self.now_ms, node.rng)
        self._origin: tuple[int, int] | None = None  # what a restarted primary has loaded, until it follows
        if state.me.is_primary:
            if node.past_on_disk:
                self._origin = self.host.past[-1][0], self.host.produced
            self.host.lead()
        run = cluster.new_run()
        self.core = Core(
            node.settings, state, self.host, node.rng, self.now_ms, run, self._durable_host(), sockets=self
        )
        self.host.count_replicas = self._replicas_in_step
        self.host.count_attached = self._replicas_attached
        self.host.replica_offsets = self._replica_offsets
        if self._origin is not None:
            self.core.loaded_files(self.now_ms)
        if self.host.keys:
            self.core.adopt_keys(SlotSet(self.host.keys), self.now_ms)

    def _load_data(self) -> SimHost:
        cluster, node = self.cluster, self.node
        return SimHost(
            cluster.agenda, self.replication_source, cluster.new_history,
            node.past_on_disk.copy(), node.offset_on_disk, keys=node.keys_on_disk,
        )  # fmt: skip

    def _durable_host(self) -> DurableHost | None:
        """Records need the detailed replication of `gossip.testing.durable`."""
        return None

    @property
    def now_ms(self) -> int:
        """The node's clock, which may be off."""
        return self.cluster.agenda.now_ms + self.node.clock_offset_ms

    # --- what the network reports --------------------------------------------------------------------------

    def deliver(self, event: Callable[[], None]) -> None:
        if self.dead:
            return
        if self.paused:
            self._inbox.append(event)
        else:
            event()

    def link_opened(self, end: End) -> None:
        self.core.link_opened(end.link, self.now_ms)
        self.carry_out()

    def link_failed(self, end: End, *, refused: bool) -> None:
        del self._ends[end.link]
        self.core.link_failed(end.link, self.now_ms, refused=refused)
        self.carry_out()

    def link_accepted(self, end: End, peer_ip: str) -> None:
        end.link = self.core.accepted(peer_ip, self.node.ip, self.now_ms)
        self._ends[end.link] = end
        self.carry_out()

    def link_closed(self, end: End) -> None:
        del self._ends[end.link]
        self.core.link_closed(end.link, self.now_ms)
        self.carry_out()

    def received(self, end: End, frame: bytes) -> None:
        self.cluster.frames_received += 1
        self.cluster.bytes_received += len(frame)
        message = _decode(frame)
        assert message is not None
        self.core.receive(end.link, message, self.now_ms)
        self.carry_out()

    def keep_alive(self, link: int) -> None:
        self.cluster.network.keep_alive(self._ends[link])

    def silence_ms(self, link: int) -> int:
        end = self._ends.get(link)
        return self.now_ms if end is None else self.cluster.agenda.now_ms - end.heard_ms

    def peer(self, link: int) -> int:
        """The number of the node at the other end of an open link."""
        peer = self._ends[link].peer
        assert peer is not None
        return peer.process.machine + 1

    # --- time ----------------------------------------------------------------------------------------------

    def resume(self) -> None:
        """Resume, handling the queued input and the timers in random order."""
        self.paused = False
        if self.node.rng.random() < 0.5:
            self._wake()
        while self._inbox and not (self.dead or self.paused):
            self._inbox.popleft()()
        self._wake()

    def _arm(self) -> None:
        if self.dead:
            return
        due_ms = self.core.next_deadline_ms() - self.node.clock_offset_ms
        if self._armed_ms is None or due_ms < self._armed_ms:
            self._armed_ms = due_ms
            self.cluster.agenda.at(due_ms, partial(self._fire, due_ms))

    def _fire(self, armed_ms: int) -> None:
        if armed_ms == self._armed_ms:
            self._armed_ms = None
            self._wake()

    def _wake(self) -> None:
        if self.dead or self.paused:
            return
        if self.core.next_deadline_ms() <= self.now_ms:
            self.core.tick(self.now_ms)
        self.carry_out()

    # --- effects -------------------------------------------------------------------------------------------

    def carry_out(self) -> None:
        cluster = self.cluster
        for effect in self.core.drain():
            if cluster.struck(self.node.number):
                return
            if isinstance(effect, Send):
                self._send(effect)
            else:
                cluster.observe(self, effect)
                self._perform(effect)
        self._arm()

    def _send(self, effect: Send) -> None:
        end = self._ends.get(effect.link)
        if end is None:
            return  # the core sent this during the input that ended the link: lost, as on a socket
        frame = self.cluster.encode(effect.message)
        self.cluster.observe_send(self, effect, frame)
        if end.phase is Phase.OPEN:
            self.cluster.network.send(end, frame)

    def _perform(self, effect: Effect) -> None:
        network = self.cluster.network
        match effect:
            case OpenLink(link, _, ip, bus_port):
                self._ends[link] = network.connect(self, link, (ip, bus_port))
            case CloseLink(link):
                if (end := self._ends.pop(link, None)) is not None:  # else its peer has just closed it
                    network.close(end)
            case Persist(fsync):
                self._persist(fsync)
            case PersistSlots(slots):
                self._write((self.node.disk.written or b"") + nodes_conf.added_lines(self.core.state, slots))
            case PersistEpochs():
                self._write(nodes_conf.with_epochs(self.node.disk.written or b"", self.core.state))
                self.node.disk.durable = self.node.disk.written
            case FollowPrimary(_, host, port, data_age_ms):
                self.cluster.catch_up()
                self._followed, self._origin = (host, port), None
                self.host.follow(data_age_ms)
            case BecomePrimary():
                self.cluster.catch_up()
                self._followed = None
                self.host.lead()
            case PauseWrites(until_ms):
                self.host.hold_writes(until_ms - self.node.clock_offset_ms)
            case ResumeWrites():
                self.host.release_writes()
            case SlotsLost(slots):
                self.host.drop(slots)
            case OldKeysFound(slots):
                if (keys := self.cluster.keys) is not None:
                    self.cluster.agenda.after(COMPARE_MS, partial(keys.compare, self, slots))
            case _:
                pass  # routing and logs touch nothing that is simulated

    def _persist(self, fsync: bool) -> None:
        disk = self.node.disk
        self._write(nodes_conf.dump(self.core.state))
        if fsync:
            disk.durable = disk.written

    def _write(self, data: bytes) -> None:
        disk = self.node.disk
        disk.write(data, self.cluster.agenda.now_ms)
        if not self.cluster.disks_forget:
            disk.older.clear()  # they would take gigabytes in a large cluster

    def replication_source(self) -> SimHost | None:
        if self.paused or self.dead or not self.core.may_follow:
            return None
        source = self._source()
        if source is not None and source is not self._fed_by:
            if self._is_ahead_of(source):
                if not self._is_asking:
                    self._is_asking = True
                    self.cluster.agenda.after(1, partial(self.deliver, partial(self._contest, source)))
                return None
            is_new = self.host.in_step and source.host.past[-1] != self.host.past[-1]
            if is_new and self.core.state.me.is_primary:
                return None
            self._fed_by = source
        above, passed = source, {self}
        while above is not None and above.host.following_since_ms is not None:
            # A replica that has no copy itself has nothing to pass on; a ring of replicas never gets one.
            if not above.host.in_step or above in passed:
                return None
            passed.add(above)
            above = above._source()
        return None if source is None else source.host

    def _is_ahead_of(self, source: Life) -> bool:
        """Whether we have newer data than this restarted primary, and are in time to replace it."""
        if source._origin is None or not source.core.state.me.unproven:
            return False
        settings = self.core.settings
        is_barred = settings.replica_no_failover or self.core.record
        return not is_barred and self.host.is_ahead_of(*source._origin)

    def _contest(self, source: Life) -> None:
        self._is_asking = False
        if self.core.may_follow and self._source() is source and self._is_ahead_of(source):
            self.core.contest_primary(self.now_ms)
            self.carry_out()

    def _fed(self) -> dict[NodeId, SimHost]:
        lives = {each.node_id: self.cluster.life_of(each.node_id) for each in self.core.state.me.replicas}
        return {
            name: life.host for name, life in lives.items() if life and life.replication_source() is self.host
        }

    def _replica_offsets(self) -> dict[NodeId, int]:
        return {name: host.offset() for name, host in self._fed().items()}

    def _replicas_attached(self) -> int:
        return len(self._fed())

    def _replicas_in_step(self) -> int:
        return sum(host.history() == self.host.history() for host in self._fed().values())

    def _source(self) -> Life | None:
        """The process that we follow, if it is reachable."""
        if self._followed is None:
            return None
        source = self.cluster.nodes_by_ip.get(self._followed[0])
        life = source.life if source is not None else None
        if life is None or life.paused or not life.core.copies.may_feed:
            return None
        if len(life.core.state.members) == 1:
            return None  # it has lost its disk, and a replica keeps its data from an empty primary
        if not self.cluster.network.connected(self.machine, life.machine):
            return None
        return life


class Cluster:
    """A simulated cluster of `node_count` machines, none running yet; see `form` and `start`."""

    def __init__(
        self, seed: int, node_count: int, settings: Settings | None = None, clock_spread_ms: int = 0
    ) -> None:
        self.rng = Random(seed)
        self.agenda = Agenda(START_MS)
        self.network = Network(self.agenda, Random(self.rng.getrandbits(64)), node_count)
        self.strike: Callable[[int], bool] | None = None
        self.trace: deque[str] = deque(maxlen=TRACE_LINES)
        self.digest = 0
        self.frames_received = self.bytes_received = 0  # by all nodes together
        self.safety = Safety()
        self.keys: Keys | None = None
        self.moved = SlotSet()  # that operators have told nodes to move
        self.disks_forget = False  # whether a power failure may undo what was synced, too
        self._histories = self._runs = 0
        self.nodes: list[SimNode] = []
        self._numbers: dict[NodeId, int] = {}
        self._encoded: tuple[Message, bytes] | None = None
        base = replace(settings or Settings(), port=PORT, bus_port=BUS_PORT)
        for number in range(1, node_count + 1):
            offset_ms = self.rng.randint(-clock_spread_ms, clock_spread_ms)
            ip = f"10.0.{number >> 8}.{number & 255}"
            node = SimNode(number, ip, base, Random(self.rng.getrandbits(64)), offset_ms)
            self.nodes.append(node)
            self.network.place(node.bus_address, number - 1)
        self.nodes_by_ip = {node.ip: node for node in self.nodes}
        self.agenda.after(SAMPLE_MS, self._sample)

    def __getitem__(self, number: int) -> SimNode:
        return self.nodes[number - 1]

    def core(self, number: int) -> Core:
        life = self[number].life
        assert life is not None, f"node {number} does not run"
        return life.core

    def life_of(self, name: NodeId) -> Life | None:
        """The process of the node with this id, if it runs."""
        number = self._numbers.get(name)
        return self[number].life if number is not None else None

    def cores(self) -> list[Core]:
        """The cores of all running processes, paused or not, except copies."""
        return [node.life.core for node in self.nodes if node.life is not None and not node.is_copy]

    def new_history(self) -> int:
        """A new replication history id."""
        self._histories += 1
        return self._histories

    def new_run(self) -> int:
        """A new run id."""
        self._runs += 1
        return self._runs

    # --- forming a cluster ---------------------------------------------------------------------------------

    def form(self, replicas: int, *, witnesses: int = 0, voters: Iterable[int] = ()) -> None:
        """Give every node a nodes.conf of one formed cluster, and start them all.

        The first nodes are the primaries, with equal shares of the slots; replicas are assigned round-robin.
        The last `witnesses` nodes are primaries without slots. `voters` are the numbers of the named voters;
        without any, the primaries with slots vote.
        """
        count = len(self.nodes) - witnesses
        primary_count = count // (replicas + 1)
        ids = [random_node_id(self.rng) for _ in self.nodes]
        shards = [random_node_id(self.rng) for _ in range(primary_count)]
        records = []
        for index, node in enumerate(self.nodes[:count]):
            shard = index % primary_count
            is_primary = index < primary_count
            share = (shard * SLOT_COUNT // primary_count, (shard + 1) * SLOT_COUNT // primary_count - 1)
            record = nodes_conf.NodeRecord(
                node=ids[index],
                flags=NodeFlag.PRIMARY if is_primary else NodeFlag.REPLICA,
                ip=node.ip,
                port=PORT,
                bus_port=node.settings.bus_port,
                replica_of="" if is_primary else ids[shard],
                config_epoch=shard + 1,
                slots=SlotSet.from_ranges([share]) if is_primary else SlotSet(),
                shard_id=shards[shard],
            )
            records.append(record)
        for epoch, node in enumerate(self.nodes[count:], primary_count + 1):
            name = ids[node.number - 1]
            records.append(
                replace(records[0], node=name, ip=node.ip, config_epoch=epoch, slots=SlotSet(), shard_id=name)
            )
        named = frozenset(ids[number - 1] for number in voters)
        voter_set = VoterSet(ids[0], 1, named) if named else NEVER_NAMED
        conf = nodes_conf.NodesConf(tuple(records), primary_count + witnesses, 0, voter_set=voter_set)
        common = nodes_conf.render(conf)
        for record, node in zip(records, self.nodes, strict=True):
            own = replace(record, flags=record.flags | NodeFlag.MYSELF)
            lines = (nodes_conf.node_line(each, aux=True).encode() for each in (record, own))
            node.disk.written = node.disk.durable = common.replace(next(lines), next(lines))
        for node in self.nodes:
            self.start(node.number)

    # --- faults --------------------------------------------------------------------------------------------

    def start(self, number: int) -> None:
        """Start the node's process from what is on its disk."""
        node = self[number]
        assert node.life is None, f"node {number} runs already"
        self.catch_up()
        self.note(f"{number} starts")
        life = node.life = self._new_life(node)
        if not node.is_copy:
            self._numbers[life.core.state.me.node_id] = number
        self.network.listen(node.bus_address, life)
        life.carry_out()

    def _new_life(self, node: SimNode) -> Life:
        return Life(self, node)

    def crash(self, number: int) -> None:
        self._end(number, "crashes")
        self.network.process_died(self[number].bus_address)

    def power_off(self, number: int) -> None:
        self._end(number, "loses power")
        self.network.power_off(self[number].bus_address)
        disk = self[number].disk
        if self.disks_forget and self.rng.random() < 0.5:
            disk.go_back(self.agenda.now_ms, self.rng)
        elif self.rng.random() < 0.5:
            disk.written = disk.durable

    def wipe(self, number: int) -> None:
        self.crash(number)
        self.note(f"{number} loses its disk")
        node = self[number]
        node.disk, node.offset_on_disk, node.past_on_disk, node.keys_on_disk = Disk(), 0, [], {}

    def _end(self, number: int, what: str) -> None:
        node = self[number]
        assert node.life is not None, f"node {number} does not run"
        self.catch_up()
        self.note(f"{number} {what}")
        node.offset_on_disk = node.life.host.produced
        node.past_on_disk = node.life.host.past
        node.keys_on_disk = node.life.host.keys
        node.life.dead = True
        node.life = None

    def move(self, ips: dict[int, str]) -> None:
        """Give machines other addresses while their processes are down; peers keep the old ones on disk."""
        for number, ip in ips.items():
            node = self[number]
            assert node.life is None, f"node {number} runs"
            self.note(f"{number} moves to {ip}")
            node.ip = ip
            self.network.place(node.bus_address, number - 1)
        self.nodes_by_ip = {node.ip: node for node in self.nodes}

    def copy(self, number: int) -> None:
        """Start a copy of the node's disk on a new machine, which gets the next number."""
        original = self[number]
        copy = len(self.nodes) + 1
        self.note(f"{copy} is a copy of {number}")
        rng, disk = Random(self.rng.getrandbits(64)), replace(original.disk)
        node = SimNode(copy, f"10.8.0.{copy}", original.settings, rng, disk=disk, is_copy=True)
        node.offset_on_disk, node.past_on_disk = original.offset_on_disk, original.past_on_disk.copy()
        self.nodes.append(node)
        self.nodes_by_ip[node.ip] = node
        self.network.add_machine()
        self.network.place(node.bus_address, copy - 1)
        self.start(copy)

    def pause(self, number: int, for_ms: int | None = None) -> None:
        """Stop the process, for good or for a while."""
        life = self[number].life
        assert life is not None, f"node {number} does not run"
        self.catch_up()
        self.note(f"{number} is stopped")
        life.paused = True
        if for_ms is not None:
            self.agenda.after(for_ms, partial(self._resume, number, life))

    def resume(self, number: int) -> None:
        life = self[number].life
        assert life is not None, f"node {number} does not run"
        self._resume(number, life)

    def _resume(self, number: int, life: Life) -> None:
        if life.paused and not life.dead:
            self.note(f"{number} continues")
            life.resume()

    def partition(self, groups: list[list[int]]) -> None:
        self.catch_up()
        self.note("partition " + " | ".join(",".join(map(str, group)) for group in groups))
        self.network.partition([[number - 1 for number in group] for group in groups])

    def silence(self, sender: int, receivers: list[int]) -> None:
        """Drop what a node sends to these receivers, until the network is healed."""
        self.catch_up()
        self.note(f"{sender} is not heard by " + ",".join(map(str, sorted(receivers))))
        self.network.silence(sender - 1, [receiver - 1 for receiver in receivers])

    def heal(self) -> None:
        self.catch_up()
        self.note("heal")
        self.network.heal()

    def struck(self, number: int) -> bool:
        """Whether the node's process is killed now, before its next effect."""
        if self.strike is None or not self.strike(number):
            return False
        self.crash(number)
        return True

    def hold_keys(self) -> None:
        """Have clients write keys, and check that none is lost that a whole shard has had."""
        self.keys = Keys(self, Random(self.rng.getrandbits(64)))
        self.keys.write()

    def catch_up(self) -> None:
        """Bring replication up to date; call this before connectivity changes."""
        for node in self.nodes:
            if node.life is not None:
                node.life.host.catch_up()

    # --- running -------------------------------------------------------------------------------------------

    def advance(self, for_ms: int) -> None:
        self.agenda.run_until(self.agenda.now_ms + for_ms)

    def advance_until(self, done: Callable[[], bool], within_ms: int, step_ms: int = 50) -> bool:
        """Advance time until `done`; returns whether that happened within `within_ms`."""
        deadline_ms = self.agenda.now_ms + within_ms
        while not done():
            if self.agenda.now_ms >= deadline_ms:
                return False
            self.advance(step_ms)
        return True

    def act(self, number: int, command: Callable[[Core, int], None]) -> None:
        """Run an admin verb of a node's core: `command(core, now_ms)`."""
        life = self[number].life
        assert life is not None, f"node {number} does not run"
        command(life.core, life.now_ms)
        life.carry_out()

    def try_failover(
        self, number: int, mode: FailoverMode = FailoverMode.NORMAL, *, force: bool = False
    ) -> bool:
        """CLUSTER FAILOVER on a replica; returns whether the node accepted the command.

        `force` turns a normal failover into a forced one.
        """
        if force and mode is FailoverMode.NORMAL:
            mode = FailoverMode.FORCE
        return self._try(number, lambda core, now_ms: core.failover(mode, now_ms))

    def try_set_voters(self, number: int, voters: list[int]) -> bool:
        """CLUSTER VOTERS SET, from the version that the node has; returns whether it accepted the command."""
        version, ids = self.core(number).state.voter_set.version, [self.name_of(each) for each in voters]
        return self._try(number, lambda core, now_ms: core.set_voters(version, ids, now_ms))

    def _try(self, number: int, command: Callable[[Core, int], None]) -> bool:
        try:
            self.act(number, command)
        except ClusterError as refusal:
            self.note(f"{number} refuses: {refusal}")
            return False
        return True

    def end_faults(self) -> None:
        """Heal the network, and restart or resume every node."""
        self.strike = None
        self.network.weather = Weather()
        self.heal()
        for node in self.nodes:
            if node.life is None:
                self.start(node.number)
            elif node.life.paused:
                self.resume(node.number)

    def settle(self, within_ms: int) -> str | None:
        """End all faults, restart dead nodes and let the cluster settle; returns any remaining difference."""
        self.end_faults()
        self._close_slots()
        if not self.advance_until(lambda: unsettled(self.cores()) is None, within_ms // 2, step_ms=500):
            self._cover_slots()
            self.advance_until(lambda: unsettled(self.cores()) is None, within_ms // 2, step_ms=500)
        return unsettled(self.cores())

    def _close_slots(self) -> None:
        """Close abandoned migrations, as an operator would, because an importing node ignores claims."""
        for node in self.nodes:
            assert node.life is not None
            state = node.life.core.state
            for slot in [*state.migrating, *state.importing]:
                with suppress(ClusterError):
                    self.act(node.number, partial(_set_stable, slot))

    def _cover_slots(self) -> None:
        """Give each slot left unowned by a move to the node with most of its keys, as `ctl` does."""
        lives = [node.life for node in self.nodes if node.life and node.life.core.state.me.is_primary]
        owned = SlotSet.joined(life.core.state.me.slots for life in lives)
        for slot in self.moved - owned:
            counts = [life.host.count_keys_in_slot(slot) for life in lives]
            number = lives[counts.index(max(counts))].node.number
            self.note(f"slot {slot} is nobody's, and goes to {number}")
            self.act(number, partial(_take, slot))

    def _sample(self) -> None:
        self.safety.sample(self.cores())
        self.agenda.after(SAMPLE_MS, self._sample)

    # --- tracing -------------------------------------------------------------------------------------------

    def encode(self, message: Message) -> bytes:
        """Encode a message; a broadcast is encoded only once for all its links."""
        if self._encoded is None or self._encoded[0] is not message:
            self._encoded = (message, wire.encode(message))
        return self._encoded[1]

    def observe(self, life: Life, effect: Effect) -> None:
        """Look at an effect that is about to be carried out."""
        text = self._describe(life, effect)
        if text is not None:
            self.note(f"{life.node.number} {text}")

    def observe_send(self, life: Life, effect: Send, frame: bytes) -> None:
        """Look at a message that is about to be sent. Raises InvariantError."""
        self.digest = crc32(frame, self.digest)
        if isinstance(effect.message, Ping):
            return  # no rule concerns heartbeats, and they are not traced
        node = life.node
        self.safety.about_to_send(node.number, life.peer(effect.link), effect.message, node.disk.durable)
        self.observe(life, effect)

    def note(self, text: str) -> None:
        seconds = (self.agenda.now_ms - START_MS) / 1000
        self.digest = crc32(f"{seconds} {text}".encode(), self.digest)
        self.trace.append(f"{seconds:10.3f}  {text}")

    def _describe(self, life: Life, effect: Effect) -> str | None:
        """The effect's line in the trace, or None if it is not worth one."""
        match effect:
            case Send(link, AuthAck(header)):
                return f"votes for {life.peer(link)} in epoch {header.current_epoch}"
            case Send(link, AuthRequest(header)):
                return f"asks {life.peer(link)} for its vote in epoch {header.current_epoch}"
            case Send(link, Fail(_, failed)):
                return f"tells {life.peer(link)} that {self.number_of(failed)} failed"
            case Send(link, ManualFailoverStart()):
                return f"asks {life.peer(link)} to hold its writes"
            case FollowPrimary(name, _, _, _):
                return f"follows {self.number_of(name)}"
            case BecomePrimary():
                return "becomes a primary"
            case SlotsLost(slots):
                return f"loses slots {slots}"
            case PauseWrites() | ResumeWrites():
                return "holds writes" if isinstance(effect, PauseWrites) else "lets writes go on"
            case Log(level, text) if level in (LogLevel.NOTICE, LogLevel.WARNING):
                return "logs: " + _NODE_ID.sub(lambda found: self.number_of(found[1]), text)
            case _:
                return None

    def name_of(self, number: int) -> NodeId:
        """The id under which a node, running or not, last ran."""
        return next(name for name, one in reversed(self._numbers.items()) if one == number)

    def number_of(self, name: str) -> str:
        """The number of a node that has run, or a shortened id."""
        number = self._numbers.get(name)
        return name[:8] if number is None else str(number)
