"""The cluster of `failures.nodes`, with nodes that start cheaply and can be asked about their shards.

Imports are most of a start's cost. So this process does them once, and forks a *spare* for each start that
the scenario needs, while it has no threads yet. A spare waits until it is told which node to become.
"""

import ctypes
import json
import multiprocessing
import os
import shutil
import subprocess
import sys
from collections.abc import Collection
from functools import partial
from multiprocessing.connection import Connection as Pipe
from pathlib import Path

from ctl.snapshot import parse_cluster_nodes
from failures.network import address
from failures.nodes import PORT, Nodes
from gossip.slots import key_slot
from node.app.forkserver import preload
from node.app.start import start
from node.base.garbage_collection import compact_start
from waiting import wait_until
from whole_cluster.deployment import directives_for
from whole_cluster.stalls.excuses import Roles
from whole_cluster.stalls.scenario import Setup

_FORK = multiprocessing.get_context("fork")


class Machines(Nodes):
    """The nodes' files are in memory, since a busy disk would be an unplanned fault. Their logs are not."""

    def __init__(self, setup: Setup, directory: Path, restarts: int) -> None:
        with compact_start():
            preload()
        self._spares = [_spare() for _ in range(setup.shards * (1 + setup.replicas) + restarts)]
        self._logs, self.files = directory, directory / "files"
        self.files.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "files", self.files], check=True)
        super().__init__(setup, self.files, None, None)
        self.shards = sorted(self.create(), key=lambda each: self.call(each.machines[0], "CLUSTER", "MYID"))
        lines = parse_cluster_nodes(self.call(1, "CLUSTER", "NODES").decode())
        slots = {line.address.host: line.slots for line in lines}
        self._slots_by_shard = [slots[address(shard.machines[0])] for shard in self.shards]

    def shard_of(self, key: bytes) -> int:
        return next(at for at, slots in enumerate(self._slots_by_shard) if key_slot(key) in slots)

    def start(self, machines: Collection[int]) -> None:
        arguments = [word for name, value in self._directives().items() for word in (f"--{name}", str(value))]
        for machine in machines:
            home = self.files / address(machine)
            home.mkdir(exist_ok=True)
            self.processes[machine], pipe = self._spares.pop()
            pipe.send((self.network.namespace(machine), home, self._logs / f"node-{machine}.log", arguments))
        for machine in machines:
            wait_until(partial(self._has_loaded, machine), "the node runs", not_yet=OSError)

    def _directives(self) -> dict[str, object]:
        directives = super()._directives() | {"enable-debug-command": "yes"}
        directives["rdbcompression"] = "no"  # so that a search of kept files finds their values
        if self.setup.cache and self.setup.appendonly:
            directives["appendonly"] = "yes"
        if self.setup.minimum_copies:
            directives |= directives_for(self.setup.minimum_copies)
        return directives

    def settle(self) -> list[Roles]:
        """Waits until all nodes serve, suspect nobody and agree on the roles, which it returns by shard."""
        return wait_until(self._agreed_roles, "the cluster settles", not_yet=OSError)

    def _agreed_roles(self) -> list[Roles] | None:
        if not self.are_settled(self.network.machines):
            return None
        first, *others = map(self._roles_seen_by, self.network.machines)
        if not first or any(each != first for each in others):
            return None
        for roles in () if self.setup.cache else first:
            info = self.call(roles.primary, "CLUSTER", "INFO")
            if not all(self.call(each, "CLUSTER", "MYID") in info for each in roles.members):
                return None  # it is not on the record yet
        return first

    def _roles_seen_by(self, machine: int) -> list[Roles] | None:
        lines = parse_cluster_nodes(self.call(machine, "CLUSTER", "NODES").decode())
        if any(line.failed or line.suspected or not line.link_up for line in lines):
            return None
        epochs = {line.address.host: line.config_epoch for line in lines if line.is_primary}
        roles = [
            Roles(primary, [each for each in shard.machines if each != primary], epochs[address(primary)])
            for shard in self.shards
            for primary in shard.machines
            if address(primary) in epochs
        ]
        return roles if len(roles) == len(self.shards) else None

    def kept(self, machine: int) -> list[Path]:
        return list((self.files / address(machine)).glob("kept-*"))

    def kept_bytes(self, machine: int) -> bytes:
        paths = [path for kept in self.kept(machine) for path in (kept, *kept.glob("*"))]
        return b"".join(path.read_bytes() for path in paths if path.is_file())

    def delete_kept(self) -> None:
        for path in self.files.glob("*/kept-*"):
            shutil.rmtree(path) if path.is_dir() else path.unlink()

    def findings(self) -> str:
        """Those of `ctl cluster check`."""
        command = [
            Path(sys.executable).with_name("ctl"),
            "cluster",
            "check",
            "--json",
            f"{address(1)}:{PORT}",
        ]
        done = subprocess.run(command, cwd=self.files, stdout=subprocess.PIPE, check=False)
        return json.dumps(json.loads(done.stdout)["findings"])


def _spare() -> tuple[multiprocessing.Process, Pipe]:
    theirs, ours = _FORK.Pipe(duplex=False)
    process = _FORK.Process(target=_become_node, args=(theirs,), daemon=True)
    process.start()
    return process, ours


def _become_node(pipe: Pipe) -> None:
    namespace, home, log, arguments = pipe.recv()
    with open(namespace) as network, log.open("ab") as output:
        assert ctypes.CDLL(None).setns(network.fileno(), 0) == 0
        for standard in (1, 2):
            os.dup2(output.fileno(), standard)
    os.chdir(home)
    os.setsid()  # Linux shares the CPU among sessions first, so one session for all nodes would starve
    sys.exit(start(arguments))
