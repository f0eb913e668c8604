"""Moving, restoring or importing more data than a node has room for costs only a cache its own keys."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import redis
from click.testing import CliRunner

from ctl.cli import cli
from seeded import slow_after
from slot_moves import REDIS, SHOAL, SLOT, VALKEY, Node, attach, fill, form, moving, outcome, start_move
from waiting import wait_until

pytestmark = pytest.mark.cache_mode

Start = Callable[..., Node]
Ctl = Callable[..., dict[str, Any]]
MB = 1 << 20
OWN_KEYS = 200
FLAG = "--ignore-maxmemory"


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Ctl:
    """Runs a verb of `ctl cluster` against a node's cluster, and returns its JSON document."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))

    def invoke(node: Node, *args: object, status: int = 0) -> dict[str, Any]:
        result = CliRunner().invoke(cli, ["cluster", *map(str, args), "--addr", node.address, "--json"])
        assert result.exit_code == status, result.output
        return dict(json.loads(result.stdout))

    return invoke


def limit(node: Node, room_bytes: int, policy: str = "volatile-lru") -> None:
    for key in node.client.keys("{a}*") if node.client.info()["role"] == "master" else ():
        node.client.expire(key, 3600)
    used_bytes = node.client.info("memory")["used_memory"]
    node.client.config_set("maxmemory-policy", policy, "maxmemory", used_bytes + room_bytes)


def filled_pair(start: Start, source_server: str = SHOAL, target_server: str = SHOAL) -> tuple[Node, Node]:
    """A source with 16 MB in SLOT, and a target with keys of its own."""
    source = start(server=source_server)
    target = start(server=target_server)
    form(source, target)
    fill(source, 1600, 10_000)
    fill(target, OWN_KEYS, 10_000, "{a}")
    return source, target


def reshard(target: Node) -> tuple[object, ...]:
    return ("reshard", "--to", target.server.port, "--slot", SLOT, "--yes")


def assert_keeps_its_keys(node: Node) -> None:
    assert (node.client.info("stats")["evicted_keys"], node.client.dbsize()) == (0, OWN_KEYS)


# The node


@pytest.mark.parametrize("pulled", [False, True], ids=["sent", "pulled"])
@pytest.mark.parametrize("shape", ["many keys", "one value", "with a replica"])
def test_an_import_fails_rather_than_evict(cluster_node: Start, pulled: bool, shape: str) -> None:
    source, target = filled_pair(cluster_node)
    if shape == "one value":
        source.client.flushall()
        source.client.set("{b}big", "v" * 16 * MB)
    if shape == "with a replica":
        replica = cluster_node({"replica-ignore-maxmemory": "no"})
        attach(replica, target)
        limit(replica, 5 * MB)
    limit(target, 7 * MB)
    start_move(source, target, pulled=pulled)
    assert "OOM" in outcome(target)["message"]
    if pulled:
        wait_until(lambda: target.task()["state"] == "canceled", "the import is not retried")
    assert target.client.set("{a}0", "still accepted")
    assert_keeps_its_keys(target)
    if shape == "with a replica":
        assert target.client.wait(1, 60_000) == 1
        assert_keeps_its_keys(replica)


@pytest.mark.parametrize("policy", ["volatile-lru", "noeviction"])
def test_an_import_gives_way_to_the_targets_clients(cluster_node: Start, policy: str) -> None:
    source, target = filled_pair(cluster_node)
    with moving(source, target, pulled=False):
        limit(target, 2 * MB, policy)
        target.client.set("{a}0", "v" * 6 * MB)
        assert "OOM" in outcome(target)["message"]
    assert target.client.set("{a}1", "still accepted")
    assert_keeps_its_keys(target)


def test_a_full_cache_imports_empty_slots(cluster_node: Start) -> None:
    source, target = cluster_node(), cluster_node()
    form(source, target)
    limit(target, 2 * MB, "allkeys-lru")
    with moving(source, target, pulled=False):
        fill(target, 500, 10_000, "{a}")
        wait_until(lambda: target.client.info("stats")["evicted_keys"], "it evicts for its own clients")
    assert outcome(source)["state"] == "success"


