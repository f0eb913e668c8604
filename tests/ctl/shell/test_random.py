"""Through the shell, a cluster answers random commands as one server does."""

import json
import re
from itertools import chain, islice

import pytest

from ctl.shell.plan.table import fields_of
from node.base.quoting import quote
from random_commands import Generator
from random_commands.table import FAMILIES

pytestmark = pytest.mark.slow

LEFT_OUT = re.compile(rb"EVAL|FCALL|MULTI|WATCH|SELECT|SWAPDB|MOVE|COPY|SORT|CONFIG").match
"""A cluster may refuse these in part, or they would outlast the test."""
UNEQUAL = re.compile(rb"RAND|TTL|TIME|SCAN|INFO|HELLO|DUMP|MEMORY|OBJECT|HYBRID|PROFILE").search
"""Their replies depend on chance, a clock or the server."""
UNORDERED = (b"KEYS", b"HKEYS", b"HVALS")
"""Each process orders a large hash in its own way."""


@pytest.mark.parametrize("family", ["string", "timeseries", "search"])
def test_random_commands(shell, shoal_cluster, shoal_node, family):
    def run(url, requests):
        script = b"\n".join(b" ".join(map(quote, request)) for request in requests)
        lines = shell(url, "--json", typed=script, status=1).stdout_bytes.splitlines()
        return list(zip(requests, map(json.loads, lines), strict=True))

    steps = islice(Generator(list(FAMILIES).index(family)).steps(), 600)
    kept = [step for step in steps if not any(LEFT_OUT(request[0]) for request in step)]
    answered = run(shoal_cluster.url, [*chain(*kept), [b"DBSIZE"], [b"KEYS", b"*"]])
    accepted = [(request, reply) for request, reply in answered if "CROSSSLOT" not in str(reply)]
    assert len(accepted) > 300
    expected = run(shoal_node.url, [request for request, _ in accepted])
    for (request, ours), (_, theirs) in zip(accepted, expected, strict=True):
        if request[0] in UNORDERED and isinstance(ours, list):
            assert sorted(ours) == sorted(theirs), request
        elif request[0] == b"HGETALL" and isinstance(ours, list):
            assert (fields_of(ours), len(ours)) == (fields_of(theirs), len(theirs)), request
        elif not UNEQUAL(request[0]):
            assert ours == theirs, request
