"""The node's part in the cluster: drives the gossip core and carries out its effects.

There is one driver and no concurrency. Every event (a frame, a deadline, an operator's command, a wake-up) is
passed to the core, and then `carry_out` runs its effects in order. Local effects and nodes.conf come before
anything is sent. A node that cannot write nodes.conf exits at once, since it must send no vote, reply or
acknowledgement that it cannot remember.

The events of one round of the bus share their slow effects: after all of them, routes are rebuilt and
nodes.conf is written once, and each link gets its frames together. So the further a node is behind, the less
each message costs it.
"""

import socket
from collections.abc import Callable, Hashable, Iterator
from random import Random
from typing import Any, TypeGuard, TypeVar

import trio

from gossip import wire
from gossip.admin import FailoverMode
from gossip.core import Core
from gossip.effects import (
    AdoptMinimum,
    BecomePrimary,
    DeliverNote,
    Effect,
    FlushAll,
    FollowPrimary,
    Log,
    Network,
    OldKeysFound,
    OpenLink,
    PauseWrites,
    Persist,
    PersistEpochs,
    PersistSlots,
    RequestAcks,
    ResumeWrites,
    RoutesChanged,
    Send,
    SlotsLost,
    StartHistory,
)
from gossip.errors import ClusterError
from gossip.health import LATE_MS
from gossip.member import LinkId, Member
from gossip.messages import Message, MessageType, NodeFlag, Ping, Publish, type_of
from gossip.slots import SlotSet
from gossip.state import Backup, ClusterState
from node.acl.service import Acl
from node.base.clock import Clock
from node.base.errors import CommandError
from node.base.faults import Faults
from node.base.integers import INT64_MAX
from node.cluster.auditing import ClusterAudit
from node.cluster.bus import Bus
from node.cluster.durability import Durability
from node.cluster.host import DataHost, count_keys, history_of, linked_keys
from node.cluster.keyring import Keyring
from node.cluster.link import BusLink, Traffic
from node.cluster.nodes_file import NodesFile, NodesFileError
from node.cluster.one_shard import OneShard
from node.cluster.proofs import Proofs, UnprovenError, calling
from node.cluster.publisher import Publisher
from node.cluster.routing import Router
from node.cluster.settings import FOLLOWED, bus_port, core_settings
from node.config import table as directives
from node.context import NodeContext
from node.dispatch.pubsub import PubSub
from node.dispatch.reservations import Reservations
from node.dispatch.watches import Watches
from node.persistence.aof.writer import AofWriter
from node.replication.handshake import HandshakeRefused
from node.replication.service import Replication
from node.resp.stream import BufferedStream
from node.scripting.service import Scripting
from node.tls.contexts import Tls

T = TypeVar("T")

SYNC_AFTER_S = 0.2
"""How long a nodes.conf written without fsync may stay unsynced; one sync covers all changes in that time."""