@pytest.mark.parametrize("pulled", [False, True], ids=["sent", "pulled"])
def test_a_cache_evicts_for_an_import(cluster_node: Start, pulled: bool) -> None:
    source, target = filled_pair(cluster_node)
    limit(target, 15 * MB, "allkeys-lru")
    start_move(source, target, pulled=pulled)
    assert outcome(target)["state"] == "success"
    assert target.client.info("stats")["evicted_keys"]
    assert target.client.dbsize() > 1500


# Plans


@pytest.mark.parametrize("server", [SHOAL, REDIS, VALKEY])
def test_plans_check_for_room(cluster_node: Start, run: Ctl, server: str) -> None:
    source, target = filled_pair(cluster_node, target_server=server)
    limit(target, 7 * MB)
    for args in (
        reshard(target),
        (*reshard(target), "--no-atomic"),
        (*reshard(target), "--dry-run"),
        ("rebalance", "--weight", f"{source.server.port}=0", "--yes"),
        ("remove-node", source.server.port, "--yes"),
    ):
        refusal = run(source, *args, status=1)
        assert refusal["error"].startswith(f"{target.address} has no room for about 1"), args
        assert FLAG in refusal["hint"]
        assert len(refusal["error"]) < 160
    limit(target, 7 * MB, "allkeys-lru")  # the source would never evict its keys
    assert "has no room" in run(source, *reshard(target), status=1)["error"]
    assert_keeps_its_keys(target)
    assert source.keys() == 1600


def test_plans_count_search_indexes(cluster_node: Start, run: Ctl) -> None:
    source, target = cluster_node(), cluster_node()
    form(source, target)
    source.client.execute_command("FT.CREATE", "words", "SCHEMA", "t", "TEXT")
    for number in range(1000):
        source.client.hset(f"{{b}}{number}", "t", " ".join(f"w{number}x{each}" for each in range(50)))
    limit(target, MB)  # the keys alone would fit
    assert "has no room" in run(source, *reshard(target), "--dry-run", status=1)["error"]


def test_a_saved_plan_is_checked_when_it_is_applied(cluster_node: Start, run: Ctl, tmp_path: Path) -> None:
    source, target = filled_pair(cluster_node)
    run(source, *reshard(target), "--out", tmp_path / "plan.json")
    limit(target, 7 * MB)
    assert "no room" in run(source, "apply", tmp_path / "plan.json", "--yes", status=1)["error"]
    assert run(source, "resume")["title"] == "nothing is unfinished"
    limit(target, 30 * MB)
    assert run(source, "apply", tmp_path / "plan.json", "--yes")["atomic_slots"] == 1


def test_replicas_need_room_too(cluster_node: Start, run: Ctl) -> None:
    source, target = filled_pair(cluster_node)
    replica, newcomer = cluster_node(), cluster_node({"maxmemory": "7mb"})
    attach(replica, target)
    limit(replica, 7 * MB)
    assert run(source, *reshard(target), status=1)["error"].startswith(f"{replica.address} has no room")
    adding = ("add-node", newcomer.address, "--replica-of", source.server.port, "--yes")
    assert run(source, *adding, status=1)["error"].startswith(f"{newcomer.address} has no room")


@pytest.mark.parametrize("server", slow_after(1, [SHOAL, REDIS, VALKEY]))
@pytest.mark.parametrize("policy", ["allkeys-lru", "volatile-lru"])
def test_a_target_evicts_with_consent(cluster_node: Start, run: Ctl, server: str, policy: str) -> None:
    source, target = filled_pair(cluster_node, target_server=server)
    fill(target, 1600, 10_000, "{a}")
    source.client.config_set("maxmemory-policy", policy)
    limit(target, 7 * MB, policy)
    args = (*reshard(target), *[FLAG] * (policy == "volatile-lru"))
    assert any(target.address in risk and policy in risk for risk in run(source, *args, "--dry-run")["risks"])
    assert run(source, *args)["atomic_slots"] == 1
    assert target.client.info("stats")["evicted_keys"] > 0
    assert target.keys() > 0


def test_a_slot_that_is_larger_than_a_cache_moves_key_by_key(cluster_node: Start, run: Ctl) -> None:
    source, target = filled_pair(cluster_node)
    limit(target, 7 * MB, "allkeys-lru")
    done = run(source, *reshard(target), FLAG)
    assert (done["slots"], done["atomic_slots"]) == (1, 0)
    assert target.keys() > 0


