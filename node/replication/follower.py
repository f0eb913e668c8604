"""The replica side of a node: keeps a link to the primary, and the data in sync with it.

One task connects, does the handshake and asks for a partial resync. If that is not possible, it loads a
snapshot (`node.replication.full_sync`). Then it applies the stream until the link breaks, and starts over: at
once after a stable link, with growing pauses (`node.replication.backoff`) after a failure. The offset is
acknowledged every second, and at once when the primary asks (`node.replication.apply`).

    CONNECT → CONNECTING → HANDSHAKE → (SYNC →) CONNECTED → CONNECT …

A stream that cannot be followed (`node.replication.apply_errors`) ends the link, and the replica is *stuck*:
its primary has writes that cannot be applied here. A partial resync would bring the same bytes again, so the
next link starts with a snapshot, which contains their effect. A stuck replica never fails over automatically.

A cluster node does not connect until it is certain that it is a replica, and not a clone of one (`hold`).

An order to follow another primary, or none, takes effect at once: no further command of the old primary is
applied and no data is dropped or replaced, even if the bytes have already been received.

Source: https://redis.io/docs/management/replication/; the log lines are Redis 7.2's.
"""

import math
from collections.abc import Callable
from enum import Enum
from typing import Protocol

import trio

from node.base.faults import Faults
from node.client.client import Client
from node.config import table as directives
from node.context import NodeContext
from node.dataset.lazyfree import LazyFree
from node.dispatch.dispatcher import Dispatcher
from node.formats.rdb.errors import RdbError
from node.key_migration.restore_jobs import RestoreJobs
from node.observe.access import AccessRecorder
from node.persistence.aof.service import Aof
from node.persistence.background import PIECE_BYTES
from node.persistence.kept_files import KeptFiles
from node.persistence.loading import LoadProgress
from node.persistence.rdb_loader import Losses, RdbLoader
from node.replication.apply import Applier, Membership
from node.replication.apply_errors import ApplyErrorHandler, StreamError
from node.replication.backoff import REFUSED_S, UNREACHABLE_S, ReconnectBackoff
from node.replication.data_loss import (
    NO_HISTORY,
    Advice,
    DataPosition,
    PrimaryLostData,
    is_data_loss,
    refuses_data_loss,
)
from node.replication.full_sync import FullSync, load_mode
from node.replication.handshake import (
    Continue,
    FullResync,
    HandshakeRefused,
    ReplicaAnnouncement,
    ask,
    ask_advice,
    greet,
    has_lost_files,
    identify,
)
from node.replication.load import SnapshotLoader
from node.replication.receive import SnapshotReceiver
from node.replication.stream import Stream
from node.resp.stream import (
    BufferedStream,
    ConnectError,
    LinkError,
    TimedOut,
    connect,
)
from node.tls.contexts import Tls

CONNECT_TIMEOUT_S = 5.0
HELD_S = 1.0  # a link that lasted this long counts as stable
_UNKNOWN_ADDRESS = ("", 0)

_Shard = str | tuple[str, int] | None  # its ID, or outside a cluster the primary's address


class LinkState(Enum):
    """The state of the link to the primary, as ROLE shows it."""

    NONE = "none"
    CONNECT = "connect"
    CONNECTING = "connecting"
    HANDSHAKE = "handshake"
    SYNC = "sync"
    CONNECTED = "connected"


class PendingFailover(Protocol):
    """A FAILOVER that may be in progress: the node that we follow is asked to become a primary."""

    @property
    def asks(self) -> bool: ...
    def accepted(self) -> None: ...
    def refused(self) -> None: ...


