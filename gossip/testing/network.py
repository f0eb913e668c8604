"""A network between simulated processes that behaves like TCP.

What is sent on a connection arrives whole and in order or not at all, so the faults here are those that TCP
lets through:

    delay      every segment takes a random time, none overtakes another
    loss       a lost segment is resent later, which also delays all segments after it
    reset      a connection breaks and both ends learn of it
    partition  segments wait until the network heals, connection attempts too (SYN is repeated)
    cut        the same between two machines, on one port or all; or a firewall that answers with resets
    crash      the kernel of a killed process closes its connections, and refuses new ones
    power off  the machine is silent; a connection it had is reset by the first segment after it is back

A stopped process still has a kernel, which accepts connections, and receives and acknowledges segments for
it. They are handed to the process (`Process.deliver`), which queues them.

All randomness comes from the `Random` handed in, and nothing iterates over a set, so a seed determines a run.
Pending actions are `partial`s, not closures, so that a network can be pickled.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum
from functools import partial
from random import Random
from typing import Any, Protocol

from gossip.settings import KEEPALIVE_MS
from gossip.testing.agenda import Agenda

RETRANSMISSION_MS = 200
SYN_RETRY_MS = 1_000
SYN_TRIES = 6

Address = tuple[str, int]
type Frame = Any
"""Bytes on the bus. Other processes may send any immutable value."""


class Process(Protocol):
    """One run of a node's process, as the network sees it."""

    machine: int

    def deliver(self, event: Callable[[], None]) -> None:
        """Run the event now, or when the process runs again; drop it if it is dead."""

    def link_opened(self, end: End) -> None: ...

    def link_failed(self, end: End, *, refused: bool) -> None: ...

    def link_accepted(self, end: End, peer_ip: str) -> None: ...

    def link_closed(self, end: End) -> None: ...

    def received(self, end: End, frame: Frame) -> None: ...


class Phase(Enum):
    CONNECTING = "connecting"
    OPEN = "open"
    CLOSED = "closed"


@dataclass(eq=False, slots=True)
class End:
    """One end of a connection; `link` is the number by which its process's core knows it."""

    process: Process
    peer: End | None = None
    link: int = 0
    phase: Phase = Phase.CONNECTING
    arrives_ms: int = 0
    stalled: list[Callable[[], None]] = field(default_factory=list)
    port: int = 0  # that the connection was made to
    heard_ms: int = 0  # when its kernel last got data or an acknowledgement


@dataclass(slots=True)
class Weather:
    """The delay, loss rate and reset rate that apply to every segment; tests may change them."""

    delay_ms: tuple[int, int] = (1, 3)
    loss: float = 0.0
    reset: float = 0.0


