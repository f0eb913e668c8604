"""Parses a server's INFO into the fields that a sentinel needs."""

import re
from dataclasses import dataclass

from gossip.sentinel.model import Address, Role

_REPLICA = re.compile(r"slave\d+")


@dataclass(frozen=True, slots=True)
class InfoReport:
    """The fields of a server's INFO that a sentinel needs.

    For a replica, `master` is its primary, and `link_down_ms` is how long its link has been down. That is
    negative if it has had none since its start or the last REPLICAOF.
    """

    run_id: str
    role: Role
    replicas: tuple[Address, ...] = ()
    master: Address | None = None
    link_up: bool = False
    link_down_ms: int = 0
    priority: int = 100
    offset: int = 0
    announced: bool = True


def parse_info(text: str) -> InfoReport | None:
    """Parse a server's INFO; None if the text has no role."""
    fields: dict[str, str] = {}
    replicas = []
    for line in text.splitlines():
        name, colon, value = line.partition(":")
        if not colon:
            continue
        if name.startswith("slave") and _REPLICA.fullmatch(name):
            address = _replica(value)
            if address is not None:
                replicas.append(address)
        else:
            fields[name] = value
    role = fields.get("role")
    if role not in ("master", "slave"):
        return None
    host, port = fields.get("master_host", ""), _int(fields, "master_port", 0)
    return InfoReport(
        run_id=fields.get("run_id", ""),
        role=Role(role),
        replicas=tuple(replicas),
        master=Address(host, port) if host else None,
        link_up=fields.get("master_link_status") == "up",
        link_down_ms=1000 * _int(fields, "master_link_down_since_seconds", 0),
        priority=_int(fields, "slave_priority", 100),
        offset=_int(fields, "slave_repl_offset", 0),
        announced=_int(fields, "replica_announced", 1) != 0,
    )


def _replica(value: str) -> Address | None:
    """Parse a replica's address from `ip=…,port=…,state=…`, or before Redis 2.8 `ip,port,state`."""
    parts = value.split(",")
    if "=" in value:
        named = dict(part.split("=", 1) for part in parts if "=" in part)
        host, port = named.get("ip", ""), named.get("port", "")
    else:
        host, port = (parts + ["", ""])[:2]
    if not host or not port.isdigit() or not 0 < int(port) < 1 << 16:
        return None
    return Address(host, int(port))


def _int(fields: dict[str, str], name: str, default: int) -> int:
    try:
        return int(fields[name])
    except KeyError, ValueError:
        return default
