"""Plays an event, and records its faults."""

import os
import resource
import signal
import socket
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from datetime import datetime

from failures.network import address
from failures.nodes import PORT
from waiting import TIMEOUT_S
from whole_cluster.connection import Connection
from whole_cluster.stalls.excuses import Cause, Fault, Roles
from whole_cluster.stalls.machines import Machines
from whole_cluster.stalls.scenario import Event, Restart
from whole_cluster.stalls.workloads import LargeValues

CROWD = 700
"""More connections than the default tcp-backlog holds."""
_RUSH_S = 0.01


def note(text: str) -> None:
    """Logs the time of day, which the nodes' logs use, and the monotonic time, which the failures use."""
    print(f"{datetime.now():%H:%M:%S.%f} ({time.monotonic():.3f}) {text}", flush=True)


class Player:
    """While `rush` is set, clients do not pause. So a fault strikes in the middle of their requests."""

    def __init__(
        self, machines: Machines, roles: list[Roles], large: LargeValues, rush: threading.Event
    ) -> None:
        self.faults: list[Fault] = []
        self._machines, self._roles, self._large, self._rush = machines, roles, large, rush

    def play(self, event: Event) -> None:
        shard = self._roles[event.shard]
        machine = shard.primary if event.role == "primary" else shard.replicas[0]
        with self._machines.connect(machine) as connection, ThreadPoolExecutor() as pool:
            tasks = []
            if restart := event.restart:
                tasks.append(pool.submit(self._restart, self._victim(event, machine), restart))
                time.sleep(max(-restart.after_s, 0))
            with self._trouble(event, machine, connection), ExitStack() as crowd:
                end_s = time.monotonic() + event.for_s
                if event.is_loaded:
                    tasks.append(pool.submit(self._large.write, event.shard, [machine]))
                    self._gather(crowd, machine)
                time.sleep(max(end_s - time.monotonic(), 0))
            for task in tasks:
                task.result()

    def _victim(self, event: Event, machine: int) -> int:
        if event.restart.victim == "other":
            return self._roles[(event.shard + 1) % len(self._roles)].primary
        is_same = event.restart.victim == "same"
        return next(each for each in self._roles[event.shard].members if (each == machine) == is_same)

    @contextmanager
    def _fault(self, cause: Cause, machines: list[int], strike: Callable[[], object]) -> Iterator[None]:
        [shard] = [at for at, roles in enumerate(self._roles) if machines[0] in roles.members]
        self._rush.set()
        time.sleep(_RUSH_S)
        note(f"{cause.name} of {machines} begins")
        faults = [Fault(cause, machine, shard, time.monotonic()) for machine in machines]
        self.faults += faults
        strike()
        for fault in faults:
            fault.struck_s = time.monotonic()
        self._rush.clear()
        yield
        for fault in faults:
            fault.end_s = time.monotonic()
        note(f"{cause.name} of {machines} ends")

    @contextmanager
    def _trouble(self, event: Event, machine: int, connection: Connection) -> Iterator[None]:
        """A restart may end it early."""
        network, pid = self._machines.network, self._machines.processes[machine].pid
        if event.trouble == "SIGSTOP":
            with self._fault(Cause.STALL, [machine], lambda: _signal(pid, signal.SIGSTOP)):
                yield
                _signal(pid, signal.SIGCONT)
        elif event.trouble == "SLEEP":
            with self._fault(Cause.STALL, [machine], lambda: _sleep(connection, event.for_s)):
                yield
                with suppress(ConnectionError):
                    connection.replies()
        elif event.trouble == "pause":
            with self._fault(Cause.PAUSE, [machine], lambda: network.unplug([machine])):
                yield
                network.plug([machine])
        elif event.trouble == "partition":
            others = [each for each in network.machines if each != machine]
            with self._fault(Cause.PAUSE, [machine], lambda: network.partition([[machine], others])):
                yield
                network.heal()
        else:
            shard = self._roles[event.shard]
            with self._fault(Cause.UNLINK, shard.replicas, lambda: self._unlink(shard.primary)):
                yield
                with suppress(OSError), self._machines.connect(shard.primary) as connection:
                    connection.exchange(["ACL", "SETUSER", "default", "+@all"])

    def _unlink(self, primary: int) -> None:
        with suppress(ConnectionError):
            self._machines.call(primary, "ACL", "SETUSER", "default", "-psync", "-sync")
            self._machines.call(primary, "CLIENT", "KILL", "TYPE", "replica")

    def _gather(self, crowd: ExitStack, machine: int) -> None:
        limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
        for _ in range(CROWD):
            client = crowd.enter_context(socket.socket())
            client.setblocking(False)
            client.connect_ex((address(machine), PORT))

    def _restart(self, machine: int, restart: Restart) -> None:
        time.sleep(max(restart.after_s, 0))
        process, cause = (
            self._machines.processes[machine],
            Cause.KILL if restart.how == "SIGKILL" else Cause.STOP,
        )
        with self._fault(cause, [machine], lambda: _signal(process.pid, signal.Signals[restart.how])):
            process.join(TIMEOUT_S)
            assert process.exitcode == (-signal.SIGKILL if cause is Cause.KILL else 0), (
                f"{process} has not stopped"
            )
            time.sleep(restart.down_s)
            self._machines.start([machine])


def _signal(pid: int, number: int) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, number)


def _sleep(connection: Connection, for_s: float) -> None:
    with suppress(ConnectionError):
        connection.send(["DEBUG", "SLEEP", for_s])
