"""`ctl cluster memory`, and the same scan in `doctor`, on two primaries of Shoal, Redis and Valkey."""

import math
import os
import pty
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Any

import pytest
import trio
from redis import Redis

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.gather import gather
from ctl.dashboard.execute import details
from ctl.memory import execute as memory
from ctl.memory.plan import MemoryScan, NodeScan, ScannedKey
from json_documents import document
from programs import program
from seeded import slow_after

pytestmark = pytest.mark.costly

SERVERS = {"redis": "redis-8/redis-server", "valkey": "valkey-9/valkey-server"}
HOSTILE = b"[red]\x1b[2J\n\xff<b>:{b}"
ESCAPED = r"[red]\x1b[2J\n\xff<b>:"


@pytest.fixture(scope="module", params=slow_after(1, ["shoal", *SERVERS]))
def pair(request: pytest.FixtureRequest, shared_ctl: Any, free_run: Callable[[int], int]) -> Iterator[Any]:
    """The tag {b} belongs to the first node, {a} to the second."""
    server = ["--server", program(SERVERS[request.param])] if request.param in SERVERS else []
    shared_ctl("create", *server, "--nodes", "2", "--replicas", "0", "--base-port", str(free_run(2)))
    yield shared_ctl
    shared_ctl("destroy", "--yes")


@pytest.fixture
def nodes(pair: Any) -> Iterator[tuple[Redis, Redis]]:
    with Redis(port=pair.cluster.nodes[0].port) as first, Redis(port=pair.cluster.nodes[1].port) as second:
        first.flushall()
        second.flushall()
        yield first, second


def fill(client: Redis, count: int) -> None:
    client.mset({f"small:{{b}}{number}": "x" for number in range(count)})


@pytest.mark.quick
def test_an_empty_cluster(pair: Any, nodes: tuple[Redis, Redis]) -> None:
    assert pair("memory").startswith("0B in 0 keys on 2 primaries")


