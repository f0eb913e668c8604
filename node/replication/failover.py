"""FAILOVER: a primary swaps roles with one of its replicas, without losing data.

    NONE ──FAILOVER──▶ WAITING ──a replica has all──▶ ASKING ──it accepts──▶ NONE, as its replica
                          │ timeout, ABORT               │ it refuses, ABORT
                          ▼                              ▼
                       NONE, as before                NONE, primary again

WAITING: clients' writes are paused and the node sends nothing of its own, so the offset stands still. The
replicas are asked once for their offsets. The target is the named replica, or else the first that
acknowledges our offset. ASKING: we follow the target, and our `PSYNC … FAILOVER` tells it to become a
primary; it agrees only if its replication id is ours. An unreachable target is retried until ABORT. With
FORCE, the named replica is asked when the timeout expires, although it may lack some writes.

Writes are paused from start to end. Afterwards they run, or are refused because this node is now a replica.

Source: https://redis.io/commands/failover/; texts of errors and log lines are Redis 7.2's.
"""

from enum import Enum
from typing import NamedTuple, Protocol

from node.base.errors import CommandError
from node.base.integers import INT64_MAX
from node.base.timers import Timer
from node.config import table as directives
from node.context import NodeContext
from node.replication.primary import Primary
from node.replication.replicas import Replica, ReplicaState
from node.replication.stream import Stream

_REASON = "failover command"


class FailoverState(Enum):
    """The state of FAILOVER, as INFO replication shows it."""

    NONE = "no-failover"
    WAITING = "waiting-for-sync"
    ASKING = "failover-in-progress"


class FailoverOptions(NamedTuple):
    """The options of FAILOVER. `target` is host and port of a replica, None for any."""

    target: tuple[str, int] | None = None
    timeout_ms: int | None = None
    force: bool = False


class RoleSwitch(Protocol):
    """What a failover does to the node's role."""

    @property
    def is_primary(self) -> bool: ...
    def follow(self, host: str, port: int) -> None: ...
    def promote(self, *, expects_replicas: bool) -> None: ...
    def choose_expiry(self) -> None: ...


class Failover:
    """Runs FAILOVER, at most one at a time."""

    def __init__(self, context: NodeContext, *, stream: Stream, primary: Primary, roles: RoleSwitch) -> None:
        self._config = context.config
        self._log = context.log
        self._clock = context.clock
        self._clients = context.clients
        self._timers = context.timers
        self._stream = stream
        self._primary = primary
        self._roles = roles
        self._target: tuple[str, int] | None = None
        self._timer: Timer | None = None
        self.state = FailoverState.NONE

    @property
    def active(self) -> bool:
        return self.state is not FailoverState.NONE

    @property
    def asks(self) -> bool:
        """Whether PSYNC must tell the other side to become a primary."""
        return self.state is FailoverState.ASKING

    # Commands

    def start(self, options: FailoverOptions) -> None:
        """Pauses writes and returns; the failover continues in the background. Raises CommandError."""
        if self.active:
            raise CommandError(b"ERR FAILOVER already in progress.")
        if not self._roles.is_primary:
            raise CommandError(b"ERR FAILOVER is not valid when server is a replica.")
        if not len(self._primary.replicas):
            raise CommandError(b"ERR FAILOVER requires connected replicas.")
        if options.force and (options.target is None or options.timeout_ms is None):
            raise CommandError(
                b"ERR FAILOVER with force option requires both a timeout and target HOST and IP."
            )
        self._check_target(options.target)
        self._target = options.target
        self.state = FailoverState.WAITING
        self._primary.replicas.on_ack.append(self._recheck)
        if options.timeout_ms is not None:
            end_ms = self._clock.steady_after(options.timeout_ms)
            self._timer = self._timers.at(end_ms, lambda: self._time_out(options.force))
        self._log.notice(f"FAILOVER requested to {self._named()}.")
        self._clients.pause(_REASON, INT64_MAX, all_commands=False)
        self._hold()
        self._timers.at(self._clock.steady_ms, self._begin)  # after the current transaction's last write

    def _check_target(self, target: tuple[str, int] | None) -> None:
        if target is None:
            return
        replica = self._find(*target)
        if replica is None:
            raise CommandError(b"ERR FAILOVER target HOST and PORT is not a replica.")
        if replica.state is not ReplicaState.ONLINE:
            raise CommandError(b"ERR FAILOVER target replica is not online.")

    def abort(self) -> None:
        """FAILOVER ABORT. Raises CommandError."""
        if not self.active:
            raise CommandError(b"ERR No failover in progress.")
        self._give_up("Failover manually aborted")

    def _hold(self) -> None:
        self._primary.offset_held_until_ms = INT64_MAX
        self._roles.choose_expiry()

    # Events

    def _begin(self) -> None:
        self._recheck()
        if self.state is not FailoverState.WAITING:
            return
        self._primary.offset_held_until_ms = 0
        self._primary.replicas.ask()
        self._primary.flush()
        self._hold()

    def accepted(self) -> None:
        """Completes the failover: the target is a primary now, and we are its replica."""
        assert self._target is not None
        self._config.store(directives.REPLICAOF, self._target)
        self._end()

    def refused(self) -> None:
        """The target answered PSYNC with an error."""
        self._give_up("Failover target rejected psync request")

    def _recheck(self) -> None:
        """In WAITING: proceeds with the failover if a target has caught up and all writes are confirmed."""
        if self.state is not FailoverState.WAITING or self._primary.confirmation.is_pending:
            return
        self._primary.flush()
        found = self._primary.replicas.online() if self._target is None else [self._find(*self._target)]
        for replica in found:
            if (
                replica is not None
                and replica.state is ReplicaState.ONLINE
                and replica.ack_offset >= self._stream.offset
            ):
                self._target = (replica.address.decode("ascii", "replace"), replica.port)
                self._log.notice(f"Failover target {self._named()} is synced, failing over.")
                self._ask()
                return

    def _time_out(self, force: bool) -> None:
        self._timer = None
        if self.state is not FailoverState.WAITING:
            return
        if not force:
            self._give_up("Replica never caught up before timeout")
            return
        self._log.notice(f"FAILOVER to {self._named()} time out exceeded, failing over.")
        self._ask()

    def _ask(self) -> None:
        assert self._target is not None
        self.state = FailoverState.ASKING
        self._roles.follow(*self._target)

    def _give_up(self, why: str) -> None:
        self._log.notice(f"FAILOVER to {self._named()} aborted: {why}")
        if self.state is FailoverState.ASKING:
            self._roles.promote(expects_replicas=True)
        self._end()

    def _end(self) -> None:
        if self.active:
            self._primary.replicas.on_ack.remove(self._recheck)
        self.state = FailoverState.NONE
        self._target = None
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._primary.offset_held_until_ms = 0
        self._roles.choose_expiry()
        self._clients.unpause(_REASON)

    def _find(self, host: str, port: int) -> Replica | None:
        wanted = (host.lower(), port)
        for replica in self._primary.replicas:
            if (replica.address.decode("ascii", "replace").lower(), replica.port) == wanted:
                return replica
        return None

    def _named(self) -> str:
        return "any replica" if self._target is None else f"{self._target[0]}:{self._target[1]}"
