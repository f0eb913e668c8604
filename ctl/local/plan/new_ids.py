"""Rewrites a nodes.conf with new ids, which turns copied nodes into a separate cluster.

Every node id and shard id in the file is replaced. The new id depends only on the old id and a name, so all
files of one cluster agree afterwards, even on different machines. Addresses become those of the copies. If a
copy's address is unknown, the node has none until it is introduced. Transient state about other nodes (host
names, failures, times) is dropped. Slots and epochs stay.

Other lines are treated as plain text and not interpreted, so anything that a later version adds to the file
is kept, with its ids replaced.

Source: the page of CLUSTER NODES; `gossip.nodes_conf`.
"""

import re
from collections.abc import Mapping
from hashlib import sha1

from ctl.snapshot import Address

BUS_OFFSET = 10_000
_ID = re.compile(r"\b[0-9a-f]{40}\b")
_FIELDS = 8
_PASSING = {"fail", "fail?", "noaddr"}  # transient flags
_ANNOUNCED = "vars shoal-announced "  # the address that a member announces to clients
_KEPT = ("shard-id=", "availability-zone=")
_BACKUP = re.compile(r" shoal-backup \S+")  # refers to a backup of the original
_PORTS = ("tls-port=", "tcp-port=")  # which one is present shows whether the first port uses TLS


def new_id(old: str, name: str) -> str:
    """The id that replaces `old`."""
    return sha1(f"{name}:{old}".encode(), usedforsecurity=False).hexdigest()


def own_id(text: str) -> str:
    """The id of the node that this file belongs to. Raises ValueError if it is not a nodes.conf."""
    for line in text.splitlines():
        fields = line.split()
        if len(fields) >= _FIELDS and "myself" in fields[2].split(",") and _ID.fullmatch(fields[0]):
            return fields[0]
    raise ValueError("this is not a complete nodes.conf: no line is flagged myself")


def renew(text: str, name: str, addresses: Mapping[str, Address]) -> str:
    """The file's text with new ids; `addresses` has the copies' addresses, by old id."""
    lines = [_renew_line(line, addresses) for line in text.split("\n") if not line.startswith(_ANNOUNCED)]
    return _ID.sub(lambda found: new_id(found[0], name), "\n".join(lines))


def _renew_line(line: str, addresses: Mapping[str, Address]) -> str:
    line = _BACKUP.sub("", line)
    fields = line.split(" ")
    if len(fields) < _FIELDS or not _ID.fullmatch(fields[0]):
        return line
    node, address, flags, primary, _ping, _pong, epoch, _link, *slots = fields
    new_address = addresses.get(node)
    kept_flags = [flag for flag in flags.split(",") if flag not in _PASSING]
    if new_address is None and "myself" not in kept_flags:
        kept_flags.append("noaddr")
    renewed = [
        node,
        _address(address, new_address),
        ",".join(kept_flags),
        primary,
        "0",
        "0",
        epoch,
        "disconnected",
    ]
    return " ".join([*renewed, *slots])


def _address(text: str, new_address: Address | None) -> str:
    """The copy's `ip:port@bus,hostname,name=value…`, with only the parts that the old address had."""
    host, port = new_address or ("", 0)
    bus_port = port + BUS_OFFSET if port else 0
    _, *more = text.split(",")
    kept = [f"{pair.partition('=')[0]}=0" if pair.startswith(_PORTS) else pair for pair in more[1:]]
    kept = [pair for pair in kept if pair.startswith((*_KEPT, *_PORTS))]
    return ",".join([f"{host}:{port}@{bus_port}", *([""] if more else []), *kept])
