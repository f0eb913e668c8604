"""The autopilot's file, and the errors for its mistakes."""

import random
from contextlib import suppress

import pytest

from ctl.autopilot.plan.spec import Spec
from ctl.autopilot.plan.spec_file import parse_spec
from ctl.errors import UsageError
from ctl.snapshot import Address

FULL = b"""shards = 3
replicas = 0
nodes = ["a.example.:1",
  "[::1]:2"]
witnesses = "10.0.0.1:3"
grace-period = 1.5
rebalance = "load"
"""


@pytest.mark.parametrize("data", [FULL, b"\xef\xbb\xbf" + FULL.replace(b"\n", b"\r\n")], ids=["LF", "BOM"])
def test_every_key(data: bytes) -> None:
    nodes = (Address("a.example.", 1), Address("::1", 2))
    assert parse_spec(data, "f") == Spec(3, 0, nodes, (Address("10.0.0.1", 3),), 1.5, "load")


@pytest.mark.parametrize(
    ("data", "line", "text"),
    [
        (b"", 1, "declares nothing"),
        (b"\nshards 3\nreplicas = 1", 2, "expected '='"),
        (b'shards = 3\nnodes = ["a:1",\n', 2, "TOML"),
        (b"shards = 3\nshards = 4\n", 2, "given twice"),
        (b"\n\n\xff", 3, "UTF-8"),
        (b"# shard = 1\r\nshard = 1", 2, "Did you mean shards?"),
        (b'\n"grace_period" = 1', 2, "Did you mean grace-period?"),
        (b"spares = []", 1, "Did you mean nodes?"),
        (b"\n[cluster]\nshards = 1", 2, "unknown table"),
        (b"\nshards = true", 2, "whole number"),
        (b"shards = 0", 1, "from 1 to"),
        (b'replicas = "1"', 1, "whole number"),
        (b"grace-period = nan", 1, "seconds"),
        (b'grace-period = "31d"', 1, "from 0 to"),
        (b'grace-period = "soon"', 1, '"90s"'),
        (b"rebalance = []", 1, '"memory"'),
        (b'nodes = [\n"a:1",\n"a",\n"a:2"]', 3, "not host:port"),
        (b'nodes = [\n"10.0.0.256:1"]', 2, "not host:port"),
        (b'nodes = [\n"a:1,b:2"]', 2, "not host:port"),
        (b"nodes = [\n7000]", 2, "in quotes"),
        (b'nodes = [\n"a:1",\n"a:1"]\nwitnesses = ["a:1"]', 3, "listed twice"),
        (b'nodes = ["redis://:secret@a:1"]', 1, "not URLs"),
        (b'nodes = ["a:1"]\nwitnesses = ["a:1"]', 2, "in both"),
        (b"replicas = 2\nshards = 500", 2, "need 1,500 nodes"),
    ],
)
def test_a_mistake_names_its_line(data: bytes, line: int, text: str) -> None:
    with pytest.raises(UsageError, match=f"^f, line {line}: ") as caught:
        parse_spec(data, "f")
    assert text in f"{caught.value.text} {caught.value.hint}"
    assert "secret" not in caught.value.text


def test_the_grace_period_takes_a_unit() -> None:
    assert parse_spec(b'grace-period = "5m"', "f").grace_period_s == 300


def test_damaged_files_raise_only_usage_errors() -> None:
    rng = random.Random(1)
    for _ in range(1000):
        data = bytearray(FULL[: rng.randint(1, 2 * len(FULL))])
        data[rng.randrange(len(data))] = rng.choice(FULL + b"\0\xff{\\")
        with suppress(UsageError):
            parse_spec(bytes(data), "f")
