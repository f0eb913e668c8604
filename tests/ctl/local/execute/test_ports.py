"""ctl.local.execute.ports"""

import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace

import pytest

from ctl.errors import CtlError, UsageError
from ctl.local.execute import ports
from node.base.platform import IS_LINUX


@contextmanager
def listening(port: int) -> Iterator[None]:
    with socket.create_server(("127.0.0.1", port)):
        yield


@pytest.mark.parametrize("offset", [0, ports.BUS_OFFSET])
def test_default_ports_shift_when_a_port_or_its_bus_port_is_taken(
    offset: int, free_port: Callable[[], int]
) -> None:
    base = free_port()
    with listening(base + offset):
        chosen, in_the_way = ports.choose_base_port(
            "127.0.0.1", None, 2, replace(ports.CLUSTER, default=base - 1)
        )
    assert base in in_the_way
    assert chosen > base


@pytest.mark.skipif(IS_LINUX, reason="Linux refuses to bind such a port")
def test_a_port_that_can_be_bound_is_taken_if_somebody_listens_on_it(
    free_port: Callable[[], int], monkeypatch: pytest.MonkeyPatch
) -> None:
    """As on macOS, where the listener has the port on all addresses."""
    port = free_port()
    with listening(port):
        monkeypatch.setattr(socket.socket, "bind", lambda *_: None)
        assert not ports.is_free("127.0.0.1", port)
    assert ports.is_free("127.0.0.1", port)


def test_a_requested_port_range_that_is_taken_is_rejected(free_port: Callable[[], int]) -> None:
    base = free_port()
    with listening(base), pytest.raises(CtlError, match=f"in use: {base}"):
        ports.choose_base_port("127.0.0.1", base, 1, ports.CLUSTER)
    assert ports.choose_base_port("127.0.0.1", base, 1, ports.CLUSTER) == (base, [])


@pytest.mark.parametrize("base", [0, 80, 22_768, 60_000])
def test_bus_ports_stay_below_those_of_outgoing_connections(base: int) -> None:
    with pytest.raises(UsageError, match="out of bounds"):
        ports.choose_base_port("127.0.0.1", base, 1, ports.CLUSTER)


@pytest.mark.parametrize("host", ["192.0.2.1", "host.invalid"])
def test_a_host_that_is_not_this_machine(host: str) -> None:
    with pytest.raises(UsageError, match=host.replace(".", r"\.")):
        ports.choose_base_port(host, 20_000, 1, ports.CLUSTER)


def test_servers_without_a_bus_need_no_second_port(free_port: Callable[[], int]) -> None:
    base = free_port()
    with listening(base + ports.BUS_OFFSET):
        assert ports.choose_base_port("127.0.0.1", base, 1, ports.SERVERS) == (base, [])


def test_sentinels_begin_at_the_port_that_clients_expect() -> None:
    assert (ports.SENTINELS.default, ports.SENTINELS.port_max) == (26379, 32767)


def test_a_reserved_range_is_not_given_twice(free_run: Callable[[int], int]) -> None:
    base = free_run(3)
    bases = range(base, ports.PORT_MAX)
    with ports.reserved("127.0.0.1", 2, bases) as first, ports.reserved("127.0.0.1", 1, bases) as second:
        assert first == base
        assert second > base + 1
    with listening(base + ports.BUS_OFFSET), ports.reserved("127.0.0.1", 1, bases) as third:
        assert third > base
