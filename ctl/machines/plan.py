"""What a deployed cluster consists of, and the files that its machines get."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from ipaddress import ip_address

from ctl.core.plan.proxy import proxy_directives
from ctl.core.plan.steps import ArgumentError
from ctl.health.plan.findings.finding import Finding
from ctl.snapshot import Address, ClusterSnapshot
from ctl.text import listed

FIRST_PORT, PROXY_PORT, READY_PORT = 7000, 7379, 7380
METRICS_OFFSET, BUS_OFFSET = 2121, 10_000
MACHINES_MIN = 3
AS_CACHE = "cache yes"
NODES_PER_MACHINE = 2
"""As many as fit into the default `maxmemory`, with room for snapshots and buffers."""
BACKUP_MACHINES = 2
AUTHORITY, IDENTITY = "/etc/shoal/ca.crt", "/etc/shoal/node.pem"
"""The key and its certificate share a file, so that one rename replaces both."""


@dataclass(frozen=True, slots=True)
class Machine:
    """`name` is its destination for ssh. `ports` are those of its nodes."""

    name: str
    ip: str
    ports: tuple[int, ...] = ()

    @property
    def addresses(self) -> list[Address]:
        return [Address(self.ip, port) for port in self.ports]

    @property
    def next_port(self) -> int:
        return next(port for port in range(FIRST_PORT, PROXY_PORT) if port not in self.ports)


@dataclass(frozen=True, slots=True)
class Setup:
    """The choices of `deploy`. `directives` are lines for every node. `address` is the floating one."""

    one_shard: bool = False
    address: str = ""
    metrics: bool = False
    backups: bool = False
    directives: tuple[str, ...] = ()
    balancer: str = ""

    @property
    def is_cache(self) -> bool:
        return AS_CACHE in self.directives

    @property
    def other_directives(self) -> tuple[str, ...]:
        return tuple(each for each in self.directives if each != AS_CACHE)

    @property
    def host(self) -> str:
        """What applications connect to, if that outlives any machine."""
        return self.address or self.balancer


def node_conf(setup: Setup, machine: Machine, port: int, password: str) -> str:
    """`password` is quoted already."""
    directives = {
        "cluster-enabled": "yes",
        "requirepass": password,
        "port": "0",
        "tls-port": str(port),
        "tls-cluster": "yes",
        "tls-replication": "yes",
        "tls-auth-clients": "no",
        "tls-ca-cert-file": AUTHORITY,
        "tls-cert-file": IDENTITY,
        "tls-key-file": IDENTITY,
        "cluster-announce-ip": machine.ip,
        "bind-source-addr": machine.ip,
        "maxmemory": "30%",
        "maxmemory-clients": "25%",
        "repl-diskless-sync-delay": "0",
        **proxy_directives(PROXY_PORT, tls=True, one_shard=setup.one_shard),
    }
    if setup.host:
        directives["cluster-announce-proxy-endpoint"] = str(Address(setup.host, PROXY_PORT))
    if setup.balancer:
        directives["cluster-proxy-ready-port"] = str(READY_PORT)
    if setup.metrics:
        directives |= {"metrics-port": str(port + METRICS_OFFSET), "metrics-bind": machine.ip}
    return _lines([*map(" ".join, directives.items()), *setup.directives])


def keepalived_conf(address: str, interface: str) -> str:
    """A node binds the proxy port's number for UDP while it can serve (`node.proxy.shared_port`).

    So the check needs no password, which could change. The address stays where it is while that holds.
    """
    return _lines([
        "global_defs {", "  vrrp_version 3", "  enable_script_security", "  script_user root", "}",
        "vrrp_script can_serve {",
        f"""  script "/bin/sh -c 'ss -Hlun sport = :{PROXY_PORT} | grep -q .'\"""",
        "  interval 1", "  fall 2", "  rise 3", "  init_fail", "}",
        "vrrp_instance shoal {", "  state BACKUP", "  nopreempt", f"  interface {interface}",
        f"  virtual_router_id {ip_address(address).packed[-1] or 255}", "  advert_int 0.5",
        "  virtual_ipaddress {", f"    {address}", "  }", "  track_script {", "    can_serve", "  }", "}",
    ])  # fmt: skip


def backup_environment(machines: Sequence[Machine], machine: Machine, password: str) -> str:
    """The machine's own nodes lead to all others. A proxy port stays while nodes come and go."""
    escaped = "".join(f"\\{each}" if each in '\\"$`' else each for each in password)
    seeds = dict.fromkeys(str(Address(each.ip, PROXY_PORT)) for each in (machine, *machines))
    return _lines([
        f"SHOAL_ADDR={','.join(seeds)}", f'SHOAL_PASSWORD="{escaped}"',
        "SHOAL_TLS=1", f"SHOAL_CACERT={AUTHORITY}",
    ])  # fmt: skip


def _lines(lines: Iterable[str]) -> str:
    return "\n".join(["# Written by ctl, which may replace it.", *lines, ""])


def suggest_replacement(
    findings: Sequence[Finding], snapshot: ClusterSnapshot, machines: Sequence[Machine]
) -> list[Finding]:
    """While all nodes of a machine are down, one command takes the place of adding and forgetting nodes."""
    down = {m.host for m in snapshot.members} - {m.host for m in snapshot.members if m.reachable}
    if (lost := next((each for each in machines if each.ip in down), None)) is None:
        return list(findings)
    if not all(
        any(m.healthy for m in (each, *snapshot.replicas_of(each.node_id))) for each in snapshot.slot_owners
    ):
        return list(findings)
    action = f"Bring {lost.name} back, or run: ctl cluster replace-machine {lost.name} NEW"
    codes = ("failed", "no-replica", "voter-down")
    return [replace(each, action=action) if each.code in codes else each for each in findings]


def suggest_renewal(findings: Sequence[Finding]) -> list[Finding]:
    """ctl makes the certificates of a deployed cluster itself."""
    return [
        replace(each, action=each.action.removesuffix(" --new-cert FILE --new-key FILE"))
        if each.code == "certificate-expiry" and "--new-cacert" not in each.action
        else each
        for each in findings
    ]


def select(machines: Sequence[Machine], names: Sequence[str]) -> list[Address]:
    """The nodes with these addresses, or on these machines; all without names. Raises ArgumentError."""
    nodes = {node: (str(node), each.name, each.ip) for each in machines for node in each.addresses}
    for name in names:
        if not any(name in known for known in nodes.values()):
            raise ArgumentError(
                f"{name} is neither a node nor a machine of this cluster",
                f"Its nodes are {listed(map(str, nodes))}.",
            )
    return [node for node, known in nodes.items() if not names or not {*names}.isdisjoint(known)]