class Network:
    """A simulated network. Machines are numbers; `groups` holds each machine's side of a partition."""

    def __init__(self, agenda: Agenda, rng: Random, machine_count: int) -> None:
        self.weather = Weather()
        self._agenda = agenda
        self._rng = rng
        self._groups = [0] * machine_count
        self._mute: set[tuple[int, int]] = set()
        self._cuts: dict[tuple[int, int, int], bool] = {}  # by two machines and a port: whether it rejects
        self._powered = [True] * machine_count
        self._listeners: dict[Address, Process] = {}
        self._machines: dict[Address, int] = {}
        self._ips: dict[int, str] = {}
        # By machine: the ends that are not closed, oldest first.
        self._ends: list[dict[End, None]] = [{} for _ in range(machine_count)]

    def add_machine(self) -> None:
        """Add a machine, in the group of machines that no partition has named."""
        self._groups.append(0)
        self._powered.append(True)
        self._ends.append({})

    # --- what tests do to it -------------------------------------------------------------------------------

    def partition(self, groups: list[list[int]]) -> None:
        """Cut the machines into groups that cannot reach each other; those not named form one more."""
        self._groups = [0] * len(self._groups)
        for number, group in enumerate(groups, 1):
            for machine in group:
                self._groups[machine] = number
        self._release()

    def silence(self, sender: int, receivers: list[int]) -> None:
        """Drop what a machine sends to these receivers; it still hears them."""
        self._mute = {(sender, receiver) for receiver in receivers}

    def cut(self, one: int, other: int, port: int, *, rejects: bool = False) -> None:
        """Block the connections between two machines that are made to this port."""
        self._cuts[one, other, port] = self._cuts[other, one, port] = rejects
        for end in self._ends[one] if rejects else ():
            if end.peer is not None and (end.peer.process.machine, end.port) == (other, port):
                self._reset(end)

    def heal(self) -> None:
        """Remove all partitions, cuts and one-way losses."""
        self._mute, self._cuts = set(), {}
        self.partition([])

    def _release(self) -> None:
        """Resend the stalled segments; those that still cannot pass stall again."""
        for end in [end for ends in self._ends for end in ends if end.stalled]:
            waiting, end.stalled = end.stalled, []
            start_ms = self._agenda.now_ms + self._rng.randrange(RETRANSMISSION_MS)
            for action in waiting:
                self._agenda.at(start_ms, action)
            end.arrives_ms = max(end.arrives_ms, start_ms)

    def reachable(self, sender: int, receiver: int) -> bool:
        """Whether what one sends arrives at the other."""
        if (sender, receiver) in self._mute or self._groups[sender] != self._groups[receiver]:
            return False
        return self._powered[sender] and self._powered[receiver]

    def connected(self, one: int, other: int) -> bool:
        return self.reachable(one, other) and self.reachable(other, one)

    def post(self, sender: int, receiver: int, port: int, action: Callable[[], None]) -> None:
        """Run the action after a segment's delay, unless the way is blocked then. It needs no connection."""
        self._agenda.after(self._delay_ms(), partial(self._arrive_or_vanish, sender, receiver, port, action))

    def _arrive_or_vanish(self, sender: int, receiver: int, port: int, action: Callable[[], None]) -> None:
        if self.reachable(sender, receiver) and (sender, receiver, port) not in self._cuts:
            action()

    # --- processes -----------------------------------------------------------------------------------------

    def place(self, address: Address, machine: int) -> None:
        """Assign an address to a machine; its latest address is the source of its connections."""
        self._machines[address] = machine
        self._ips[machine] = address[0]

    def listen(self, address: Address, process: Process) -> None:
        self._powered[self._machines[address]] = True
        self._listeners[address] = process

    def process_died(self, address: Address) -> None:
        """Close a dead process's connections and refuse new ones, as its kernel would."""
        process = self._listeners.pop(address)
        for end in self._ends_of(process):
            self.close(end)

    def power_off(self, address: Address) -> None:
        """The machine falls silent: its peers learn nothing."""
        process = self._listeners.pop(address)
        self._powered[self._machines[address]] = False
        for end in self._ends_of(process):
            self._forget(end)

    def _ends_of(self, process: Process) -> list[End]:
        return [end for end in self._ends[process.machine] if end.process is process]

    # --- connections ---------------------------------------------------------------------------------------

    def connect(self, process: Process, link: int, address: Address) -> End:
        """Start to connect; the process is notified of the result."""
        end = End(process, link=link, port=address[1])
        self._ends[process.machine][end] = None
        self._agenda.after(self._delay_ms(), partial(self._syn, end, address, 1))
        return end

    def send(self, end: End, frame: Frame) -> None:
        assert end.phase is Phase.OPEN
        peer = end.peer
        assert peer is not None
        if self.weather.reset and self._rng.random() < self.weather.reset:
            self._reset(end)
            return
        self._carry(end, peer, partial(self._arrive, end, peer, frame))

    def keep_alive(self, end: End) -> None:
        """Send a keepalive whenever the end has been silent for KEEPALIVE_MS. A lost one is not resent."""
        now_ms, peer, due_ms = self._agenda.now_ms, end.peer, end.heard_ms + KEEPALIVE_MS
        if end.phase is not Phase.OPEN or peer is None:
            return
        one, other = end.process.machine, peer.process.machine
        if now_ms >= due_ms:
            due_ms = now_ms + KEEPALIVE_MS
            is_lost = self.weather.loss and self._rng.random() < 2 * self.weather.loss
            if not is_lost and self.connected(one, other) and (one, other, end.port) not in self._cuts:
                end.heard_ms = now_ms
                if peer.phase is Phase.CLOSED:
                    self._carry(peer, end, partial(self._closed_by_peer, end))
        self._agenda.at(due_ms, partial(self.keep_alive, end))

    def close(self, end: End) -> None:
        """Close one end; what was sent before still arrives, then the peer is notified."""
        peer = end.peer
        self._forget(end)
        if peer is not None:
            self._carry(end, peer, partial(self._closed_by_peer, peer))

    def _syn(self, end: End, address: Address, attempt: int) -> None:
        if end.phase is Phase.CLOSED:
            return
        machine = self._machines.get(address)
        lost = self.weather.loss and self._rng.random() < self.weather.loss
        rejects = None if machine is None else self._cuts.get((end.process.machine, machine, end.port))
        if machine is None or lost or rejects is False or not self.connected(end.process.machine, machine):
            if attempt == SYN_TRIES:
                self._fail(end, refused=False)
            else:
                wait_ms = SYN_RETRY_MS << (attempt - 1)
                self._agenda.after(wait_ms, partial(self._syn, end, address, attempt + 1))
            return
        listener = self._listeners.get(address)
        if listener is None or rejects:
            self._agenda.after(self._delay_ms(), partial(self._fail, end, refused=True))
            return
        peer = End(listener, peer=end, phase=Phase.OPEN, port=end.port)
        self._ends[listener.machine][peer] = None
        end.peer = peer
        peer_ip = self._ips[end.process.machine]
        listener.deliver(partial(self._accepted, peer, peer_ip))
        self._carry(peer, end, partial(self._opened, end))

    def _fail(self, end: End, *, refused: bool) -> None:
        end.process.deliver(partial(self._notify_failed, end, refused=refused))

    def _notify_failed(self, end: End, *, refused: bool) -> None:
        # The process may have given up on the connection while it was stopped.
        if end.phase is not Phase.CLOSED:
            self._forget(end)
            end.process.link_failed(end, refused=refused)

    def _accepted(self, end: End, peer_ip: str) -> None:
        end.process.link_accepted(end, peer_ip)

    def _opened(self, end: End) -> None:
        end.process.deliver(partial(self._notify_opened, end))

    def _notify_opened(self, end: End) -> None:
        if end.phase is Phase.CONNECTING:
            end.phase = Phase.OPEN
            end.process.link_opened(end)

    def _arrive(self, sender: End, receiver: End, frame: Frame) -> None:
        if receiver.phase is Phase.CLOSED:
            # The receiver's kernel knows no such connection (any more), and says so.
            if sender.phase is not Phase.CLOSED:
                self._carry(receiver, sender, partial(self._closed_by_peer, sender))
        else:
            receiver.process.deliver(partial(self._notify_received, receiver, frame))

    def _notify_received(self, receiver: End, frame: Frame) -> None:
        if receiver.phase is Phase.OPEN:
            receiver.process.received(receiver, frame)

    def _closed_by_peer(self, end: End) -> None:
        if end.phase is Phase.CONNECTING:
            self._fail(end, refused=True)
        else:
            end.process.deliver(partial(self._notify_closed, end))

    def _notify_closed(self, end: End) -> None:
        if end.phase is Phase.OPEN:
            self._forget(end)
            end.process.link_closed(end)

    def _reset(self, end: End) -> None:
        self._agenda.after(self._delay_ms(), partial(self._break_both, end))

    def _break_both(self, end: End) -> None:
        for one in (end, end.peer):
            if one is not None:
                self._closed_by_peer(one)

    def _forget(self, end: End) -> None:
        end.phase = Phase.CLOSED
        self._ends[end.process.machine].pop(end, None)

    # --- segments ------------------------------------------------------------------------------------------

    def _carry(self, sender: End, receiver: End, action: Callable[[], None]) -> None:
        """Run the action when a segment sent now arrives, after all earlier segments."""
        due_ms = max(self._agenda.now_ms + self._delay_ms(), receiver.arrives_ms)
        receiver.arrives_ms = due_ms
        self._agenda.at(due_ms, partial(self._arrive_or_stall, sender, receiver, action))

    def _arrive_or_stall(self, sender: End, receiver: End, action: Callable[[], None]) -> None:
        one, other = sender.process.machine, receiver.process.machine
        if (
            self.reachable(one, other)
            and not receiver.stalled
            and (one, other, sender.port) not in self._cuts
        ):
            receiver.heard_ms = self._agenda.now_ms
            if (other, one) not in self._mute:
                sender.heard_ms = receiver.heard_ms
            action()
        elif self._powered[one] and self._powered[other] and receiver.phase is not Phase.CLOSED:
            receiver.stalled.append(partial(self._arrive_or_stall, sender, receiver, action))

    def _delay_ms(self) -> int:
        low_ms, high_ms = self.weather.delay_ms
        delay_ms = low_ms + int(self._rng.random() * (high_ms + 1 - low_ms))
        if self.weather.loss:
            retry_ms = RETRANSMISSION_MS
            while self._rng.random() < self.weather.loss:
                delay_ms += retry_ms
                retry_ms *= 2
        return delay_ms
