"""Which servers are compatible with each other.

Cluster bus messages carry extensions, which Redis and Valkey have numbered independently since the fork.
Valkey 8 mistakes the secret that Redis 8 sends for the sender's client address, and redirects clients there.
Shoal nodes can tell the two apart, so a cluster can migrate from one to the other via Shoal.

Since Valkey 9.1, ACL rules may name databases, and every user there has such a rule.
"""

import re
from collections.abc import Collection, Iterable

from ctl.core.plan.steps import PlanError
from node.base.version import SHOAL_VERSION

_NUMBER = re.compile(r"\d+")
SECRETIVE = ("redis", (8,))
DUPED = ("valkey", (8,))
HIDES_VECTORS = "redis", (8, 0)  # it does not propagate a VADD that replaces a vector
LIMITS_DATABASES = ("valkey", (9, 1))
INSTALLED = f"shoal {SHOAL_VERSION}"
LAST_RELEASE = "0.15"  # the oldest Shoal that may share a cluster with this one
MISREAD = "Valkey misreads the messages of Redis 8, and sends clients to addresses that do not exist"
RESTART_ALL = (
    "Stop all nodes, install the new version, and start them: `ctl cluster stop` and `start` for local ones. "
    "Read docs/upgrading.md first: nodes without snapshots or an AOF lose their data, unless you back it up."
)
SHOAL_AS_REPLICA = "9.0.0"
BUS_PROTECTION = "cluster-bus-port-protected-mode"
ALLOW_MIXING = f"ctl cluster set-config {BUS_PROTECTION} no masterauth --stdin"


def is_since(server: str, since: tuple[str, tuple[int, ...]]) -> bool:
    """Whether `server`, such as `valkey 9.1.0`, has the name in `since` and at least its version."""
    name, _, version = server.partition(" ")
    return name == since[0] and tuple(map(int, _NUMBER.findall(version))) >= since[1]


def is_supported_shoal(server: str) -> bool:
    """Whether it is the last release or newer. ctl expects no more of an older one than of Valkey.

    Such a node shares the cluster's users, and proves itself with the cluster's key instead of masterauth.
    """
    return is_since(server, ("shoal", tuple(map(int, LAST_RELEASE.split(".")))))


def is_outdated_shoal(server: str) -> bool:
    return server.startswith("shoal ") and not is_supported_shoal(server)


def keeps_import_mode(server: str) -> bool:
    """Whether it saves that mode in its file, and leaves it on after the import's end."""
    return server.startswith("valkey")


def limits_databases(server: str) -> bool:
    """Whether the server can restrict users to certain databases."""
    return server.startswith("shoal ") or is_since(server, LIMITS_DATABASES)


def replica_version(server: str) -> str:
    """The Valkey version that `server` announces to its primary as a replica; empty if it announces none."""
    name, _, version = server.partition(" ")
    return {"valkey": version, "shoal": SHOAL_AS_REPLICA}.get(name, "")


def clash(servers: Iterable[str]) -> tuple[str, str] | None:
    """A Redis and a Valkey among `servers` that cannot share a cluster; None if there is no such pair."""
    servers = sorted(set(servers))
    redis = next((server for server in servers if is_since(server, SECRETIVE)), None)
    valkey = next((server for server in servers if is_since(server, DUPED)), None)
    return (redis, valkey) if redis is not None and valkey is not None else None


def check_releases(servers: Collection[str]) -> None:
    """Raises PlanError if the installed Shoal would share a cluster with one that is too old."""
    if INSTALLED in servers and (old := next(filter(is_outdated_shoal, servers), None)):
        raise PlanError(f"{old} and {INSTALLED} cannot be in one cluster", RESTART_ALL)


def check_compatible(servers: Iterable[str], hint: str) -> None:
    """Raises PlanError when some of `servers` cannot be in one cluster."""
    check_releases(servers := set(servers))
    if (found := clash(servers)) is not None:
        raise PlanError(f"{' and '.join(found)} cannot be in one cluster: {MISREAD}", hint)
