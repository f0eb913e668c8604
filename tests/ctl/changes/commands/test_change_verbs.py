"""The verbs that change a cluster, on six nodes of ours and on six redis-servers, with clients that go on."""

import json
import os
import re
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Any

import pytest
from redis.cluster import RedisCluster

from small_clusters import Create
from waiting import PACE_S, wait_until

pytestmark = pytest.mark.costly

ROOT = Path(__file__).parents[4]
# A ctl whose lease is short, so that what it leaves when it is killed is over soon.
SHORT_LEASE = "import ctl.changes.execute.journal.lock as l; l.LEASE_S = 3; from ctl.cli import main; main()"


def ports(made: Any) -> list[int]:
    return [node.port for node in made.cluster.nodes]


def slot_counts(made: Any) -> dict[int, int]:
    nodes = made.json("status")["nodes"]
    return {int(n["address"].rpartition(":")[2]): n["slot_count"] for n in nodes if n["role"] == "primary"}


@contextmanager
def writers(port: int, count: int = 2) -> Iterator[None]:
    """redis-py clients that count up keys of all slots; every error and every lost count fails the test."""
    errors: list[str] = []
    ended = threading.Event()
    run = time.time_ns()

    def count_up(number: int) -> None:
        acknowledged: dict[str, int] = {}
        with RedisCluster(host="127.0.0.1", port=port) as client:
            turn = 0
            while not ended.wait(PACE_S):
                turn += 1
                key = f"count:{run}:{number}:{turn % 700}"
                try:
                    acknowledged[key] = acknowledged.get(key, 0) + 1
                    value = client.incr(key)
                    if value != acknowledged[key]:
                        errors.append(f"{key} is {value}, not {acknowledged[key]}")
                except Exception as error:  # noqa: BLE001  whatever a client sees is what is tested
                    errors.append(repr(error))
            pipeline = client.pipeline()
            for key in acknowledged:
                pipeline.get(key)
            for (key, value), found in zip(acknowledged.items(), pipeline.execute(), strict=True):
                if int(found or 0) != value:
                    errors.append(f"{key} ended as {found!r}, not {value}")
            if not acknowledged:
                errors.append("nothing was written")

    threads = [threading.Thread(target=count_up, args=(number,)) for number in range(count)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        ended.set()
        for thread in threads:
            thread.join()
    assert errors == []


def fill(made: Any, count: int) -> None:
    with RedisCluster(host="127.0.0.1", port=ports(made)[0]) as client:
        pipeline = client.pipeline()
        for number in range(count):
            pipeline.set(f"key:{number}", number)
        pipeline.hset("large", mapping={f"field:{n}": n for n in range(3000)})
        pipeline.execute()


def verify(made: Any, count: int) -> None:
    with RedisCluster(host="127.0.0.1", port=ports(made)[0]) as client:
        pipeline = client.pipeline()
        for number in range(count):
            pipeline.get(f"key:{number}")
        assert pipeline.execute() == [b"%d" % number for number in range(count)]
        assert client.hlen("large") == 3000


def quiet_check(made: Any) -> None:
    """No problem is found, once news that are under way have arrived."""
    wait_until(lambda: made.json("check", status=None)["ok"], "no problem is found")


@pytest.mark.guarantee
@pytest.mark.parametrize(
    "way", [(), pytest.param(("--no-atomic",), marks=pytest.mark.slow)], ids=["best", "migrate"]
)
def test_clients_do_not_notice_a_reshard_and_its_reversal(made: Any, way: tuple[str, ...]) -> None:
    first, *_ = ports(made)
    fill(made, 2000)
    with writers(first):
        done = made.json("reshard", "--yes", "--from", "all", "--to", str(first), "--slots", "300", *way)
        assert (done["done"], done["slots"]) == (True, 300)
        assert done["keys"] > 0
        back = made.json("rebalance", "--yes", *way)
        assert back["slots"] >= 250
    assert max(slot_counts(made).values()) - min(slot_counts(made).values()) <= 120
    verify(made, 2000)
    quiet_check(made)


def test_a_saved_plan_remembers_no_atomic(ctl: Any, create: Create, tmp_path: Path) -> None:
    port = create(2, 0)
    first, second = str(port), str(port + 1)
    plan = str(tmp_path / "plan.json")
    for source, target, way, atomic_slots in ((first, second, ["--no-atomic"], 0), (second, first, [], 1)):
        ctl("reshard", "--from", source, "--to", target, "--slots", "1", *way, "--out", plan)
        assert ctl.json("apply", plan, "--yes")["atomic_slots"] == atomic_slots


def test_a_dry_run_shows_steps_keys_bytes_and_risks_and_changes_nothing(made: Any) -> None:
    fill(made, 200)
    before = slot_counts(made)
    first, second, *_ = ports(made)
    text = made("reshard", "--from", str(second), "--to", str(first), "--slots", "300", "--dry-run")
    assert f"move 300 slots from 127.0.0.1:{second} to 127.0.0.1:{first}" in text
    assert " keys, about " in text
    assert "!  " in text
    document = made.json("reshard", "--from", "all", "--to", str(first), "--slots", "300", "--dry-run")
    assert (document["done"], document["slots"], len(document["steps"])) == (False, 300, 2)
    assert slot_counts(made) == before


def test_usage_errors_are_reported_before_any_change(made: Any) -> None:
    before = slot_counts(made)
    first, second, _, replica, *_ = map(str, ports(made))
    refusals = [
        (("--to", first), 2, "give either --slots or --slot"),
        (("--to", first, "--slots", "5"), 2, "--slots needs --from"),
        (("--to", first, "--slots", "5", "--slot", "3"), 2, "give either"),
        (("--from", "all", "--to", first, "--slots", "17000"), 2, "17000 slots cannot be moved"),
        (("--from", "all", "--to", replica, "--slots", "5"), 1, "is a replica and cannot take slots"),
        (("--from", f"{second},{second}", "--to", first, "--slots", "5"), 2, "named twice"),
        (("--from", second, "--to", first, "--slot", "16383"), 1, "does not belong to the given sources"),
        (("--from", "all", "--to", first, "--slots", "5"), 2, "Add --yes"),
    ]
    for args, status, text in refusals:
        assert text in made("reshard", *args, status=status)
    assert slot_counts(made) == before
    assert "nothing is unfinished" in made("resume")


@pytest.mark.quick
def test_a_plan_is_written_and_applied_once(made: Any, tmp_path: Path) -> None:
    first, second, *_ = ports(made)
    plan = tmp_path / "plan.json"
    args = ("--from", str(second), "--to", str(first), "--slots", "20")
    assert "written to" in made("reshard", *args, "--out", str(plan))
    assert plan.stat().st_mode & 0o777 == 0o600
    damaged = tmp_path / "damaged.json"
    damaged.write_text(plan.read_text().replace('"reshard"', '"rehash"'))
    assert "is damaged" in made("apply", str(damaged), "--yes", status=1)
    newer = tmp_path / "newer.json"
    newer.write_text(json.dumps({**json.loads(plan.read_text()), "format": 9}))
    assert "format 9" in made("apply", str(newer), "--yes", status=1)
    assert "cannot read" in made("apply", str(tmp_path / "none"), "--yes", status=2)
    assert "20 slots moved" in made("apply", str(plan), "--yes")
    assert "has changed since the plan was made" in made("apply", str(plan), "--yes", status=1)
    made("rebalance", "--yes", "--threshold", "0")


@pytest.mark.slow
def test_slots_are_evened_out_by_keys(made: Any) -> None:
    """Four hundred keys in three slots of one node: one of them goes to each of the others."""
    first, *_ = ports(made)
    with RedisCluster(host="127.0.0.1", port=first) as client:
        client.flushall(target_nodes=RedisCluster.PRIMARIES)
        tags = [tag for tag in map(str, range(3000)) if client.keyslot(tag) < 5000][:3]
        for tag in tags:
            client.mset({f"{{{tag}}}:{number}": number for number in range(100)})
        done = made.json("rebalance", "--by", "keys", "--yes")
        assert done["slots"] == 2
        assert [client.get(f"{{{tag}}}:9") for tag in tags] == [b"9"] * 3
        wait_until(
            lambda: [n["keys"] for n in made.json("status")["nodes"] if n["role"] == "primary"] == [100] * 3,
            "the source has deleted the keys that it gave away",
        )
        assert "nothing to do: all nodes are within" in made("rebalance", "--by", "keys")
        client.mset({f"{{{tags[0]}}}:{number}": number for number in range(1000)})
        slot = client.keyslot(tags[0])
        assert f"stay unbalanced, because slot {slot} cannot" in made("rebalance", "--by", "keys")
    made("rebalance", "--yes", "--threshold", "0")


def test_a_setting_is_set_on_all_nodes_or_on_none(made: Any) -> None:
    made("set-config", "--yes", "hash-max-listpack-entries", "77")
    replies = made.json("call", "CONFIG", "GET", "hash-max-listpack-entries")
    assert {reply[1] for reply in replies.values()} == {"77"}
    for node in made.cluster.nodes:
        file = "nodes.conf.settings" if node.ran.startswith("shoal") else "node.conf"
        assert re.search(
            r'entries 77|entries": \[[^]]*"77"', (made.cluster.node_directory(node) / file).read_text()
        )
    assert "has no directive no-such" in made("set-config", "--yes", "no-such", "1", status=1)
    refused = made("set-config", "--yes", "hash-max-listpack-entries", "78", "maxmemory", "x", status=1)
    assert "refused CONFIG SET" in refused
    replies = made.json("call", "CONFIG", "GET", "hash-max-listpack-entries")
    assert {reply[1] for reply in replies.values()} == {"77"}
    assert "nothing is unfinished" in made("resume")
    assert "has no value" in made("set-config", "--yes", "maxmemory", status=2)
    for args, typed in ((("requirepass", "secret"), ""), (("--stdin", "requirepass"), "secret\n")):
        masked = made("set-config", *args, "--dry-run", typed=typed)
        assert "requirepass '***'" in masked
        assert "secret" not in masked
    made("set-config", "--yes", "--stdin", "hash-max-listpack-entries", typed="79\n")
    replies = made.json("call", "CONFIG", "GET", "hash-max-listpack-entries")
    assert {reply[1] for reply in replies.values()} == {"79"}


@pytest.mark.slow
def test_a_node_joins_a_cluster_that_was_named_by_a_host_name(made: Any, start_redis: Any) -> None:
    """Nodes take no names in CLUSTER MEET."""
    new = start_redis("--cluster-enabled", "yes").port
    addr_option = ["--addr", f"localhost:{ports(made)[0]}"]
    made("add-node", f"localhost:{new}", *addr_option, "--yes")
    assert len(made.json("nodes")) == 7
    said = made("remove-node", str(new), *addr_option, "--dry-run")
    assert "no majority is left" not in said
    made("reshard", "--from", str(ports(made)[0]), "--to", str(new), "--slots", "2", *addr_option, "--yes")
    removed = made("remove-node", str(new), *addr_option, "--yes")  # it goes on to run, and knows nobody
    assert "all 6 nodes agree" in removed
    assert "2 primaries will be left" in made("remove-node", str(ports(made)[0]), "--dry-run")


@pytest.mark.slow
def test_a_local_node_redirects_its_clients_until_it_is_removed(made: Any) -> None:
    made("add-node", "--yes")
    new = ports(made)[-1]
    errors = set()
    removed = threading.Event()
    with socket.create_connection(("127.0.0.1", new)) as connection, connection.makefile("rb") as replies:

        def error() -> bytes:
            connection.sendall(b"GET k\r\n")
            return replies.readline().partition(b" ")[0]

        def read() -> None:
            with suppress(ConnectionError):
                while not removed.wait(PACE_S):
                    errors.add(error())

        wait_until(lambda: error() == b"-MOVED", "the new node knows the slots")
        (reader := threading.Thread(target=read)).start()
        try:
            made("remove-node", str(new), "--yes")
        finally:
            removed.set()
            reader.join()
    assert errors - {b""} == {b"-MOVED"}


@pytest.mark.slow
def test_the_cluster_grows_by_a_shard_and_shrinks_again(made: Any) -> None:
    fill(made, 500)
    first, *_, last = ports(made)
    # redis-py fails at an ASK that names a node it has not met (its get_node returns None), and only MIGRATE
    # makes nodes send one.
    atomic = made.json("nodes")[0]["server"].startswith("shoal")
    with writers(first, 1) if atomic else nullcontext():
        added = made.json("add-node", "--yes")
        new = ports(made)[-1]
        assert new > last
        assert added["done"] is True
        assert slot_counts(made)[new] == 0
        made("add-node", "--yes", "--replica-of", f"localhost:{new}")
        made("rebalance", "--yes", "--use-empty")
        assert slot_counts(made)[new] == 4096
        assert "nothing to do" in made("add-node", f"localhost:{new}")
        other = ("--replica-of", f"localhost:{first}")
        assert "is already a member" in made("add-node", f"127.0.0.1:{new}", *other, status=1)
        quiet_check(made)
        made("remove-node", str(new), "--yes")
    replica = ports(made)[-1]
    assert new not in ports(made)
    assert not (made.directory / str(new)).exists()
    assert sum(slot_counts(made).values()) == 16384
    made("remove-node", str(replica), "--yes")
    assert len(ports(made)) == 6
    verify(made, 500)
    quiet_check(made)


@pytest.mark.slow
def test_a_ctl_that_is_killed_is_resumed_or_rolled_back(made: Any) -> None:
    """A real kill -9, in the middle of a real run; then its lock has to end by itself."""
    fill(made, 3000)
    first, second, *_ = ports(made)
    for verb in ("resume", "rollback"):
        before = slot_counts(made)
        args = (
            "reshard",
            "--yes",
            "--no-atomic",
            "--from",
            str(second),
            "--to",
            str(first),
            "--slots",
            "900",
        )
        command = [sys.executable, "-c", SHORT_LEASE, "cluster", *args, "--dir", str(made.directory)]
        with subprocess.Popen(
            command, cwd=ROOT, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        ) as process:
            wait_until(
                lambda: any('"slots"' in p.read_text() for p in made.directory.glob("ctl-journal/*.journal")),
                "a move is in the journal",
            )
            assert process.poll() is None
            os.kill(process.pid, signal.SIGKILL)
        assert "a reshard was not finished" in made(
            "reshard", "--yes", "--from", str(second), "--to", str(first), "--slots", "3", status=1
        )
        unasked = made("reshard", "--from", str(second), "--to", str(first), "--slots", "3", status=1)
        assert "a reshard was not finished" in unasked, "it is refused before any question"
        done = made.json(verb, "--yes")
        assert done["direction"] == ("done" if verb == "resume" else "rolled back")
        moved = slot_counts(made)[first] - before[first]
        assert moved == (900 if verb == "resume" else 0)
    verify(made, 3000)
    made("rebalance", "--yes", "--threshold", "0")
    quiet_check(made)
