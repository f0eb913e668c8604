"""Free ports for local nodes: a range of client ports whose bus ports (+ 10000) are free as well.

Both lie below 32768, where Linux's ephemeral ports start: any outgoing connection could take a higher port
between two starts of a node.
"""

import errno
import socket
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from ctl.errors import CtlError, UsageError
from ctl.text import listed
from node.base.platform import hides_listener

BUS_OFFSET = 10_000
PORT_MAX = 32_767 - BUS_OFFSET
BASE_PORT_MIN = 1024


@dataclass(frozen=True, slots=True)
class PortKind:
    """The purpose of a port range. It starts at `default` unless the option `option` is given."""

    default: int
    option: str
    has_bus: bool

    @property
    def port_max(self) -> int:
        return PORT_MAX if self.has_bus else PORT_MAX + BUS_OFFSET


CLUSTER = PortKind(7000, "--base-port", has_bus=True)
SERVERS = PortKind(6379, "--base-port", has_bus=False)
SENTINELS = PortKind(26379, "--sentinel-port", has_bus=False)


def is_free(host: str, port: int) -> bool:
    """Whether a server could listen on the port now. Raises UsageError if `host` is not this machine."""
    try:
        family, _, _, _, where = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
        with socket.socket(family, socket.SOCK_STREAM) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind(where)
        return not hides_listener(family, where)
    except socket.gaierror:
        raise UsageError(f"no such host: {host}", "--host takes an address of this machine.") from None
    except OSError as error:
        if error.errno == errno.EADDRNOTAVAIL:
            raise UsageError(
                f"{host} is not an address of this machine", "Give --host a local address."
            ) from None
        return False


def taken(host: str, base_port: int, count: int, *, has_bus: bool = True) -> list[int]:
    """The ports in the range that are in use, or whose bus port is."""
    return [
        port
        for port in range(base_port, base_port + count)
        if not (is_free(host, port) and (not has_bus or is_free(host, port + BUS_OFFSET)))
    ]


def require_free(host: str, ports: Iterable[int]) -> None:
    """Raises CtlError if a port is in use: whatever answers there would be mistaken for the new node."""
    for port in ports:
        if not is_free(host, port):
            raise CtlError(f"port {port} is already in use by another process", "Stop what listens there.")


def choose_base_port(host: str, wanted: int | None, count: int, use: PortKind) -> tuple[int, list[int]]:
    """The first port of a free range of `count` ports, and the busy ports that block the default range.

    With `wanted`, only that range will do. Raises UsageError if it is out of bounds, CtlError if it is taken.
    """
    base_port = use.default if wanted is None else wanted
    last = use.port_max - count + 1
    if not BASE_PORT_MIN <= base_port <= last:
        why = f": bus ports are {BUS_OFFSET} higher" if use.has_bus else ""
        raise UsageError(
            f"{use.option.strip('-').replace('-', ' ')} {base_port} is out of bounds for {count} nodes",
            f"It must be between {BASE_PORT_MIN} and {last}{why}.",
        )
    in_the_way = taken(host, base_port, count, has_bus=use.has_bus)
    if not in_the_way:
        return base_port, []
    if wanted is not None:
        raise CtlError(
            f"in use: {listed(map(str, in_the_way))}"
            + (f" (or the bus port {BUS_OFFSET} higher)" if use.has_bus else ""),
            f"Give another {use.option}, or leave it out to pick free ports.",
        )
    for candidate in range(base_port + count, last + 1, count):
        if not taken(host, candidate, count, has_bus=use.has_bus):
            return candidate, in_the_way
    raise CtlError(f"cannot find {count} consecutive free ports on {host}")


@contextmanager
def reserved(host: str, count: int, base_ports: Iterable[int]) -> Iterator[int]:
    """Reserves the first free range of `count` ports that starts at one of `base_ports`; yields that port.

    A TCP port is free until its node binds it, and while that node is down. So the UDP twin of each bus port
    is held as a lock against other callers, in any process; nodes bind the twin of a proxy port themselves.
    Raises CtlError.
    """
    for base_port in base_ports:
        with ExitStack() as locks:
            try:
                for port in range(base_port, base_port + count):
                    locks.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind((host, port + BUS_OFFSET))
            except OSError:
                continue
            if not taken(host, base_port, count):
                yield base_port
                return
    raise CtlError(f"cannot find {count} consecutive free ports on {host}")
