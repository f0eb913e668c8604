"""Finds the node that a NODE argument means. Every verb uses these rules, whether the node answers or not.

The first rule with a match decides:

1. its ID, the address that ctl shows, or the host name that it announces, with or without the port;
2. another of its addresses, a HOST:PORT that resolves to one, or the leading labels of the announced name
   with the port. The last still works when the DNS record of a dead node is gone;
3. its port, alone or after `localhost` if it is on a loopback address;
4. the start of its ID.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import lru_cache
from ipaddress import ip_address
from typing import NamedTuple

ID_LENGTH_MIN = 4


class ResolvedNames(str):
    """An argument as it was typed, with the IP addresses of its host names, since plans cannot ask DNS."""

    __slots__ = ("ips",)
    ips: Mapping[str, Collection[str]]

    @classmethod
    def of(cls, text: str, ips: Mapping[str, Collection[str]]) -> ResolvedNames:
        names = cls(text)
        names.ips = ips
        return names


class Identity(NamedTuple):
    """All that a node is known by. The first of its `addresses`, as (host, port), is the one ctl shows."""

    addresses: Sequence[tuple[str, int]]
    node_id: str = ""
    hostname: str = ""
    answers: bool = False


def split_names(text: str, separator: str = ",") -> list[str]:
    """Splits a list of names. Unlike `str.split`, it keeps what they resolve to."""
    return [ResolvedNames.of(part.strip(), _ips(text)) for part in text.split(separator)]


def host_to_resolve(name: str) -> str:
    """The host of a HOST:PORT; empty if it is an IP address, or `name` has another form."""
    host, port = _parse(name)
    return host if port and not _ip(host) else ""


def matching[Node](name: str, nodes: Iterable[Node], identity_of: Callable[[Node], Identity]) -> list[Node]:
    """The nodes that `name` means. More than one make it ambiguous."""
    ranked = [(rule, node) for node in nodes if (rule := _rule(name, identity_of(node)))]
    first = min((rule for rule, _ in ranked), default=0)
    return [node for rule, node in ranked if rule == first]


def _rule(name: str, node: Identity) -> int:
    """The number of the first rule by which `name` means the node; 0 if there is none."""
    host, port = _parse(name)
    hosts = {_canonical(own) for own, own_port in node.addresses if own_port == port}
    announced = _canonical(node.hostname)
    if name and (name == node.node_id or (announced and _canonical(name) == announced)):
        return 1
    if hosts and host:
        shown_host, shown_port = node.addresses[0]
        if host == announced or (host, port) == (_canonical(shown_host), shown_port):
            return 1
        ips = {_canonical(ip) for ip in _ips(name).get(host, ())}
        # A short name that resolves elsewhere is not this live node's.
        is_short = announced.startswith(f"{host}.") and not _ip(announced) and not (ips and node.answers)
        if hosts & {host, *ips} or is_short:
            return 2
    is_loopback = any(own == "::1" or own.startswith("127.") for own in hosts)
    if (hosts and name == str(port)) or (host == "localhost" and is_loopback):
        return 3
    return 4 if len(name) >= ID_LENGTH_MIN and node.node_id.startswith(name) else 0


def _ips(text: str) -> Mapping[str, Collection[str]]:
    return text.ips if isinstance(text, ResolvedNames) else {}


def _parse(name: str) -> tuple[str, int]:
    """The canonical host and the port; the port is 0 if `name` has none."""
    host, _, port = name.rpartition(":")
    return _canonical(host), int(port) if port.isdecimal() and len(port) <= 5 else 0


@lru_cache(maxsize=4096)
def _canonical(host: str) -> str:
    return _ip(host.removeprefix("[").removesuffix("]")) or host.lower().removesuffix(".")


def _ip(host: str) -> str:
    try:
        return str(ip_address(host))
    except ValueError:
        return ""
