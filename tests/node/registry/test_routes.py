"""The routes that commands declare for the proxy port."""

import re
from dataclasses import replace
from pathlib import Path

import pytest

from node import commands
from node.proxy.commands import load_handlers
from node.proxy.sessions.session import HANDLERS
from node.registry.spec import DECLARED, Route

commands.load_all()
SPLIT = {Route.SPLIT_VALUES, Route.SPLIT_COUNTS, Route.SPLIT_PAIRS}
WHOLE_OR_REFUSED = {Route.SESSION, Route.ONE_NODE, Route.CLUSTER_ONLY}
AGAINST_THEIR_TIPS = {
    b"PING": "a health check must not wait for a shard",
    b"CLIENT|SETNAME": "the client has only one connection",
    b"CLIENT|SETINFO": "the client has only one connection",
    b"HIMPORT|PREPARE": "fieldsets stay at the client's node",
    b"HIMPORT|DISCARD": "fieldsets stay at the client's node",
    b"HIMPORT|DISCARDALL": "fieldsets stay at the client's node",
    b"MSETEX": "its conditions cover all keys, so it cannot be split",
    b"JSON.MGET": "Redis gives it no tip, but it is split like MGET",
}


def agrees_with_tips(spec):
    policies = [tip for tip in spec.tips if tip.startswith("request_policy:")]
    if policies == ["request_policy:multi_shard"]:
        return spec.route in SPLIT
    return spec.route in WHOLE_OR_REFUSED if policies else spec.route not in SPLIT


def test_routes_agree_with_request_policies():
    assert {spec.name for spec in DECLARED if not agrees_with_tips(spec)} == AGAINST_THEIR_TIPS.keys()


def test_compiled_code_has_the_same_numbers():
    declarations = (Path(__file__).parents[3] / "node/registry/command.pxd").read_text()
    names = re.search(r"spec\.Route\n((?: +\w+\n)+)", declarations)[1].split()
    assert list(enumerate(names)) == [(route.value, route.name) for route in Route]


def test_a_missing_route_stops_the_start(monkeypatch):
    monkeypatch.setattr(commands, "DECLARED", [replace(s, route=None) for s in DECLARED if s.name == b"TIME"])
    with pytest.raises(LookupError, match="must declare a route: TIME"):
        commands.load_all.__wrapped__()


def test_a_missing_handler_stops_the_start(monkeypatch):
    load_handlers()
    monkeypatch.delitem(HANDLERS, b"DBSIZE")
    with pytest.raises(LookupError, match="DBSIZE"):
        load_handlers.__wrapped__()
