"""The operator's record of a deployed cluster: a private folder with its machines, password and authority."""

import json
import os
from collections.abc import Callable, Iterable
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from ctl.core.execute.connect.fleet import Credentials
from ctl.core.execute.connect.tls import TlsOptions
from ctl.errors import CtlError, UsageError
from ctl.machines.plan import PROXY_PORT, Machine, Setup
from ctl.snapshot import Address
from ctl.text import listed
from node.base.files import PRIVATE, replace_file

RECORD, FORMAT = "deployment.json", 1
OWN_IDENTITY = "node.pem"


def home() -> Path:
    return Path(os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")) / "shoal" / "clusters"


def names() -> list[str]:
    return sorted(path.parent.name for path in home().glob(f"*/{RECORD}"))


@dataclass(frozen=True, slots=True)
class DeployedCluster:
    name: str
    password: str
    setup: Setup
    machines: tuple[Machine, ...]
    is_formed: bool = False

    @property
    def directory(self) -> Path:
        return home() / self.name

    @property
    def authority(self) -> Path:
        return self.directory / "ca.crt"

    @property
    def own_identity(self) -> Path:
        """The operator's own key and certificate, if ctl has no authority to make them."""
        return self.directory / OWN_IDENTITY

    @property
    def has_own_certificate(self) -> bool:
        return self.own_identity.exists()

    @property
    def credentials(self) -> Credentials:
        return Credentials(None, self.password, TlsOptions(str(self.authority)))

    @property
    def addresses(self) -> list[Address]:
        return [address for machine in self.machines for address in machine.addresses]

    @property
    def endpoint(self) -> Address:
        """Where applications connect."""
        return Address(self.setup.host or self.addresses[0].host, PROXY_PORT)

    def find(self, name: str) -> Machine | None:
        return next((each for each in self.machines if name in (each.name, each.ip)), None)

    def machine(self, name: str) -> Machine:
        """By its name or IP address. Raises UsageError."""
        if (found := self.find(name)) is None:
            known = listed(each.name for each in self.machines)
            raise UsageError(f"{name} is not a machine of {self.name}", f"Its machines are {known}.")
        return found

    def save(self) -> DeployedCluster:
        self.write(RECORD, json.dumps({"format": FORMAT, **asdict(self)}, indent=1).encode())
        return self

    def write(self, name: str, data: bytes) -> None:
        """Stores a private file. Raises CtlError."""
        try:
            self.directory.mkdir(0o700, parents=True, exist_ok=True)
            replace_file(self.directory / name, data, mode=PRIVATE)
        except OSError as error:
            raise CtlError(f"cannot write {self.directory / name}: {error.strerror}") from error

    def current(self) -> DeployedCluster:
        return load(self.name)

    def with_password(self, password: str) -> DeployedCluster:
        return replace(self.current(), password=password).save()

    def with_machines(self, change: Callable[[tuple[Machine, ...]], Iterable[Machine]]) -> DeployedCluster:
        now = self.current()
        return replace(now, machines=tuple(change(now.machines))).save()

    def with_node(self, node: Address, *, exists: bool) -> DeployedCluster:
        def changed(machine: Machine) -> Machine:
            ports = {*machine.ports, node.port} if exists else {*machine.ports} - {node.port}
            return replace(machine, ports=tuple(sorted(ports))) if machine.ip == node.host else machine

        return self.with_machines(lambda machines: map(changed, machines))


def load(name: str) -> DeployedCluster:
    """Raises UsageError for an unknown name, and CtlError for a record that cannot be read."""
    if name not in (known := names()):
        hint = f"There is {listed(known)}." if known else "`ctl cluster deploy` makes one."
        raise UsageError(f"no deployed cluster is named {name}", hint)
    path = home() / name / RECORD
    try:
        fields = json.loads(path.read_bytes())
        if fields["format"] > FORMAT:
            raise CtlError(f"{path} is from a newer version of ctl")
        setup = Setup(**fields["setup"] | {"directives": tuple(fields["setup"]["directives"])})
        machines = (Machine(each["name"], each["ip"], tuple(each["ports"])) for each in fields["machines"])
        return DeployedCluster(name, fields["password"], setup, tuple(machines), fields["is_formed"])
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise CtlError(f"cannot read {path}: {error}") from error
