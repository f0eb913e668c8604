"""A cluster with one node on each machine, and with default settings."""

import ssl
import subprocess
import sys
from collections.abc import Collection, Iterable
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple

from failures.cells import Setup
from failures.network import Network, address
from gossip.slots import key_slot
from node.base.modes import IMPLIED
from waiting import TIMEOUT_S, wait_until
from whole_cluster.connection import Connection

PORT, PROXY_PORT = 7000, 7379


class Shard(NamedTuple):
    key: str
    machines: list[int]
    """Its first primary comes first."""


class Nodes:
    """`peer` is the path of a server to run in Shoal's place. `certificates` turns TLS on."""

    def __init__(self, setup: Setup, directory: Path, peer: str | None, certificates: Path | None) -> None:
        self.setup = setup
        self.peer = peer
        self.certificates = certificates
        self.network = Network(setup.shards * (1 + setup.replicas))
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self._directory = directory
        self._tls = None
        if certificates:
            self._tls = ssl.create_default_context(cafile=certificates / "ca.crt")
            self._tls.load_cert_chain(certificates / "client.crt", certificates / "client.key")

    def create(self) -> list[Shard]:
        machines = self.network.machines
        self.start(machines)
        command = [str(Path(sys.executable).with_name("ctl")), "cluster", "create", "--yes"]
        command += ["--replicas", str(self.setup.replicas), *(f"{address(each)}:{PORT}" for each in machines)]
        if files := self.certificates:
            command += ["--tls", "--sni", "node.example", "--cacert", f"{files}/ca.crt"]
            command += ["--cert", f"{files}/client.crt", "--key", f"{files}/client.key"]
        subprocess.run(command, cwd=self._directory, check=True)
        wait_until(lambda: self.are_settled(machines), "the replicas are in sync")
        mode = b"durability_mode:cache" if self.setup.cache else b"durability_mode:durable"
        assert self.peer or all(mode in self.call(each, "INFO", "persistence") for each in machines)
        by_address = {address(each).encode(): each for each in machines}
        return [
            Shard(_key_in(first, last), [by_address[node[0]] for node in nodes])
            for first, last, *nodes in wait_until(self._slots, "the first node knows all replicas")
        ]

    def _slots(self) -> list[Any]:
        """A peer lists a replica only once that has received something."""
        for machine in self.network.machines:
            self.call(machine, "PUBLISH", "channel", "")
        slots = sorted(self.call(1, "CLUSTER", "SLOTS"))
        return slots if all(len(each[3:]) == self.setup.replicas for each in slots) else []

    def start(self, machines: Collection[int]) -> None:
        """Returns when they have loaded their files."""
        program = [self.peer] if self.peer else [sys.executable, "-m", "node"]
        arguments = [word for name, value in self._directives().items() for word in (f"--{name}", str(value))]
        for machine in machines:
            home = self._directory / address(machine)
            home.mkdir(exist_ok=True)
            with (home / "node.log").open("ab") as log:
                command = [*self.network.at(machine), *program, *arguments]
                self.processes[machine] = subprocess.Popen(
                    command, cwd=home, stdout=log, stderr=log, start_new_session=True
                )
        for machine in machines:
            wait_until(partial(self._has_loaded, machine), "the node runs", not_yet=OSError)

    def _has_loaded(self, machine: int) -> bool:
        with self.connect(machine) as connection:
            return connection.exchange(["PING"]) == [b"+PONG\r\n"]

    def _directives(self) -> dict[str, object]:
        directives: dict[str, object] = {"port": PORT, "cluster-enabled": "yes", "protected-mode": "no"}
        if not self.peer:
            directives["cluster-proxy-tls-port" if self._tls else "cluster-proxy-port"] = PROXY_PORT
        if self.setup.cache and not self.peer:
            directives["cache"] = "yes"
        if self.peer and not self.setup.cache:  # the nearest that it has
            directives |= IMPLIED["no"]
        if files := self.certificates:
            directives |= {"port": 0, "tls-port": PORT, "tls-cluster": "yes", "tls-replication": "yes"}
            directives |= {"tls-cert-file": files / "node.crt", "tls-key-file": files / "node.key"}
            directives["tls-ca-cert-file"] = files / "ca.crt"
        return directives

    def connect(self, machine: int, timeout_s: float = TIMEOUT_S, port: int = PORT) -> Connection:
        return Connection(port, self._tls, {}, timeout_s, address(machine))

    def call(self, machine: int, *request: str) -> Any:
        with self.connect(machine) as connection:
            return connection.call(*request)

    def are_settled(self, machines: Iterable[int]) -> bool:
        """Whether they all serve, and each shard has one primary whose replicas are linked to it."""
        primaries = 0
        for machine in machines:
            with self.connect(machine) as connection:
                replies = b"".join(connection.exchange(["CLUSTER", "INFO"], ["INFO", "replication"]))
            if b"cluster_state:ok" not in replies or b"master_link_status:down" in replies:
                return False
            primaries += b"role:master" in replies
        return primaries == self.setup.shards


def _key_in(first: int, last: int) -> str:
    return next(f"key:{n}" for n in count() if first <= key_slot(b"key:%d" % n) <= last)
