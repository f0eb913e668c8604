"""Machines that are network namespaces on a bridge. The caller must be in a private network.

A fault has to be silent. A link that is down, or a failed ARP lookup, would give the sender an error. So all
links stay up and all neighbours are permanent, and frames are lost only because no machine takes them.
"""

import subprocess
from collections.abc import Collection, Iterable

CLIENT = 0
"""The caller's own machine, which also has the bridge."""
_NOBODY = 255


def address(machine: int) -> str:
    return f"192.0.2.{machine + 1}"


def _mac(machine: int) -> str:
    return f"02:00:00:00:00:{machine:02x}"


def _neighbour(machine: int, receiver: int) -> str:
    return f"neigh replace {address(machine)} lladdr {_mac(receiver)} dev eth0 nud permanent"


class Network:
    """The machines are numbered from 1."""

    def __init__(self, count: int) -> None:
        self.machines = range(1, count + 1)
        self._holders: dict[int, subprocess.Popen[bytes]] = {}
        self._ip({CLIENT: ["link add hub type bridge", "link set hub up"]})
        self._connect([CLIENT, *self.machines])

    def at(self, machine: int) -> list[str]:
        """What to put before a command that is to run there."""
        return [] if machine == CLIENT else ["nsenter", f"--net={self.namespace(machine)}"]

    def namespace(self, machine: int) -> str:
        return f"/proc/{self._holders[machine].pid}/ns/net"

    def unplug(self, machines: Iterable[int]) -> None:
        self._ip({CLIENT: [f"link set port{each} nomaster" for each in machines]})

    def plug(self, machines: Iterable[int]) -> None:
        self._ip({CLIENT: [f"link set port{each} master hub up" for each in machines]})

    def reboot(self, machines: Collection[int]) -> None:
        """Gives them new namespaces, since the old ones would go on closing their connections."""
        self._ip({CLIENT: [f"link del port{each}" for each in machines]})
        for each in machines:
            self._holders.pop(each).communicate()
        self._connect(machines)

    def partition(self, groups: Iterable[Collection[int]]) -> None:
        """Each machine then reaches only its group and the client."""
        self._ip(
            {
                machine: [_neighbour(each, each if each in group else _NOBODY) for each in self.machines]
                for group in groups
                for machine in group
            }
        )

    def close(self) -> None:
        for holder in self._holders.values():
            holder.communicate()

    def heal(self) -> None:
        self.partition([self.machines])

    def _connect(self, machines: Collection[int]) -> None:
        cables, settings = [], {}
        for machine in machines:
            place = "" if machine == CLIENT else f"netns {self._hold(machine)}"
            cables.append(f"link add port{machine} type veth peer name eth0 address {_mac(machine)} {place}")
            settings[machine] = ["link set lo up", f"addr add {address(machine)}/24 dev eth0"]
            settings[machine] += ["link set eth0 up"]
            settings[machine] += [_neighbour(each, each) for each in (CLIENT, *self.machines)]
        self._ip({CLIENT: cables})
        self._ip(settings)
        self.plug(machines)

    def _hold(self, machine: int) -> int:
        """Starts a process that keeps a new namespace until its input ends. Returns its ID."""
        command = ["unshare", "--net", "sh", "-c", "echo; read _"]
        holder = self._holders[machine] = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        assert holder.stdout.readline(), "no network namespace could be made"
        return holder.pid

    def _ip(self, commands: dict[int, list[str]]) -> None:
        """Runs them on all these machines at the same time."""
        programs = [
            subprocess.Popen([*self.at(machine), "ip", "-batch", "-"], stdin=subprocess.PIPE, text=True)
            for machine in commands
        ]
        for program, lines in zip(programs, commands.values(), strict=True):
            with program.stdin:
                program.stdin.write("\n".join([*lines, ""]))
        assert {program.wait() for program in programs} == {0}, commands