# Moves that fail


@pytest.mark.slow
@pytest.mark.parametrize(
    ("server", "way"),
    [(SHOAL, ()), (REDIS, ()), (SHOAL, ("--no-atomic",))],
    ids=["sent", "pulled", "by MIGRATE"],
)
def test_a_move_that_runs_out_of_memory_says_so_and_can_be_resumed(
    cluster_node: Start, run: Ctl, server: str, way: tuple[str, ...]
) -> None:
    source, target = filled_pair(cluster_node, source_server=server)
    limit(target, 7 * MB, "noeviction")
    failure = run(source, *reshard(target), FLAG, *way, status=1)
    assert "OOM" in failure["error"]
    assert "maxmemory" in failure["hint"]
    assert "Nothing was changed" not in failure["hint"]
    refusal = run(source, "resume", status=1)
    assert "no room" in refusal["error"]
    suggested = refusal["hint"].split("`")[1].split()
    run(source, *suggested[2 : suggested.index("--addr")])
    run(source, "resume")
    assert target.keys() == 1600


@pytest.mark.parametrize(
    ("server", "config", "cause"),
    [
        (VALKEY, {}, "Failed to process command"),
        (REDIS, {"rename-command": 'ARMSET ""'}, "The target could not run 1 of the commands"),
    ],
)
def test_ctl_names_why_the_other_end_gave_up(
    cluster_node: Start, run: Ctl, server: str, config: dict[str, str], cause: str
) -> None:
    source, target = cluster_node(), cluster_node(config, server=server)
    form(source, target)
    source.order("ARSET", "{b}k", 5, "v")
    assert cause in run(source, *reshard(target), status=1)["error"]


# Restores and imports


@pytest.mark.slow
@pytest.mark.parametrize(("verb", "server"), [("restore", SHOAL), ("import", SHOAL), ("import", VALKEY)])
def test_loading_keys_stops_before_a_node_evicts(
    cluster_node: Start, run: Ctl, tmp_path: Path, verb: str, server: str
) -> None:
    source, target = cluster_node(), cluster_node(server=server)
    for node in (source, target):
        form(node)
    fill(source, 1600, 10_000)
    fill(target, OWN_KEYS, 10_000, "{a}")
    limit(target, 7 * MB)
    if verb == "restore":
        run(source, "backup", tmp_path / "backup")
    args = (verb, tmp_path / "backup" if verb == "restore" else source.address, "--skip-existing", "--yes")
    refusal = run(target, *args, status=1)
    assert "has no room" in refusal["error"]
    assert FLAG in refusal["hint"]
    assert target.client.info("stats")["evicted_keys"] == 0
    run(target, *args, FLAG, status=1)  # the copied keys have no TTL
    assert target.client.info("stats")["evicted_keys"] >= OWN_KEYS
    target.client.config_set("maxmemory-policy", "allkeys-lru")
    assert any("has evicted" in note for note in run(target, *args)["notes"])


def test_a_string_of_over_half_the_room_is_restored(cluster_node: Start, run: Ctl, tmp_path: Path) -> None:
    form(node := cluster_node())
    limit(node, 12 * MB)
    node.client.set("big", "v" * 7 * MB)
    run(node, "backup", tmp_path / "backup")
    node.client.flushall()
    run(node, "restore", tmp_path / "backup", "--yes")
    assert node.client.strlen("big") == 7 * MB


def test_an_import_evicts_nothing_for_compressed_values(
    cluster_node: Start, ready_node: Callable[..., Any], run: Ctl
) -> None:
    """Compressed values need far more memory than their payloads."""
    port, target = ready_node().port, cluster_node()
    for number in range(100):
        redis.Redis(port=port).hset(f"h{number}", "f", "v" * 100_000)
    form(target)
    fill(target, OWN_KEYS, 10_000, "{a}")
    limit(target, 7 * MB)
    assert "has no room" in run(target, "import", f"127.0.0.1:{port}", "--scan", "--yes", status=1)["error"]
    assert target.client.info("stats")["evicted_keys"] == 0
