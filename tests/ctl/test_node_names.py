"""ctl.node_names, with arguments as ctl.core.commands.addresses resolves them."""

import socket
from typing import Any

import click
import pytest

from ctl.core.commands.addresses import node_name
from ctl.node_names import Identity, matching, split_names

DNS = {
    "alias": ["10.0.0.1"],
    "dead-alias": ["10.0.0.2"],
    "service": ["10.0.0.1", "10.0.0.2"],
    "shoal-1": ["10.9.9.9"],
    "six": ["fd00::3"],
    "db.test": ["127.0.0.1"],
    "127.0.0.1": ["127.0.0.1"],
}
NODES = {
    "live": Identity([("10.0.0.1", 6379)], "7000aa", "shoal-1.shoal-nodes.default.svc", answers=True),
    "dead": Identity([("10.0.0.2", 6379)], "bbbbbb", "shoal-2.shoal-nodes.default.svc"),
    "ipv6": Identity([("fd00::3", 6379)], "cccccc"),
    "local": Identity([("127.0.0.1", 7000), ("10.0.0.4", 7400)], "dddddd"),
    "addressless": Identity([], "eeeeee"),
}


@pytest.fixture(autouse=True)
def asked(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Replaces DNS; returns the names that were looked up."""
    names = []

    def getaddrinfo(host: str | bytes, port: int | None, *_: Any, **_options: Any) -> list[Any]:
        names.append(name := host.decode() if isinstance(host, bytes) else host)
        if name not in DNS:
            raise socket.gaierror(socket.EAI_NONAME, "unknown")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (ip, port or 0)) for ip in DNS[name]]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    return names


def parsed(text: str) -> str:
    with click.Context(click.Command("verb")):
        return node_name(text, keywords=("zone",))


def meant(name: str) -> str:
    return " ".join(matching(name, NODES, NODES.__getitem__))


@pytest.mark.parametrize(
    ("name", "nodes"),
    [
        ("alias:6379", "live"),
        ("redis://:secret@ALIAS", "live"),
        ("alias:6380", ""),
        ("dead-alias:6379", "dead"),
        ("service:6379", "live dead"),
        ("shoal-2.shoal-nodes:6379", "dead"),
        ("Shoal-2.shoal-nodes.default.svc.:6379", "dead"),
        ("shoal-2.shoal-nodes.default.svc", "dead"),
        ("shoal-2.shoal:6379", ""),
        ("shoal-1:6379", ""),
        ("six:6379", "ipv6"),
        ("[FD00:0::3]:6379", "ipv6"),
        ("fd00::3:6379", "ipv6"),
        ("redis://[fd00::3]", "ipv6"),
        ("localhost:7000", "local"),
        ("localhost:6379", ""),
        ("10.0.0.4:7400", "local"),
        ("7000", "local"),
        ("7000a", "live"),
        ("eeee", "addressless"),
        *((name, "") for name in ("eee", "", ".", ":", ":7000", "0")),
    ],
)
def test_which_nodes_a_name_means(name: str, nodes: str) -> None:
    assert meant(parsed(name)) == nodes


def test_names_in_a_list_stay_resolved() -> None:
    sides = split_names(parsed("redis://:a|b,c@alias, 7000|redis://six|dead-alias:6379"), "|")
    assert [[*map(meant, split_names(side))] for side in sides] == [["live", "local"], ["ipv6"], ["dead"]]


def test_only_host_names_with_a_port_are_looked_up(asked: list[str]) -> None:
    parsed("all,7000,abcdef,10.0.0.1:7000,[::1]:7000,zone:1,alias:6379")
    assert asked == ["alias"]


def test_an_announced_ip_address_has_no_short_form() -> None:
    assert matching("10.0:6379", [Identity([("10.1.1.1", 6379)], hostname="10.0.0.1")], lambda n: n) == []


def test_verbs_take_a_dns_name_in_a_cluster_with_zones(ctl: Any, free_run: Any) -> None:
    ctl("create", "--nodes", "3", "--replicas", "0", "--zones", "3", "--base-port", str(free_run(3)))
    port = ctl.cluster.nodes[1].port
    name, other = f"db.test:{port}", f"db.test:{ctl.cluster.nodes[0].port}"
    assert "Zone" in ctl("status", status=None)
    assert "availability_zone:b" in ctl("call", "--node", name, "INFO", "server")
    assert ctl.json("explain", name).keys() == ctl.json("explain", str(port)).keys()
    assert "in zone a" in ctl("add-node", "--replica-of", name, "--dry-run")
    assert "in zone d" in ctl("add-node", "--zone", "d", "--dry-run")
    ctl("reshard", "--from", name, "--to", other, "--slots", "1", "--dry-run")
    ctl("rebalance", "--weight", f"{name}=2", "--dry-run")
    ctl("remove-node", name, "--dry-run")
    ctl("stop", name)
    assert not ctl.cluster.nodes[1].running
    ctl("logs", name)