class Cluster:
    """Drives the gossip core and carries out its effects.

    Raises NodesFileError at construction when nodes.conf cannot be used.

    The services above register callbacks in `on_routes_changed`, `on_slots_lost`, `on_old_keys`, `on_flushed`
    and `on_note`.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        watches: Watches,
        reservations: Reservations,
        pubsub: PubSub,
        faults: Faults,
        tls: Tls,
        acl: Acl,
        scripting: Scripting,
        replication: Replication,
        host: DataHost,
        aof_writer: AofWriter,
        rng: Random,
    ) -> None:
        self._config = context.config
        self._log = context.log
        self._clock = Clock()
        self._node_clock = context.clock
        self._databases = context.databases
        self._clients = context.clients
        self._watches = watches
        self._faults = faults
        self._runs = scripting.runs
        self._replication = replication
        self._aof_writer = aof_writer
        self.on_routes_changed: list[Callable[[], None]] = []
        self.on_slots_lost: list[Callable[[SlotSet], None]] = []
        self.on_old_keys: list[Callable[[SlotSet], None]] = []
        self.on_flushed: list[Callable[[], None]] = []  # a replica has left its shard and dropped the data
        self.on_note: dict[int, Callable[[str, bytes], None]] = {}  # by topic
        self._loop = context.loop
        self._timers = context.timers
        self._due_ms = 0  # when the loop calls `due`; 0: not set
        self._bus_due_ms = 0  # when the bus must be served without input; 0: never
        self._busy = False
        self._running = False
        self.started = trio.Event()  # set once nodes.conf has taken effect
        self._put_off: list[Effect] = []
        self._primary_run = 0
        self._is_primary_dark = False
        self.outdated_primary = ""  # the id of the primary that we contest, or did when we were promoted
        self._in_round = False
        self._save: Persist | None = None  # this and the next three are effects that wait for `_finish`
        self._slots_to_save: list[int] = []
        self._saves_epochs = False
        self._network: list[Network] = []
        self._views: dict[Hashable, Any] = {}  # see `cached`
        self._views_version = -1
        self._turn_is_open = False  # whether `order_slot` was called in this turn
        self._written = trio.Event()  # set when nodes.conf has changed
        self._file = NodesFile(
            context.config.resolve(context.config[directives.CLUSTER_CONFIG_FILE]), faults.before_sync
        )
        now_ms = self._clock.update_steady()
        state = self._file.load(now_ms, rng)
        if state is None:
            state = ClusterState.fresh(rng)
            state.has_unsharded = context.config[directives.CLUSTER_UNSHARDED_DATABASES]
            context.log.notice(f"No cluster configuration found, I'm {state.me.node_id}")
        else:
            context.log.notice(f"Node configuration loaded, I'm {state.me.node_id}")
        self._bus_port = bus_port(context.config)
        run = rng.getrandbits(64) | 1
        settings = core_settings(context.config, self._bus_port)
        state.is_durable = settings.is_durable
        self.core = Core(settings, state, host, rng, now_ms, run, durable_host=host, sockets=self)
        self.host = host
        self._durability = Durability(
            context,
            core=self.core,
            replication=replication,
            file=aof_writer,
            now_ms=self.now_ms,
            on_ack=lambda: self._order_soon(Core.count_acks),
        )
        context.clients.guard.on_lease_wanted = lambda: self._order_soon(Core.renew_lease)
        context.config.on_change_of(_OF_FILES, self.carry_out)
        self._file.save(state, fsync=True)
        self._traffic = Traffic(context.loop, pubsub)
        self._publisher = Publisher(self._traffic, context.timers, self._recipients)
        self._set_send_limit(context.config[directives.CLUSTER_LINK_SENDBUF_LIMIT])
        context.config.on_change(directives.CLUSTER_LINK_SENDBUF_LIMIT, self._set_send_limit)
        self.proofs = Proofs(Keyring(context.config, acl, state), acl, self.core)
        self.bus = Bus(
            self,
            context.loop,
            self._traffic,
            timeout_s=lambda: self.core.settings.node_timeout_ms / 1000,
            rest_s=lambda: self.core.rest_ms() / 1000,
            source_address=lambda: context.config[directives.BIND_SOURCE_ADDR],
            secure=tls.for_bus,
            proofs=self.proofs,
            warn=context.log.warning,
            serve_in=self._serve_bus_in,
        )
        self.cut: frozenset[str] = frozenset()  # fault injection: the ids of nodes we are cut off from
        self._dark_ms = 0  # when that cut began, if it is dark
        self._dropped_type = -1  # see `drop_type`
        self.router = Router(self.core, context, reservations, count_keys, linked_keys)
        self.one_shard = OneShard(context, state)
        self.audit = ClusterAudit(context, state)
        context.config.on_change_of(FOLLOWED, self._settings_changed)
        context.config.store(directives.CLUSTER_LAST_BACKUP, state.last_backup or ())
        context.config.on_change(directives.CLUSTER_LAST_BACKUP, self._record_backup)
        context.config.store(directives.CLUSTER_ARCHIVED_UNTIL, state.archived_until_ms)
        context.config.on_change(directives.CLUSTER_ARCHIVED_UNTIL, self._record_archive)
        self._state = state
        context.loop.periodic_hooks.append(self.wake)
        context.loop.before_sleep.append(self.end_of_turn)
        pubsub.forward = context.loop.publisher = self._publisher
        replication.follower.cluster = self

    async def run(self, listeners: list[socket.socket]) -> None:
        """The task; runs until cancelled."""
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.bus.run, listeners, self._started)
                nursery.start_soon(self._sync_behind)
        finally:
            self._running, self._loop.bus_handler = False, None
            self._file.close(self._state, unsaved=self.core.unsaved)

    def _started(self) -> None:
        self._running, self._loop.bus_handler = True, self
        self.carry_out()
        self.started.set()

    def now_ms(self) -> int:
        """The core's time, which is steady time."""
        return self._clock.update_steady()

    def unix_ms(self, core_ms: int) -> int:
        """A time of the core as Unix time, for showing it; 0, which means never, stays 0."""
        self._clock.update()
        return core_ms and core_ms + self._clock.stepped_ms

    # Events, passed to the core

    def wake(self) -> None:
        """Called when time has passed: a stopped primary must not serve what waits in its sockets."""
        if self.core.woke_up(self._clock.update_steady()):
            self.carry_out()

    def hear(self) -> None:
        """Serves the bus and the timers while a long command (a script) blocks the loop, so that peers keep
        seeing this node as alive.

        Effects that would change the data or role during that command (`_UNSETTLING`) wait until it ends.
        """
        if not self._running:
            return
        self.bus.include_direct_links()
        self.bus.hear()
        self._tick()

    def _tick(self) -> None:
        now_ms = self._clock.update_steady()
        if now_ms >= self.core.next_deadline_ms():
            self._report_heard()
            self.core.tick(now_ms)
            self.carry_out()

    def _order_soon(self, what: Callable[[Core, int], None]) -> None:
        self._timers.at(0, lambda: self.order(what))

    def round(self, serve: Callable[[], None]) -> None:
        outer, self._in_round = self._in_round, True
        try:
            self._report_heard()
            serve()
        finally:
            self._in_round = outer
        self.carry_out()

    def order(self, what: Callable[[Core, int], T]) -> T:
        """Runs an operator's command. Raises CommandError with Redis's text when the core refuses it."""
        try:
            return self._ask(what)
        finally:
            self.carry_out()

    def order_slot(self, slot: int, what: Callable[[Core, int], T]) -> T:
        """Runs a command about one slot, which may be one of thousands in a row.

        The change affects routing at once, and is in nodes.conf before the turn's replies are sent
        (`end_of_turn`). Until the core has applied the other consequences, each request for the slot is
        routed.
        """
        self.router.suspend(slot)
        self._turn_is_open = True
        self._replication.follower.recheck()  # so that an acknowledgement carries it out first
        return self._ask(what)

    def sync_with_turn(self) -> None:
        """For a slot order: syncs nodes.conf before the turn's replies, an acknowledgement or a position.

        The append-only file gets a new position although no data has changed, so older files count as such.
        """
        self._save = Persist(fsync=True)
        self._aof_writer.before_position = self.sync_slots
        self._aof_writer.is_position_due |= bool(self._aof_writer.position_epoch)

    def sync_slots(self) -> None:
        """Call before a position is saved: after a restart, it also vouches for each SETSLOT before it."""
        if self._aof_writer.before_position is not None:
            self._write_file()

    def publish_slots(self) -> None:
        """Announces pending slot changes before a client reads the slot map, as it may ask peers next."""
        if not self.core.slots_concluded:
            self.order(Core.conclude_slots)

    def _ask(self, what: Callable[[Core, int], T]) -> T:
        try:
            return what(self.core, self._clock.update_steady())
        except ClusterError as refused:
            raise CommandError(f"{refused.code} {refused}".encode()) from None

    def end_of_turn(self) -> None:
        """Called before replies are sent: finishes the work left by slot commands and published messages."""
        if self._turn_is_open or self._put_off:
            self.carry_out()
            self._turn_is_open = False
        if self._traffic.flagged:
            self.bus.serve_flagged()

    def accepted(self, peer_ip: str, local_ip: str) -> LinkId:
        link = self.core.accepted(peer_ip, local_ip, self._clock.update_steady())
        self._after_event()
        return link

    def opened(self, link: LinkId) -> None:
        self.core.link_opened(link, self._clock.update_steady())
        self._after_event()

    def failed(self, link: LinkId, *, refused: bool) -> None:
        self.core.link_failed(link, self._clock.update_steady(), refused=refused)
        self._after_event()

    def closed(self, link: LinkId) -> None:
        self.core.link_closed(link, self._clock.update_steady())
        self._after_event()

    def received(self, link: LinkId, message: Message) -> None:
        is_dropped = self._dropped_type == -2 or 0 <= self._dropped_type == type_of(message)
        if (self.cut and self._is_lost(link, message)) or is_dropped:
            return
        self.core.receive(link, message, self._clock.update_steady())
        self._after_event()

    def bad_frame(self, link: LinkId, problem: str) -> None:
        self.core.bad_frame(link, problem, self._clock.update_steady())
        self._after_event()

    def _after_event(self) -> None:
        if not self._in_round or self.core.has_local_effects:
            self.carry_out()

    # What the core asks of the sockets

    def keep_alive(self, link: LinkId) -> None:
        self.bus.keep_alive(link)

    def silence_ms(self, link: LinkId) -> int:
        is_dark = self._dark_ms and self._is_lost(link, None)
        return self.now_ms() - self._dark_ms if is_dark else self.bus.silence_ms(link)

    def replace_stuck_link(self, member: Member) -> None:
        """Call when the member has answered on another connection: a partition may just have ended."""
        if (link := member.link) is not None and self.bus.is_stuck(link.id):
            self.bus.close(link.id)
            self.closed(link.id)

    # Published messages

    def admits(self, link: LinkId, kind: int | None) -> bool:
        is_dropped = self._dropped_type != -1 if kind is None else self._dropped_type in (-2, kind)
        is_member = self.core.identify(link, self._clock.update_steady())
        self._after_event()
        return is_member and not is_dropped and not self._is_lost(link, None)

    def _report_heard(self) -> None:
        """Tells the core of delivered messages: they show that a peer is alive while its heartbeats queue."""
        while self._traffic.heard:
            link = self._traffic.heard.pop()
            self.core.heard(link.id, link.take_heard_ms(), self._clock.update_steady())

    def _recipients(self) -> tuple[dict[BusLink, bool], list[BusLink], bytes]:
        """Returns the links on which `Publisher` sends messages."""
        links = {
            member: link
            for member in self._state.others()
            if member.link and member.link.is_open and member.node_id not in self.cut
            if (link := self.bus.link(member.link.id))
        }
        light = {
            link: bool(each.own_flags & NodeFlag.LIGHT_PUBLISH_SUPPORTED) for each, link in links.items()
        }
        full = b"" if all(light.values()) else wire.encode(Publish(self.core.header(), b"", b""))
        return light, [links[member] for member in self._state.shard() if member in links], full

    def message_counts(self) -> dict[str, dict[MessageType, int]]:
        """How many messages of each type were "sent" and "received" (CLUSTER INFO)."""
        sent, received = dict(self.core.sent), dict(self.core.received)
        for counts, compiled in (sent, self._traffic.sent), (received, self._traffic.received):
            for kind, count in zip((MessageType.PUBLISH, MessageType.PUBLISHSHARD), compiled, strict=True):
                counts[kind] = counts.get(kind, 0) + count
        return {"sent": sent, "received": received}

    # As the loop's bus handler

    def readable(self) -> None:
        self._bus_due_ms = 0
        self.bus.serve()

    def _serve_bus_in(self, wait_s: float) -> None:
        self._bus_due_ms = self._clock.update_steady() + round(wait_s * 1000)
        self._arm()

    def due(self) -> None:
        now_ms = self._clock.update_steady()
        is_late = now_ms - self._due_ms > LATE_MS  # short of CPU: the answers that we wait for may have come
        if is_late:
            self.bus.include_direct_links()
        if is_late or 0 < self._bus_due_ms <= now_ms:
            self.readable()
        self._due_ms = 0
        self._tick()
        self._arm()

    # Files and settings

    async def _sync_behind(self) -> None:
        """Syncs what was written without a sync, and closes old versions."""
        while True:
            await self._written.wait()
            await trio.sleep(SYNC_AFTER_S)
            self._written = trio.Event()
            try:
                await trio.to_thread.run_sync(self._file.syncing(self._state))
            except NodesFileError as failed:
                self._cannot_keep(failed)

    def _cannot_keep(self, failed: NodesFileError) -> None:
        self._log.die(f"{failed}; exiting, because this node cannot persist its cluster state")

    def _settings_changed(self) -> None:
        self.core.settings = core_settings(self._config, self._bus_port)
        if self.core.state.is_durable != self.core.settings.is_durable:
            self.core.state.is_durable = self.core.settings.is_durable
            self.order(lambda core, now_ms: core.save_config(now_ms))
        self.carry_out()

    def _set_send_limit(self, limit_bytes: int) -> None:
        self._traffic.send_limit_bytes = limit_bytes

    def _record_backup(self, values: tuple[int, ...]) -> None:
        recorded = self.order(
            lambda core, now_ms: core.note_backup(Backup(*values) if values else None, now_ms)
        )
        self._config.store(directives.CLUSTER_LAST_BACKUP, recorded or ())

    def _record_archive(self, until_ms: int) -> None:
        """A time in the future counts as now, or a fast clock would hide the archiver's death."""
        until_ms = min(until_ms, self.unix_ms(self.now_ms()))
        self.order(lambda core, now_ms: core.note_archive(until_ms, now_ms))
        self._config.store(directives.CLUSTER_ARCHIVED_UNTIL, until_ms)

    # Carrying out the core's effects

    def carry_out(self) -> None:
        """Runs the pending effects in order, and arms the next deadline."""
        self._replication.follower.recheck()
        if self._busy or not self._running:
            return  # the outer call, or the start, does what is left
        self._busy = True
        try:
            if self._put_off:
                self._do_put_off()
            self._drain()
            while not self._in_round and (
                self._network or self._save or self._slots_to_save or self._saves_epochs
            ):
                self._finish()
                self._drain()
        finally:
            self._busy, self._publisher.is_stale = False, True
            self.router.check_version()
        if not self._in_round:
            if self.core.slots_concluded:
                self.router.resume()
            self._arm()

    def _drain(self) -> None:
        while effects := self.core.drain() or self._follow_core():
            several = self._turn_is_open and len(effects) > 1
            for effect in _without_stale_pongs(effects) if several else effects:
                if isinstance(effect, Network):
                    self._network.append(effect)
                else:
                    self._do(effect)

    def _follow_core(self) -> list[Effect]:
        """Applies the shard's record, and so CommitRuleChanged; returns the effects that this has caused."""
        if self._state.me.is_replica and self._replication.is_primary and not self._put_off:
            self._do(_FOLLOW_NOBODY)
        primary = self._state.me.primary
        if primary is not None:
            self.outdated_primary = primary.node_id if self._state.me.contests else ""
        if primary is not None and primary.run and primary.run != self._primary_run:
            self._primary_run = primary.run
            self._replication.follower.hurry_up()  # a restarted primary waits for us
        was_dark, self._is_primary_dark = self._is_primary_dark, primary is not None and primary.is_dark
        if was_dark and not self._is_primary_dark:  # TCP may wait for many seconds before it resends
            self._replication.follower.drop()
            self._replication.follower.hurry_up()
        self._durability.follow()
        return self.core.drain()

    def _finish(self) -> None:
        """Writes nodes.conf, and only then uses the network."""
        network, self._network = self._network, []
        if self._save or self._slots_to_save or self._saves_epochs:
            self._write_file()
        for effect in network:
            if isinstance(effect, Send):
                if not (self.cut and self._is_lost(effect.link, None)):
                    self.bus.send(effect.link, effect.message)
            elif isinstance(effect, OpenLink):
                if not (self._dark_ms and effect.node_id in self.cut):
                    member = self._state.members.get(effect.node_id)
                    is_meet = member is not None and member.wants_meet
                    self.bus.open(
                        effect.link, effect.ip, effect.bus_port, is_probe=effect.is_probe, is_meet=is_meet
                    )
            else:
                self.bus.close(effect.link)
        self.bus.flush()

    def _write_file(self) -> None:
        save, slots, epochs = self._save, self._slots_to_save, self._saves_epochs
        self._save, self._slots_to_save, self._saves_epochs = None, [], False
        fsync = epochs or (save is not None and save.fsync)
        try:
            if save or (slots and (epochs or self.core.unsaved)):
                self._file.save(self._state, fsync=fsync)
            elif slots:
                self._file.add(self._state, slots)
            else:
                self._file.save_epochs(self._state)
        except NodesFileError as failed:
            self._cannot_keep(failed)
        self._aof_writer.before_position = None
        if not fsync:
            self._written.set()

    def _do_put_off(self) -> None:
        if self._runs.running is None:
            effects, self._put_off = self._put_off, []
            for effect in effects:
                self._do(effect)
            self._clients.unpause(_PROMOTION)

    def _do(self, effect: Effect) -> None:
        if isinstance(effect, _UNSETTLING) and self._runs.running is not None:
            self._put_off.append(effect)
            if isinstance(effect, BecomePrimary):  # the routes lead here already, but no reply is guarded yet
                self._clients.pause(_PROMOTION, INT64_MAX, all_commands=False, reads=True)
            return
        match effect:
            case DeliverNote(sender=sender, payload=payload, topic=topic):
                self.on_note[topic](sender, payload)
            case Persist(fsync=fsync):
                self._save = effect if fsync else self._save or effect
            case PersistSlots(slots=slots):
                self._slots_to_save += slots
            case PersistEpochs():
                self._saves_epochs = True
            case RoutesChanged():
                self._routes_changed()
            case Log(level=level, text=text):
                getattr(self._log, level.value)(text)
            case FollowPrimary(node_id=node_id, host=host, port=port, data_age_ms=data_age_ms):
                self.audit.follows(node_id)
                self._replication.follow(host, port, data_age_ms)
            case BecomePrimary(expects_replicas=expects_replicas):
                self._replication.primary.keeps_backlog = self.core.record is not None
                self._replication.promote(expects_replicas=expects_replicas)
                self.audit.promoted()
            case StartHistory():
                self._replication.start_history()
            case AdoptMinimum(copies=copies):
                self._durability.adopt_minimum(copies)
            case RequestAcks():
                self._replication.primary.replicas.ask()
                self._replication.primary.flush()
            case SlotsLost(slots=slots):
                for callback in self.on_slots_lost:
                    callback(slots)
            case OldKeysFound(slots=slots):
                for callback in self.on_old_keys:
                    callback(slots)
            case PauseWrites(until_ms=until_ms):
                self._pause_writes(until_ms - self._clock.update_steady())
            case ResumeWrites():
                self._clients.unpause("failover")
                self._replication.hold_offset(0)
            case FlushAll():
                for database in self._databases:
                    database.clear()
                self._watches.recheck()
                for flushed in self.on_flushed:
                    flushed()

    def _routes_changed(self) -> None:
        self.router.rebuild()
        self.one_shard.follow()
        core, replication = self.core, self._replication
        if not core.holds_requests:
            self._clients.unpause(_OUT_OF_TOUCH)
        elif _OUT_OF_TOUCH not in self._clients.pauses():
            reads = not self._config[directives.CLUSTER_ALLOW_READS_WHEN_DOWN]
            self._clients.pause(_OUT_OF_TOUCH, INT64_MAX, all_commands=False, reads=reads)
        replication.primary.confirmation.lead(core.leads)
        replication.follower.hold(held=not self._durability.may_follow)
        replication.withhold(withheld=not core.copies.may_feed)
        replication.primary.send_now()  # slot commands must reach replicas now, as peers learn of them
        for callback in self.on_routes_changed:
            callback()

    def _pause_writes(self, duration_ms: int) -> None:
        until_ms = self._node_clock.update_steady() + duration_ms
        self._clients.pause("failover", until_ms, all_commands=False, reads=self.core.record is not None)
        self._replication.hold_offset(until_ms)

    # What replication asks (node.replication.apply.Membership)

    @property
    def node_id(self) -> bytes:
        return self.core.state.me.node_id.encode()

    @property
    def primary_id(self) -> bytes:
        primary = self.core.state.me.primary
        return b"" if primary is None else primary.node_id.encode()

    @property
    def shard_id(self) -> str:
        """That of our primary, or its node ID if it reports none; "" without a primary."""
        primary = self.core.state.me.primary
        return "" if primary is None else primary.shard_id or primary.node_id

    @property
    def is_unproven(self) -> bool:
        return self.core.state.me.unproven

    async def log_in(self, stream: BufferedStream, ip: str, port: int) -> bool:
        """Proves to our primary that we are a member; False if it needs AUTH. Raises HandshakeRefused."""
        try:
            return await self.proofs.log_in(calling(stream), ip, port, self.primary_id.decode())
        except UnprovenError as refused:
            raise HandshakeRefused(f"Unable to log in to MASTER: {refused}", soon=True) from None

    def contest_primary(self) -> bool:
        """Stands for election, since our data is newer than our restarted primary's; False if we may not."""
        return self.order(Core.contest_primary)

    def reachable_replicas(self) -> int:
        return sum(not each.unreachable for each in self.core.state.me.replicas)

    def replace_primary(self) -> None:
        """Forces a failover when our primary has lost data that we have: see replica-refuse-empty-primary."""
        try:
            self.order(lambda core, now_ms: core.failover(FailoverMode.FORCE, now_ms, may_lose=False))
        except CommandError as refused:
            self._log.warning(f"No failover: {refused.text.decode()}")

    def knows_history(self, replid: bytes) -> bool:
        """Whether our primary's new history may replace our data; if not, asks the primary about it."""
        if not (knows := self.core.knows_history(history_of(replid))):
            self.order(Core.ping_primary)
        return knows

    def may_confirm(self) -> bool:
        """Whether this replica may acknowledge its data, until the next `carry_out`."""
        self.core.keep_whole()
        self.carry_out()
        return self.core.may_confirm

    # Fault injection

    def cut_off(self, peers: frozenset[str]) -> None:
        """Drops all frames to and from these node ids from now on."""
        self.cut, self._publisher.is_stale = peers, True
        self._dark_ms = self.now_ms() if self._faults.is_dark else 0
        self.bus.end_direct_delivery()

    def drop_type(self, kind: int) -> None:
        """Drops incoming messages of this type from now on; -1: none; -2: all."""
        self._dropped_type = kind
        self.bus.end_direct_delivery()

    def join(self, peers: frozenset[str]) -> None:
        """Ends the cut, and closes all links that may be to these peers: a link must never skip frames."""
        self.cut = frozenset()
        for link in [each.id for each in self.core.links if self.core.peer_of(each.id) in {*peers, None}]:
            self.bus.close(link)
            self.closed(link)

    def _is_lost(self, link: LinkId, message: Message | None) -> bool:
        header = message.header if message is not None else None
        return self.core.peer_of(link) in self.cut or (header is not None and header.sender in self.cut)

    def _arm(self) -> None:
        """Tells the loop the next deadline of the core or the bus, unless it will call us before."""
        next_ms = self.core.next_deadline_ms()
        if 0 < self._bus_due_ms < next_ms:
            next_ms = self._bus_due_ms
        if next_ms < self._due_ms or not self._due_ms:
            self._due_ms = next_ms
            self._loop.call_bus_in((next_ms - self._clock.update_steady()) / 1000)

    # Replies

    def cached(self, key: Hashable, build: Callable[[], T]) -> T:
        """What `build` returns for this key, until the cluster changes (`Core.version`)."""
        if self._views_version != self.core.version:
            self._views_version = self.core.version
            self._views.clear()
        if key not in self._views:
            self._views[key] = build()
        view: T = self._views[key]
        return view


_FOLLOW_NOBODY = FollowPrimary("", "", 0, None)  # until the core knows our primary's address
_PROMOTION, _OUT_OF_TOUCH = "promotion", "out_of_touch"  # reasons of pauses
_UNSETTLING = (FollowPrimary, BecomePrimary, StartHistory, SlotsLost, FlushAll)
_OF_FILES = (directives.APPENDONLY, directives.APPENDFSYNC, directives.NO_APPENDFSYNC_ON_REWRITE)


def _without_stale_pongs(effects: list[Effect]) -> Iterator[Effect]:
    """Keeps only the last PONG on each link, since it supersedes the earlier ones."""
    last = {effect.link: effect for effect in effects if _is_pong(effect)}
    return (effect for effect in effects if not _is_pong(effect) or last[effect.link] is effect)


def _is_pong(effect: Effect) -> TypeGuard[Send]:
    message = effect.message if isinstance(effect, Send) else None
    return isinstance(message, Ping) and message.type is MessageType.PONG
