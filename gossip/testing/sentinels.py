"""Simulates sentinels and their servers in virtual time, as `gossip.testing.cluster` does for clusters.

Servers hold no data, only what a sentinel asks about: a role, a primary, and an offset that grows on the
primary and is copied by connected replicas. Connections behave like TCP: data sent to a paused or cut-off
process waits and later arrives in order, and a dead process refuses connections.

Checked at all times: no epoch has two leaders for one primary. `unsettled` says what is wrong at the end.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from random import Random

from gossip.sentinel import effects
from gossip.sentinel.conf import Environment, read, written
from gossip.sentinel.core import Sentinel
from gossip.sentinel.errors import SentinelError
from gossip.sentinel.info import InfoReport
from gossip.sentinel.messages import Hello
from gossip.sentinel.model import Address, LinkId, Role
from gossip.testing.agenda import Agenda
from gossip.testing.checkers import InvariantError

NAME = "main"
HOST = "10.0.0.{}"
PORT = 6379
_BEGIN_MS = 1_000_000
_STREAM_MS = 100
_NEWS_MS = 500
NEVER_MS = 1 << 62

Lines = list[tuple[str, ...]]


class Process:
    """Anything that can crash, be paused or be cut off. `life` changes with every start; 0 while dead."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.address = Address(HOST.format(number), PORT)
        self.life = 0
        self.starts = 0
        self.paused = False
        self.waiting: list[Callable[[], None]] = []  # actions to run when it resumes

    def do(self, action: Callable[[], None]) -> None:
        """Run the action now, or as soon as the process resumes; never if it dies first."""
        if not self.life:
            return
        if self.paused:
            self.waiting.append(action)
        else:
            action()


class Server(Process):
    def __init__(self, number: int) -> None:
        super().__init__(number)
        self.follows: Address | None = None
        self.offset = 0
        self.link_up = False
        self.link_down_ms = 0


class Connection:
    """The connection of a sentinel's link. `out` queues data until the target is reachable."""

    def __init__(self, sentinel: Watcher, link: LinkId, target: Process) -> None:
        self.sentinel = sentinel
        self.link = link
        self.target = target
        self.ends = (sentinel.life, target.life)
        self.out: deque[Callable[[], None]] = deque()
        self.is_closed = False

    @property
    def is_whole(self) -> bool:
        return not self.is_closed and self.ends == (self.sentinel.life, self.target.life)


class Watcher(Process):
    """A sentinel with its disk, which holds every version of its file, newest last."""

    core: Sentinel

    def __init__(self, number: int, lines: Lines) -> None:
        super().__init__(number)
        self.files = [lines]
        self.connections: dict[LinkId, Connection] = {}
        self.tick_ms = NEVER_MS  # the time of the core's next tick