def test_one_big_key_is_found_among_many(
    pair: Any, nodes: tuple[Redis, Redis], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(memory, "SAMPLED_WITHIN_S", math.inf)  # a busy machine would end doctor's scan early
    fill(nodes[0], 30_000)
    nodes[0].set("big:{b}", b"x" * 30_000_000)
    found = pair.json("memory")
    assert (found["complete"], found["keys"]) == (True, 30_001)
    assert (found["biggest"][0]["key"], found["biggest"][0]["type"]) == ("big:{b}", "string")
    assert [(each["prefix"], each["keys"]) for each in found["prefixes"]] == [("big:", 1), ("small:", 30_000)]
    findings = pair.json("doctor", status=1)["findings"]
    [big] = [each for each in findings if each["code"] == "big-keys"]
    assert (big["severity"], "big:{b} (" in big["text"]) == ("warning", True)


@pytest.mark.slow
def test_the_saving_of_compression_is_estimated(pair: Any, nodes: tuple[Redis, Redis]) -> None:
    nodes[0].mset({f"order:{{b}}{number}": document(number) for number in range(1000)})
    nodes[1].mset({f"image:{{a}}{number}": os.urandom(1000) for number in range(1000)})
    assert 700_000 < pair.json("memory", "--compression")["compression_estimate"]["saved_bytes"] < 1_050_000
    assert "judging by 1,000 strings" in pair("memory", "--compression")


def test_sizes_are_exact_and_add_up(pair: Any, nodes: tuple[Redis, Redis]) -> None:
    first, second = nodes
    first.hset("h/{b}", mapping={**{str(n): "x" for n in range(5000)}, "one": "x" * 1_000_000})
    second.rpush("l/{a}", "x" * 500)
    second.set("s/{a}", "x", ex=1000)
    found = pair.json("memory", "--separator", "/", "--count", "2")
    exact = [client.memory_usage(key, samples=0) for client, key in ((first, "h/{b}"), (second, "l/{a}"))]
    assert [each["bytes"] for each in found["biggest"]] == exact
    assert [each["type"] for each in found["types"]] == ["hash", "list", "string"]
    assert (found["no_ttl_keys"], found["no_ttl_bytes"]) == (2, sum(exact))
    assert [each["prefix"] for each in found["prefixes"]] == ["h/", "l/"]
    assert found["other_prefixes"]["bytes"] == found["bytes"] - sum(exact) == second.memory_usage("s/{a}")
    assert [each["keys"] for each in found["nodes"]] == [1, 2]
    estimated = pair.json("memory", "--elements", "3")["biggest"][0]
    assert estimated["bytes"] == first.memory_usage("h/{b}", samples=3)


def test_names_stay_text(pair: Any, nodes: tuple[Redis, Redis]) -> None:
    nodes[0].set(HOSTILE, "x")
    text = pair("memory")
    assert f"\n{ESCAPED}{{b}} " in text
    assert f"\n{ESCAPED}* " in text
    assert pair.json("memory")["prefixes"][0]["prefix"] == ESCAPED


def test_a_terminal_gets_a_progress_bar_and_tables_that_fit(pair: Any, nodes: tuple[Redis, Redis]) -> None:
    fill(nodes[0], 1000)
    nodes[0].set(HOSTILE + "語".encode() * 100, "x" * 5000)
    nodes[1].sadd("seen:{a}", *range(2000))
    nodes[1].set("cache:{a}", "x" * 90_000, ex=5000)
    ours, theirs = pty.openpty()
    command = [sys.executable, "-m", "ctl.cli", "cluster", "memory", "--count", "4"]
    environment = {**os.environ, **pair.environment, "TERM": "xterm", "COLUMNS": "80"}
    written = b""
    with subprocess.Popen(command, stdout=theirs, stderr=theirs, env=environment) as process:
        os.close(theirs)
        with open(ours, "rb", buffering=0) as terminal, suppress(OSError):  # EIO when ctl has ended
            while chunk := terminal.read(4096):
                written += chunk
    assert process.returncode == 0
    assert b"\x1b[2J" not in written
    text = re.sub(r"\x1b\[[\d;?]*\w", "", written.decode())
    assert re.search(r"[━─]{24}  [\d,]+ of 1,003 keys", text)
    assert ESCAPED in text
    assert re.search(r"\ncache:\{a\} +[\d.]+K +string +\d+ min +\d* +127\.0\.0\.1:", text)


def test_a_refused_command_makes_the_scan_partial(pair: Any, nodes: tuple[Redis, Redis]) -> None:
    fill(nodes[0], 10)
    nodes[1].set("{a}", "x")
    rules = "reset", "on", ">pw", "~*", "+@all", "-memory", "(~{a} +memory)"
    for client in nodes:
        client.execute_command("ACL", "SETUSER", "limited", *rules)
    text = pair("memory", "--user", "limited", "--password", "pw", status=1)
    assert " in 1 of 11 keys" in text
    assert "The scan is partial" in text
    assert f":{pair.cluster.nodes[0].port}: NOPERM" in text


def test_ctrl_c_shows_what_was_found(
    pair: Any, nodes: tuple[Redis, Redis], monkeypatch: pytest.MonkeyPatch
) -> None:
    fill(nodes[0], 10_000)
    add = MemoryScan.add

    def add_and_interrupt(scan: MemoryScan, node: NodeScan, keys: Sequence[ScannedKey]) -> None:
        if not scan.total.keys:
            signal.raise_signal(signal.SIGINT)
        add(scan, node, keys)

    monkeypatch.setattr(MemoryScan, "add", add_and_interrupt)
    found = pair.json("memory", status=130)
    assert not found["complete"]
    assert 0 < found["keys"] < found["total_keys"]


def test_doctor_bounds_its_scan_and_says_so(
    pair: Any, nodes: tuple[Redis, Redis], monkeypatch: pytest.MonkeyPatch
) -> None:
    fill(nodes[0], 3000)
    monkeypatch.setattr(memory, "SAMPLED_KEYS", 1500)
    hits = nodes[0].info("stats")["keyspace_hits"]
    assert "1,500 of 3,000 keys sampled; `ctl cluster memory` scans all" in pair("doctor", status=1)
    assert nodes[0].info("stats")["keyspace_hits"] == hits
    monkeypatch.setattr(memory, "SAMPLED_WITHIN_S", 0)
    assert "0 of 3,000 keys sampled" in pair("doctor", status=1)


def test_the_page_reuses_its_sample(
    pair: Any, nodes: tuple[Redis, Redis], monkeypatch: pytest.MonkeyPatch
) -> None:
    fill(nodes[0], 10)
    monkeypatch.setattr(details, "SAMPLED_KEYS_PER_S", 0.001)
    monkeypatch.setattr(details, "PATIENCE_S", None)
    monkeypatch.setattr("ctl.doctor.execute.RATE_WINDOW_S", 0)

    async def look_twice() -> list[int]:
        async with Fleet(pair.cluster.credentials) as fleet:
            looks, snapshot = details.DetailsCollector(fleet), await gather(fleet, pair.cluster.addresses)
            first = await looks.look(snapshot)
            fill(nodes[0], 20)
            return [each.examination.scan.total.keys for each in (first, await looks.look(snapshot)) if each]

    assert trio.run(look_twice) == [10, 10]


def test_other_databases_are_scanned_and_a_dead_primary_is_named(
    ctl: Any, free_run: Callable[[int], int]
) -> None:
    port = free_run(2)
    ctl(
        "create",
        "--nodes",
        "2",
        "--replicas",
        "0",
        "--base-port",
        str(port),
        "--",
        "--cluster-databases",
        "4",
    )
    with Redis(port=port, db=3) as client:
        client.set("{b}", "x")
    assert "{b} in database 3" in ctl("memory")
    ctl("stop", str(port + 1))
    found = ctl.json("memory", status=3)
    assert not found["complete"]
    assert found["nodes"][1]["problem"] == "connection refused"


@pytest.mark.parametrize("option", ["--separator=", "--depth=0", "--count=0", "--elements=-1"])
def test_invalid_options(ctl: Any, option: str) -> None:
    assert option.partition("=")[0] in ctl("memory", option, status=2)