class Follower:
    """Keeps a replica connected to its primary and in sync.

    `primary` is the address to follow, or None. `on_link` is called when `is_up` changes, and `on_replaced`
    when a snapshot has replaced the data. `on_new_history` is called when the replication id changes, so that
    our own replicas must sync again. `dispatcher` returns the dispatcher, which is created later. The cluster
    service sets `cluster`, `has_record` while the shard has a record, and `trusts_primary` if that is active.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        stream: Stream,
        lazyfree: LazyFree,
        new_client: Callable[[bytes], Client],
        end_client: Callable[[Client], None],
        flush: Callable[[], None],
        loading: LoadProgress,
        on_link: Callable[[], None],
        on_replaced: Callable[[], None],
        on_new_history: Callable[[], None],
        accesses: AccessRecorder,
        faults: Faults,
        tls: Tls,
        aof: Aof,
        kept_files: KeptFiles,
        loads: RestoreJobs,
        take_aux_data: Callable[[RdbLoader], None],
        losses: Losses,
        dispatcher: Callable[[], Dispatcher],
    ) -> None:
        self._context = context
        self.cluster: Membership | None = None
        self.has_record = self.trusts_primary = False
        self.offered_replid = b""  # by the primary, on the current connection
        self._accesses = accesses
        self._faults = faults
        self._tls = tls
        self._aof = aof
        self._kept_files = kept_files
        self._loads = loads
        self._take_aux_data = take_aux_data
        self._losses = losses
        self._dispatcher = dispatcher
        self._loading = loading
        self._config = context.config
        self._log = context.log
        self._clock = context.clock
        self._stats = context.stats
        self._stream = stream
        self._databases = context.databases
        self._lazyfree = lazyfree
        self._new_client = new_client
        self._end_client = end_client
        self._flush = flush
        self._scope: trio.CancelScope | None = None  # covers all work for the current primary
        self._attempt: trio.CancelScope | None = None  # covers the current connection
        self._ordered = trio.Event()
        self._hurry = trio.Event()
        self._released = trio.Event()
        self._released.set()
        self._is_held = False  # by the cluster
        self._db_index = 0  # the stream's selected database while there is no link, also across primaries
        self._data_ms: int | None = None  # when our data last matched the primary's
        self._refusals = ApplyErrorHandler(
            context,
            is_read_only=lambda: self.is_read_only,
            die=context.log.die,
            has_record=lambda: self.has_record,
        )
        self.gave_up_data = False  # the data was dropped for a snapshot that has not been loaded yet
        self._may_differ = False  # from the primary's data, by changes of our own since the last full sync
        self.stuck = ""  # why writes are missing here; cleared by the next full sync
        self._data_of: tuple[str, int] | None = None  # the primary we have synced with since `follow`
        self._shard: _Shard = None  # whose data we have as a replica, whichever primary it has now
        self.files: DataPosition | None = None  # of that data, if it is not from a stream, until a sync
        self._is_saved = False  # whether the snapshot file has that data
        self._primary_lost_files = False  # as it has said on the current connection
        self._doubted: DataPosition | None = None  # our data, if this connection's primary may lack some
        self._connected_at_s: float | None = None
        self.primary: tuple[str, int] | None = None
        self.state = LinkState.NONE
        self.applier: Applier | None = None
        self.receiver: SnapshotReceiver | None = None
        self._read_ms: int | None = None  # when bytes last arrived, before the current stream
        self.down_since_ms: int | None = None
        self.trouble = ""  # why the last attempt at a link failed, or the link broke
        self.failover: PendingFailover | None = None
        self._on_link = on_link
        self._on_replaced = on_replaced
        self.on_snapshot: list[Callable[[RdbLoader], None]] = []  # may raise StreamError
        self.on_data_dropped: list[Callable[[], None]] = []
        self.lacks_keys: Callable[[], bool] = bool  # that the stream has at our offset
        self._on_new_history = on_new_history
        context.config.on_change_of((directives.MASTERAUTH, directives.MASTERUSER), self.hurry_up)
        context.config.on_change_of((directives.REPLICA_IGNORE_DISK_WRITE_ERRORS,), self.check_hold)

    # Orders

    @property
    def is_up(self) -> bool:
        return self.state is LinkState.CONNECTED

    @property
    def was_up(self) -> bool:
        """Whether the link has been up since the last `follow`."""
        return self._data_of is not None and self._data_of == self.primary

    # A shard's record vouches for a replica's data, so only the stream may change it.

    @property
    def is_read_only(self) -> bool:
        return self.has_record or self._config[directives.REPLICA_READ_ONLY]

    @property
    def may_evict(self) -> bool:
        return not (self.has_record or self._config[directives.REPLICA_IGNORE_MAXMEMORY])

    def check_copy(self) -> None:
        """Replaces data that may have had changes of its own before the record. Call when the link, the
        record or those directives change.
        """
        self._may_differ |= self.is_up and (self.may_evict or not self.is_read_only)
        # After a restart or a failover, a later record would take a partial resync for a true copy.
        self._stream.is_torn |= self._may_differ and self.cluster is not None
        if self._may_differ and self.has_record and not self.stuck:
            self.stuck = "this replica could write or evict before its shard had a record"
            self._log.notice(f"Asking for a full sync, because {self.stuck}.")
            self.drop()

    def follow(self, primary: tuple[str, int] | None, data_age_ms: int | None = None) -> None:
        """Sets the primary. Takes effect at once; the link is made as soon as the task runs.

        `data_age_ms` is how long ago our data last matched the new primary's, or None if it is unrelated.
        """
        self._end_stream()
        self.primary = primary
        self._data_ms = None if data_age_ms is None else self._clock.update_steady() - data_age_ms
        self._data_of = None
        if primary is None or self._shard_of(primary) != self._shard:
            self._shard = self.files = None
        if primary is None:
            self.stuck, self._may_differ = "", False
        self.down_since_ms = None
        self.trouble = ""
        self._set_state(LinkState.NONE if primary is None else LinkState.CONNECT)
        self._ordered.set()
        if self._scope is not None:
            self._scope.cancel()

    def defend_files(self, files: DataPosition, *, is_saved: bool = True) -> None:
        """Call at start or on demotion, if our data is that of the shard that we are about to follow."""
        config = self._config
        if refuses_data_loss(config) and (config[directives.APPENDONLY] or config[directives.SAVE]):
            self._shard = self._shard_of(self.primary or config[directives.REPLICAOF])
            self.files, self._is_saved = files, is_saved

    def _shard_of(self, primary: tuple[str, int] | None) -> _Shard:
        return primary if self.cluster is None else self.cluster.shard_id

    @property
    def selected_db(self) -> int:
        """The stream's selected database at the applied offset."""
        return self._db_index if self.applier is None else self.applier.client.db.index

    @property
    def last_io_ms(self) -> int | None:
        return self._read_ms if self.applier is None else self.applier.last_io_ms

    def begin_in(self, db_index: int) -> None:
        """Sets the database in which the stream continues after the snapshot that was loaded."""
        self._db_index = db_index

    def data_age_ms(self, now_ms: int) -> int | None:
        """How long ago our data last matched the primary's; None if it never did."""
        data_ms = self._data_ms if self.applier is None else self.applier.last_io_ms
        return None if data_ms is None else max(0, now_ms - data_ms)

    def recheck(self) -> None:
        """Call when the cluster or the append-only file may have changed, before any further ACK."""
        if self.applier is not None:
            self.applier.recheck()

    def hurry_up(self) -> None:
        """Ends the pause before the next connection attempt."""
        self._hurry.set()

    def _set_state(self, state: LinkState) -> None:
        was_up = self.is_up
        self.state = state
        if was_up != self.is_up:
            if was_up:
                self.down_since_ms = self._clock.update_steady()
            self._on_link()

    # The task

    async def run(self) -> None:
        """Runs until cancelled."""
        while True:
            self._ordered = trio.Event()
            primary = self.primary
            if primary is None or primary == _UNKNOWN_ADDRESS:
                await self._ordered.wait()
                continue
            with trio.CancelScope() as self._scope:
                await self._keep_link(*primary)
            self._scope = None

    async def _keep_link(self, host: str, port: int) -> None:
        pauses = ReconnectBackoff()
        while True:
            await self._released.wait()
            self._hurry = trio.Event()
            self._connected_at_s = None
            longest_s, is_useless = REFUSED_S, False
            try:
                with trio.CancelScope() as self._attempt:
                    await self._try(host, port)
                self._log.notice("Connection with master lost.")
            except ConnectError as failed:
                longest_s = UNREACHABLE_S
                self._log_failure(f"Error condition on socket for SYNC: {failed}")
            except LinkError as failed:
                longest_s = REFUSED_S if self.state is LinkState.SYNC else UNREACHABLE_S
                self._log_failure(f"Connection with master lost: {failed}")
            except HandshakeRefused as refused:
                longest_s = UNREACHABLE_S if refused.soon else REFUSED_S
                self._log_failure(str(refused))
            except PrimaryLostData as empty:
                self._log_failure(f"MASTER {host}:{port} {empty}")
                self._replace_primary()
            except RdbError as bad:
                is_useless = True
                self._log_failure(f"Failed trying to load the MASTER synchronization DB from socket: {bad}")
            except StreamError as bad:
                is_useless = True
                self._log_failure(f"Cannot apply the replication stream of MASTER {host}:{port}: {bad}")
            if self.primary != (host, port):
                return
            self._set_state(LinkState.CONNECT)
            if is_useless:
                pause_s = pauses.after_useless_data(trio.current_time())
            else:
                pause_s = pauses.after_link(held=self._held(), longest_s=longest_s)
            when = f" in {pause_s:g} s" if pause_s >= 1 else ""
            again = " for a full sync" if self.stuck else ""
            self._log.notice(f"Reconnecting to MASTER {host}:{port}{when}{again}")
            with trio.move_on_after(pause_s):
                await self._hurry.wait()

    def _log_failure(self, trouble: str) -> None:
        """Records and logs why there is no link."""
        self.trouble = trouble
        self._log.warning(trouble)

    def _replace_primary(self) -> None:
        """Takes over from a primary that has lost its data, unless this replica lacks writes itself."""
        if self.stuck:
            self._log.warning(f"This replica will not take over, because it lacks writes: {self.stuck}")
        elif self.cluster is not None:
            self.cluster.replace_primary()

    def _held(self) -> bool:
        """Whether the connection that has just ended was stable."""
        since_s = self._connected_at_s
        return since_s is not None and trio.current_time() - since_s >= HELD_S

    async def _try(self, host: str, port: int) -> None:
        """Runs one connection until it ends. Raises the error that ended it."""
        config, log = self._config, self._log
        timeout_s = float(config[directives.REPL_TIMEOUT])
        log.notice(f"Connecting to MASTER {host}:{port}")
        self._set_state(LinkState.CONNECTING)
        log.notice("MASTER <-> REPLICA sync started")
        if not self._faults.may_reach(host, port):
            raise ConnectError(f"{host}:{port}", "cut off by DEBUG FAULT")
        connection = await connect(
            host,
            port,
            timeout_s=min(CONNECT_TIMEOUT_S, timeout_s),
            local_host=config[directives.BIND_SOURCE_ADDR] or None,
            tls=self._tls.to_primary(),
        )
        try:
            self._set_state(LinkState.HANDSHAKE)
            log.notice("Non blocking connect for SYNC fired the event.")
            is_proven = False
            if self.cluster is not None:
                with trio.move_on_after(timeout_s) as waiting:
                    is_proven = await self.cluster.log_in(connection, host, port)
                if waiting.cancelled_caught:
                    raise TimedOut(connection.peer, f"no answer within {timeout_s:g} s")
            introduction = self._introduction()
            await greet(
                connection, introduction._replace(password=b"") if is_proven else introduction, log, timeout_s
            )
            if self.cluster is not None and not is_proven:
                await identify(connection, self.cluster.primary_id, timeout_s)
            self._primary_lost_files = bool(self.files) and await has_lost_files(connection, timeout_s)
            await self._compare_data(connection, timeout_s)
            can_go_on = self._stream.backlog is not None and not (self.stuck or self.lacks_keys())
            history = self._stream if can_go_on else None
            answer = await self._ask(connection, history, timeout_s)
            self._check_history(answer)
            rest = b""
            if isinstance(answer, FullResync):
                rest = await self._load(connection, answer)
            else:
                self._continue(answer)
            await self._follow_stream(connection, rest)
        finally:
            self.offered_replid = b""
            await connection.aclose()

    async def _ask(
        self, connection: BufferedStream, history: Stream | None, timeout_s: float
    ) -> Continue | FullResync:
        failover = self.failover
        if failover is None or not failover.asks:
            return await ask(connection, history, self._log, timeout_s)
        try:
            answer = await ask(connection, history, self._log, timeout_s, failover=True)
        except (HandshakeRefused, LinkError) as no:
            self._log.warning(str(no))
            failover.refused()
            raise
        failover.accepted()
        return answer

    def _own_port(self) -> int:
        """The port to announce, at which the primary can reach us if it ever follows us."""
        config = self._config
        tls_port = config[directives.TLS_PORT] if config[directives.TLS_REPLICATION] else 0
        return config[directives.REPLICA_ANNOUNCE_PORT] or tls_port or config[directives.PORT]

    def _introduction(self) -> ReplicaAnnouncement:
        config = self._config
        return ReplicaAnnouncement(
            user=config[directives.MASTERUSER],
            password=config[directives.MASTERAUTH],
            port=self._own_port(),
            ip=config[directives.REPLICA_ANNOUNCE_IP].encode(),
            node_id=b"" if self.cluster is None else self.cluster.node_id,
        )

    # Synchronisation

    def defended(self) -> DataPosition | None:
        """Our position, if we defend our data (`node.replication.data_loss`). A record does that itself."""
        if self.has_record or self.gave_up_data or not refuses_data_loss(self._config):
            return None
        data_ms = self._data_ms if self.applier is None else self.applier.last_io_ms
        if self.files or not self._shard or data_ms is None:
            return self.files
        return DataPosition(self._stream.replid, self._stream.offset, data_ms, is_dated=True)

    async def _compare_data(self, connection: BufferedStream, timeout_s: float) -> None:
        """Raises HandshakeRefused if our data is newer than the primary's, and we stand for election."""
        self._doubted = None
        if (own := self.defended()) is None:
            return
        advice = await ask_advice(connection, own.encode(self._clock.update_steady()), timeout_s)
        _check_not_cancelled()
        if advice is Advice.TAKEOVER and self.cluster is not None and self.cluster.contest_primary():
            raise HandshakeRefused("MASTER was restarted with older data than this replica's", soon=True)
        if advice is None:  # another server; a full sync after its election is no reason for doubt
            is_doubted = own.replid != NO_HISTORY and (self.was_up or self.files is not None)
        else:
            is_doubted = advice is not Advice.FOLLOW
        self._doubted = own if is_doubted else None

    def _keep_doubted(self, answer: FullResync) -> None:
        """Precedes the loss of our data to a full sync."""
        own, self._doubted = self._doubted, None
        if own is not None and own.replid != answer.replid and self.held_keys():
            self._flush()
            self._kept_files.keep(is_saved=own is self.files and self._is_saved)

    def _check_history(self, answer: Continue | FullResync) -> None:
        """Raises HandshakeRefused unless we may take the offered stream."""
        _check_not_cancelled()
        replid = answer.replid or self._stream.replid
        is_doubtful = self.has_record or (isinstance(answer, FullResync) and self._may_have_lost_data(answer))
        if self.cluster and is_doubtful and not self.cluster.knows_history(replid):
            raise HandshakeRefused(
                "MASTER has a new replication ID, unknown on the cluster bus so far", soon=True
            )
        self.offered_replid = replid

    async def _load(self, connection: BufferedStream, answer: FullResync) -> bytes:
        """Runs a full sync. Returns the bytes received after the snapshot."""
        self._set_state(LinkState.SYNC)
        loader = SnapshotLoader(
            self._context,
            accesses=self._accesses,
            losses=self._losses,
            skip_modules=self._config[directives.RDB_SKIP_MODULE_VALUES] and not self.has_record,
            relaxed=self._config[directives.RDB_VERSION_CHECK] == "relaxed",
        )
        sync = FullSync(
            self._context,
            loading=self._loading,
            loader=loader,
            connection=connection,
            read=lambda: self._read(connection),
            give_up=lambda: self._give_up_data(loader, answer),
            needs_old_data=lambda: self._is_data_loss(loader.keys_expected, answer),
            way=load_mode(self._config, self.held_keys()),
            rehearses=bool(self.stuck),
        )
        self.receiver = sync.receiver
        try:
            rest = await sync.run(float(self._config[directives.REPL_TIMEOUT]))
        finally:
            self.receiver = None
        _check_not_cancelled()
        if self._is_data_loss(loader.keys_loaded, answer):
            raise PrimaryLostData(loader.keys_loaded, self.held_keys())
        for callback in self.on_snapshot:
            callback(loader.file)
        self._keep_doubted(answer)
        self._log.notice("MASTER <-> REPLICA sync: Swapping active DB with loaded DB")
        self._flush()
        self._on_new_history()
        old = loader.swap_in()
        self._stream.adopt(answer.replid, answer.offset, self._config[directives.REPL_BACKLOG_SIZE])
        self.stuck, self._may_differ = "", False
        self._db_index = loader.stream_db
        loader.file.log_skipped("the primary's snapshot", self._log)
        self._take_aux_data(loader.file)
        self._on_replaced()
        self._log.notice(f"MASTER <-> REPLICA sync: Finished with success, {loader.keys_loaded} keys loaded")
        for database in old:
            self._lazyfree.take(database.clear())
        return rest

    def _is_data_loss(self, keys_loaded: int, answer: FullResync) -> bool:
        """Whether a primary with only these keys has lost the data we hold (`node.replication.data_loss`)."""
        return self._may_have_lost_data(answer) and is_data_loss(keys_loaded, self.held_keys())

    def _may_have_lost_data(self, answer: FullResync) -> bool:
        stream = self._stream
        return (
            (self.was_up or self._primary_lost_files)
            and answer.replid not in (stream.replid, stream.replid2)
            and refuses_data_loss(self._config)
            and not self.trusts_primary
        )

    def held_keys(self) -> int:
        """How many keys are here, in all databases."""
        return sum(database.count for database in self._databases)

    def _give_up_data(self, loader: SnapshotLoader, answer: FullResync) -> None:
        """Drops our data to make room for the primary's. Until that is loaded, we have no history."""
        _check_not_cancelled()
        self._keep_doubted(answer)
        self._data_ms = None
        self.gave_up_data = True
        self._flush()
        self._on_new_history()
        if self._stream.backlog is not None:
            self._stream.close_backlog()
        for callback in self.on_data_dropped:
            callback()
        for database in loader.empty_out():
            self._lazyfree.take(database.clear())

    def _continue(self, answer: Continue) -> None:
        if answer.replid and answer.replid != self._stream.replid:
            self._log.notice(f"Master replication ID changed to {answer.replid.decode()}")
            self._flush()
            self._stream.rename(answer.replid)
            self._on_new_history()
        self._log.notice("MASTER <-> REPLICA sync: Master accepted a Partial Resynchronization.")

    # The stream

    async def _follow_stream(self, connection: BufferedStream, rest: bytes) -> None:
        client = self._new_client(connection.peer.encode())
        client.on_close = self.drop
        client.db = client.databases[min(self._db_index, len(client.databases) - 1)]
        self._clock.update_steady()
        applier = self.applier = Applier(
            self._context,
            client=client,
            stream=self._stream,
            refusals=self._refusals,
            dispatcher=self._dispatcher(),
            aof=self._aof,
            loads=self._loads,
            cluster=self.cluster,
            on_refusal=self._get_stuck,
        )
        self.gave_up_data = False
        if self.has_record and self._aof.is_starting:
            applier.awaits_files = True
            self._aof.rewrite_if_due()
        self._data_of, self._shard, self.files = self.primary, self._shard_of(self.primary), None
        self._connected_at_s = trio.current_time()
        self.trouble = ""
        self._set_state(LinkState.CONNECTED)
        try:
            await applier.follow(connection, rest)
        finally:
            self._end_stream()
            self._end_client(client)

    def every_second(self) -> None:
        if self.applier is not None:
            self.applier.every_second(self._config[directives.REPL_TIMEOUT])

    def _end_stream(self) -> None:
        if self.applier is not None:
            self.applier.end()
            self._db_index = self.applier.client.db.index
            self._data_ms = self._read_ms = self.applier.last_io_ms
            self.applier = None

    def _get_stuck(self, bad: StreamError) -> None:
        self.stuck = str(bad)
        self._stream.is_torn |= bad.is_half_done

    async def _read(self, connection: BufferedStream) -> bytes:
        """The next bytes of a snapshot. Raises LinkError, also after repl-timeout without any."""
        timeout_s = float(self._config[directives.REPL_TIMEOUT])
        with trio.move_on_after(timeout_s):
            data = await connection.read_some(PIECE_BYTES)
            self._read_ms = self._clock.update_steady()
            self._stats.replication_input_bytes += len(data)
            return data
        raise TimedOut(connection.peer, f"MASTER timeout: no data nor PING received for {timeout_s:g} s")

    def hold(self, *, held: bool) -> None:
        """Suspends or resumes the connection to the primary."""
        self._is_held = held
        self.check_hold()

    def check_hold(self) -> None:
        """Also suspends it while the AOF fails, or the stream would pile up. A record has its own rule."""
        file = self._aof.writer
        goes_on = file.has_record or self._config[directives.REPLICA_IGNORE_DISK_WRITE_ERRORS]
        held = self._is_held or bool(file.error and not goes_on)
        if held != self._released.is_set():
            return
        if held:
            self._released = trio.Event()
            self.drop()
        else:
            self._released.set()
            self.hurry_up()

    def drop(self) -> None:
        """Closes the current connection; the follower then reconnects."""
        if self.applier is not None:
            self.applier.end()
        if self._attempt is not None:
            self._attempt.cancel()


def _check_not_cancelled() -> None:
    """Raises HandshakeRefused. A task whose wait had already ended runs on after its cancellation."""
    if trio.current_effective_deadline() == -math.inf:
        raise HandshakeRefused("The sync with MASTER was cancelled", soon=True)
