"""Whom it waits for, and under which address a node is known that was reached by a host name."""

import socket
from dataclasses import replace
from socket import AF_INET, AF_INET6
from typing import Any

import pytest
import trio

from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.read import gather
from ctl.snapshot import Address


@pytest.mark.parametrize(
    ("found", "host"),
    [
        ({"::1": AF_INET6, "127.0.0.1": AF_INET}, "127.0.0.1"),
        ({"::1": AF_INET6}, "::1"),
        ({"10.0.0.3": AF_INET, "10.0.0.1": AF_INET}, "10.0.0.1"),  # the one that it says it is
        ({"10.0.0.3": AF_INET, "10.0.0.2": AF_INET}, "nodes"),
    ],
)
async def test_a_name_becomes_an_address(
    clusters: Any, monkeypatch: pytest.MonkeyPatch, found: dict[str, int], host: str
) -> None:
    async def getaddrinfo(_host: str, port: int, **_options: int) -> list[Any]:
        return [(family, 1, 6, "", (ip, port)) for ip, family in found.items()]

    monkeypatch.setattr(trio.socket, "getaddrinfo", getaddrinfo)
    [view] = clusters.build(clusters.node("a", "10.0.0.1", "0-16383")).views
    view = replace(view, address=Address("nodes", 7000))
    async with Fleet(Credentials()) as fleet:
        assert (await gather._by_ip(fleet, view)).address == Address(host, 7000)


async def test_a_silent_node_is_not_awaited_once_others_have_answered(three: Any) -> None:
    """Its port accepts connections, as that of a stopped process does."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        silent = Address("127.0.0.1", listener.getsockname()[1])
        async with Fleet(Credentials(), timeout_s=60) as fleet:
            with trio.fail_after(30):
                snapshot = await gather.gather(fleet, [silent, three.addresses[0]], patience_s=3)
    assert len(snapshot.views) == 3
    assert snapshot.unreachable == {silent: "no answer within 3 s"}


@pytest.mark.parametrize(
    ("seen", "waited_s"),
    [
        ({}, 1.0),
        ({"ping_sent_ms": 9_900}, 1.0),
        ({"ping_sent_ms": 9_000}, 0.2),
        ({"link_up": False}, 0.2),
        ({"flags": ["fail?"]}, 0.2),
    ],
)
@pytest.mark.parametrize("seeds", [[0], [0, 1], [0, 1, 2]])
async def test_a_node_unreachable_for_its_peers_times_out_sooner(
    clusters: Any,
    monkeypatch: pytest.MonkeyPatch,
    autojump_clock: object,
    seen: dict[str, Any],
    waited_s: float,
    seeds: list[int],
) -> None:
    """Also when it is the only one left to ask."""
    nodes = [clusters.node(name, f"10.0.0.{nth + 1}", str(nth)) for nth, name in enumerate("abc")]
    edit = {("a", "c"): seen, ("a", "b"): {"pong_received_ms": 10_000}}
    views = clusters.build(*nodes, edit=edit).views

    async def ask(_fleet: Fleet, address: Address) -> Any:
        await trio.sleep(60 if address == views[2].address else 0)
        return next(view for view in views if view.address == address)

    monkeypatch.setattr(gather, "ask", ask)
    async with Fleet(Credentials()) as fleet:
        snapshot = await gather.gather(fleet, [views[nth].address for nth in seeds], patience_s=1)
    assert trio.current_time() == pytest.approx(waited_s)
    assert snapshot.unreachable == {views[2].address: f"no answer within {waited_s:g} s"}


async def test_a_node_that_rejects_connections_is_reported_with_the_reason(free_port: Any) -> None:
    gone = Address("127.0.0.1", free_port())
    async with Fleet(Credentials()) as fleet:
        snapshot = await gather.gather_only(fleet, [gone])
    assert "refused" in snapshot.unreachable[gone]


async def test_patience_counts_from_the_latest_answer(
    clusters: Any, monkeypatch: pytest.MonkeyPatch, autojump_clock: object
) -> None:
    views = {view.address: view for view in clusters.build(*clusters.three_shards()).views}

    async def ask(_fleet: Fleet, address: Address) -> Any:
        await trio.sleep(60 if address.port == 7005 else 0.75 * (address.port - 7000))
        return views[address]

    monkeypatch.setattr(gather, "ask", ask)
    async with Fleet(Credentials()) as fleet:
        snapshot = await gather.gather(fleet, views, patience_s=1)
    assert [address.port for address in snapshot.unreachable] == [7005]
    assert trio.current_time() == pytest.approx(4)