class Site:
    """All processes, the network between them, and the time."""

    def __init__(self, seed: int, servers: int, sentinels: int, settings: Lines, quorum: int) -> None:
        self.rng = Random(seed)
        self.agenda = Agenda(_BEGIN_MS)
        self.servers = [Server(number) for number in range(1, servers + 1)]
        first = self.servers[0].address
        lines: Lines = [("monitor", NAME, first.ip, str(first.port), str(quorum)), *settings]
        numbers = range(servers + 1, servers + sentinels + 1)
        self.sentinels = [Watcher(number, lines) for number in numbers]
        self.by_address: dict[Address, Process] = {
            process.address: process for process in (*self.servers, *self.sentinels)
        }
        self.cut: frozenset[int] = frozenset()  # these are partitioned from all others
        self.leaders: dict[int, str] = {}
        self.trace: deque[str] = deque(maxlen=400)
        for server in self.servers:
            self.start_server(server, None if server.number == 1 else first)
        for sentinel in self.sentinels:
            self.start_sentinel(sentinel)
        self._stream()

    def note(self, text: str) -> None:
        self.trace.append(f"{self.agenda.now_ms - _BEGIN_MS:>7} {text}")

    def advance(self, ms: int) -> None:
        self.agenda.run_until(self.agenda.now_ms + ms)

    # Processes

    def start_server(self, server: Server, follows: Address | None) -> None:
        server.starts += 1
        server.life = server.starts
        server.paused, server.waiting = False, []
        server.follows = follows
        server.link_up = False
        self.note(f"server {server.number} starts, follows {follows}")

    def start_sentinel(self, sentinel: Watcher, age: int = 0) -> None:
        """Start a sentinel with its current file, or with the file of `age` versions ago."""
        sentinel.starts += 1
        sentinel.life = sentinel.starts
        sentinel.paused, sentinel.waiting = False, []
        sentinel.connections = {}
        sentinel.tick_ms = NEVER_MS
        del sentinel.files[max(1, len(sentinel.files) - age) :]
        outside = Environment(lambda host, _may_ask: Address(host, 0), lambda _path: True)
        rng = Random(self.rng.getrandbits(64))
        now_ms = self.agenda.now_ms
        state, settings = read(sentinel.files[-1], outside, rng, now_ms)
        settings.port = PORT
        sentinel.core = Sentinel(settings, state, rng, now_ms)
        self.note(f"sentinel {sentinel.number} starts with a file of {age} versions ago")
        self._carry_out(sentinel)

    def kill(self, process: Process) -> None:
        self.note(f"{process.number} is killed")
        process.life = 0
        for sentinel in self.sentinels:
            for connection in list(sentinel.connections.values()):
                if connection.target is process:
                    self._break(connection)

    def pause(self, process: Process) -> None:
        self.note(f"{process.number} is paused")
        process.paused = True

    def go_on(self, process: Process) -> None:
        if not process.paused:
            return
        self.note(f"{process.number} goes on")
        process.paused = False
        waiting, process.waiting = process.waiting, []
        for action in waiting:
            process.do(action)

    # The network

    def reach(self, one: Process, other: Process) -> bool:
        return (one.number in self.cut) == (other.number in self.cut)

    def partition(self, numbers: frozenset[int]) -> None:
        self.note(f"{sorted(numbers)} are cut off")
        self._join(numbers)

    def heal(self) -> None:
        self.note("the network is whole")
        self._join(frozenset())

    def _join(self, cut: frozenset[int]) -> None:
        self.cut = cut
        for sentinel in self.sentinels:
            for connection in list(sentinel.connections.values()):
                self._flush(connection)

    def _delay_ms(self) -> int:
        return self.rng.choice((0, 1, 1, 2, 5, 30))

    def _send(self, connection: Connection, action: Callable[[], None]) -> None:
        """Runs an action on the target, in the order of sending."""
        connection.out.append(action)
        self._flush(connection)

    def _flush(self, connection: Connection) -> None:
        if self.reach(connection.sentinel, connection.target):
            while connection.out:
                action = connection.out.popleft()
                self.agenda.after(1, partial(self._arrive, connection, action))
            if connection.target.life != connection.ends[1]:
                self._break(connection)

    def _arrive(self, connection: Connection, action: Callable[[], None]) -> None:
        if connection.target.life == connection.ends[1]:
            connection.target.do(action)

    def _notify(self, connection: Connection, happened: Callable[[Sentinel, int], None]) -> None:
        """Delivers a reply or an event to the sentinel."""

        def deliver() -> None:
            if not connection.is_closed and connection.sentinel.life == connection.ends[0]:
                connection.sentinel.do(partial(self._input, connection.sentinel, happened))

        if self.reach(connection.sentinel, connection.target):
            self.agenda.after(self._delay_ms(), deliver)

    def _break(self, connection: Connection) -> None:
        """The connection ends; a sentinel that is cut off does not notice."""
        if self.reach(connection.sentinel, connection.target):
            self._notify(connection, lambda core, now_ms: core.closed(connection.link, now_ms))

    def _input(self, sentinel: Watcher, happened: Callable[[Sentinel, int], None]) -> None:
        happened(sentinel.core, self.agenda.now_ms)
        self._carry_out(sentinel)

    # What sentinels want

    def _carry_out(self, sentinel: Watcher) -> None:
        life = sentinel.life
        for effect in sentinel.core.drain():
            self._do(sentinel, effect)
        due_ms = sentinel.core.next_deadline_ms()
        if due_ms < sentinel.tick_ms:
            sentinel.tick_ms = due_ms
            self.agenda.at(due_ms, partial(self._tick, sentinel, life, due_ms))

    def _tick(self, sentinel: Watcher, life: int, due_ms: int) -> None:
        """Skips a tick that an earlier deadline has superseded."""
        if sentinel.life == life and sentinel.tick_ms == due_ms:
            sentinel.tick_ms = NEVER_MS
            sentinel.do(partial(self._input, sentinel, lambda core, now_ms: core.tick(now_ms)))

    def _do(self, sentinel: Watcher, effect: effects.Effect) -> None:
        match effect:
            case effects.Persist(at_once=True):
                self._save(sentinel, sentinel.life)
            case effects.Persist():
                self.agenda.after(_NEWS_MS, partial(self._save, sentinel, sentinel.life))
            case effects.Event(type=type, text=text):
                self.note(f"{sentinel.number}: {type} {text}")
                if type == "+elected-leader":
                    self._elected(sentinel)
            case effects.Log() | effects.ReconfigureClients() | effects.Crash():
                pass
            case effects.Open():
                self._open(sentinel, effect)
            case effects.Close(link=link):
                if (connection := sentinel.connections.pop(link, None)) is not None:
                    connection.is_closed = True
            case _:
                connection = sentinel.connections.get(effect.link)
                if connection is not None and connection.is_whole:
                    self._send(connection, partial(self._serve, connection, effect))

    def _save(self, sentinel: Watcher, life: int) -> None:
        if sentinel.life == life:
            sentinel.files.append(list(written(sentinel.core.state, sentinel.core.settings)))

    def _elected(self, sentinel: Watcher) -> None:
        epoch = sentinel.core.state.masters[NAME].led_epoch
        run_id = sentinel.core.state.run_id
        if self.leaders.setdefault(epoch, run_id) != run_id:
            raise InvariantError(f"epoch {epoch} has two leaders")

    def _open(self, sentinel: Watcher, effect: effects.Open) -> None:
        target = self.by_address[effect.address]
        connection = Connection(sentinel, effect.link, target)
        sentinel.connections[effect.link] = connection
        if not target.life:
            self._notify(connection, lambda core, now_ms: core.failed(effect.link, now_ms, refused=True))
        else:  # the kernel also accepts for a paused process; a cut-off one never answers
            self._notify(connection, lambda core, now_ms: core.opened(effect.link, now_ms))

    # What servers and sentinels answer

    def _serve(self, connection: Connection, effect: effects.Network) -> None:
        target, link = connection.target, connection.link
        if isinstance(effect, effects.SendPing):
            self._notify(connection, lambda core, now_ms: core.answered(link, "PONG", now_ms))
        elif isinstance(target, Server):
            self._serve_as_server(connection, target, effect)
        elif isinstance(target, Watcher):
            self._serve_as_sentinel(connection, target, effect)

    def _serve_as_sentinel(self, connection: Connection, target: Watcher, effect: effects.Network) -> None:
        now_ms, link = self.agenda.now_ms, connection.link
        if isinstance(effect, effects.PublishHello):
            target.core.hello(_signed(effect.hello, connection.sentinel), now_ms)
            self._carry_out(target)
        elif isinstance(effect, effects.AskOther):
            question = effect.question
            answer = target.core.asked(question, now_ms)
            self._carry_out(target)
            self._notify(
                connection,
                lambda core, now_ms: core.heard_answer(link, effect.master, question, answer, now_ms),
            )

    def _serve_as_server(self, connection: Connection, server: Server, effect: effects.Network) -> None:
        link = connection.link
        if isinstance(effect, effects.AskInfo):
            report = self._report(server)
            self._notify(connection, lambda core, now_ms: core.informed(link, report, now_ms))
        elif isinstance(effect, effects.PublishHello):
            hello = _signed(effect.hello, connection.sentinel)
            for other in self.sentinels:
                for listening in other.connections.values():
                    if listening.target is server and listening.is_whole:
                        self._notify(listening, lambda core, now_ms: core.hello(hello, now_ms))
        elif isinstance(effect, effects.Follow):
            self._follow(server, effect.address, connection.sentinel.number)
            self._throw_out(server, connection)
        elif isinstance(effect, effects.HandOver):
            self._hand_over(connection, server, effect)

    def _report(self, server: Server) -> InfoReport:
        run_id = f"{server.number:08x}{server.life:032x}"
        if server.follows is not None:
            return InfoReport(
                run_id=run_id,
                role=Role.REPLICA,
                replicas=(),
                master=server.follows,
                link_up=server.link_up,
                link_down_ms=server.link_down_ms,
                priority=100,
                offset=server.offset,
            )
        replicas = [
            each.address
            for each in self.servers
            if each.life and each.follows == server.address and self.reach(each, server)
        ]
        return InfoReport(run_id, Role.MASTER, tuple(replicas))

    def _follow(self, server: Server, address: Address | None, by: int) -> None:
        self.note(f"server {server.number} follows {address}, says {by}")
        if address != server.follows:
            server.link_up = False
        server.follows = address

    def _throw_out(self, server: Server, spared: Connection) -> None:
        """CLIENT KILL TYPE normal."""
        for sentinel in self.sentinels:
            for connection in sentinel.connections.values():
                if connection.target is server and connection is not spared:
                    self._break(connection)

    def _hand_over(self, connection: Connection, server: Server, effect: effects.HandOver) -> None:
        """FAILOVER TO: refused if there is no such replica, abandoned if the replica is unreachable."""
        link = connection.link
        replica = self.by_address[effect.replica]
        assert isinstance(replica, Server)
        is_replica = replica.follows == server.address and replica.life and server.follows is None
        refusal = "" if is_replica else "ERR FAILOVER target HOST and PORT is not a replica."
        self._notify(connection, lambda core, now_ms: core.handed_over(link, refusal, now_ms))

        def swap_roles() -> None:
            if server.life and replica.life and not replica.paused and self.reach(server, replica):
                replica.offset = server.offset
                self._follow(replica, None, 0)
                self._follow(server, replica.address, 0)

        if is_replica:
            self.agenda.after(20, lambda: server.do(swap_roles))

    # Replication

    def _stream(self) -> None:
        for server in self.servers:
            if server.life and not server.paused and server.follows is None:
                server.offset += self.rng.randint(0, 20)
        for server in self.servers:
            if server.life and not server.paused and server.follows is not None:
                primary = self.by_address[server.follows]
                assert isinstance(primary, Server)
                server.link_up = bool(primary.life and not primary.paused and self.reach(server, primary))
                server.link_down_ms = 0 if server.link_up else server.link_down_ms + _STREAM_MS
                if server.link_up:
                    server.offset = primary.offset
        self.agenda.after(_STREAM_MS, self._stream)

    # Operators, and the end

    def order_failover(self, sentinel: Watcher) -> None:
        """SENTINEL FAILOVER on a running sentinel."""
        self.note(f"{sentinel.number} is told to fail over")
        try:
            sentinel.core.failover(NAME, self.agenda.now_ms)
        except SentinelError as refused:
            self.note(f"refused: {refused}")
        self._carry_out(sentinel)

    def unsettled(self) -> str | None:
        """The first difference from a settled site; None if there is none."""
        found = {sentinel.core.state.masters[NAME].address for sentinel in self.sentinels}
        if len(found) != 1:
            return f"the sentinels know of {len(found)} primaries"
        (address,) = found
        roles = {server.address: server.follows for server in self.servers}
        if roles.pop(address) is not None:
            return "the primary is a replica"
        if set(roles.values()) - {address}:
            return "a server does not follow the primary"
        for sentinel in self.sentinels:
            master = sentinel.core.state.masters[NAME]
            if master.failover is not None or master.is_down:
                return f"sentinel {sentinel.number} is not at rest"
        return None


def _signed(hello: Hello, sender: Watcher) -> Hello:
    return Hello(
        sender.address, hello.run_id, hello.current_epoch, hello.master_name, hello.master, hello.config_epoch
    )
