"""`ctl drill` on real nodes: each drill hurts, heals and reports; what it cannot do it says first."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from redis import Redis

from ctl.cli import cli
from ctl.drill.execute.history_file import read_history
from ctl.errors import CtlError
from ctl.execute.local import cluster as local
from waiting import wait_until

pytestmark = pytest.mark.extended

NODE_TIMEOUT_MS = 1000
QUICK = ("--warm-up", "0.2", "--rate", "200", "--keys", "16", "--yes")
TIMEOUT_S = 60


@dataclass(frozen=True)
class Drills:
    """`ctl drill …` for one cluster of six."""

    directory: Path

    def __call__(self, *args: str, status: int = 0) -> str:
        result = CliRunner().invoke(cli, ["drill", *args], env={"SHOAL_DIR": str(self.directory)})
        assert not isinstance(result.exception, Exception), result.exc_info
        assert result.exit_code == status, result.output
        return result.output

    def report(self, *args: str, status: int = 0) -> Any:
        return json.loads(self(*args, *QUICK, "--json", status=status))

    @property
    def ports(self) -> list[int]:
        cluster = local.load(self.directory)
        assert cluster is not None
        return [node.port for node in cluster.nodes]


def made(directory: Path, port: int, *options: str) -> Iterator[Drills]:
    env = {"SHOAL_DIR": str(directory)}
    timeout = f"cluster-node-timeout={NODE_TIMEOUT_MS}"
    args = ["cluster", "create", "--base-port", str(port), "--timeout", "180", "--node-option", timeout]
    result = CliRunner().invoke(cli, [*args, *options], env=env)
    assert result.exit_code == 0, result.output
    try:
        yield Drills(directory)
    finally:
        CliRunner().invoke(cli, ["cluster", "destroy", "--yes", "--timeout", "0.5"], env=env)


@pytest.fixture(scope="module")
def shoal(tmp_path_factory: pytest.TempPathFactory, free_run: Callable[[int], int]) -> Iterator[Drills]:
    options = ("--node-option", "enable-debug-command=yes", "--node-option", "appendonly=yes")
    yield from made(tmp_path_factory.mktemp("drills") / "shoal", free_run(6), *options)


@pytest.fixture(scope="module")
def redis(
    tmp_path_factory: pytest.TempPathFactory, free_run: Callable[[int], int], redis_server_path: str
) -> Iterator[Drills]:
    directory = tmp_path_factory.mktemp("drills") / "redis"
    yield from made(directory, free_run(6), "--server", redis_server_path)


@pytest.fixture(scope="module", params=["shoal", "redis"])
def watched(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, free_run: Callable[[int], int]
) -> Iterator[Drills]:
    """A primary with two replicas and three sentinels."""
    directory = tmp_path_factory.mktemp("drills") / "sentinel"
    server = ["--server", request.getfixturevalue("redis_server_path")] if request.param == "redis" else []
    ports = ["--base-port", str(free_run(3)), "--sentinel-port", str(free_run(3))]
    args = ["create", "--dir", str(directory), *ports, "--down-after", "1000", *(server or ["--durable"])]
    result = CliRunner().invoke(cli, ["sentinel", *args])
    assert result.exit_code == 0, result.output
    try:
        yield Drills(directory)
    finally:
        CliRunner().invoke(cli, ["sentinel", "destroy", "--dir", str(directory), "--yes", "--timeout", "0.5"])


def milestones(report: Any) -> list[str]:
    return [each["name"] for each in report["milestones"]]


def no_trace(drills: Drills) -> None:
    """No key, no fault, no level of the log is left behind."""
    for port in drills.ports:
        with Redis(port=port, decode_responses=True) as node:
            wait_until(lambda node=node: node.dbsize() == 0, "replicas have deleted the keys too")
            assert node.config_get("loglevel") == {"loglevel": "notice"}


def test_kill_reports_the_failover(shoal: Drills, tmp_path: Path) -> None:
    page, charts = tmp_path / "kill.html", tmp_path / "charts"
    history, charts_again = str(tmp_path / "history"), tmp_path / "charts-again"
    pages = ("--report", str(page), "--html", str(charts), "--history", history)
    report = shoal.report("kill", "--duration", "3", "--max-unavailable-ms", "20000", *pages)
    assert report["verdict"] == "passed"
    reached = milestones(report)
    assert [name for name in ("FAIL", "election", "promotion") if name not in reached] == []
    times = {each["name"]: each["at_ms"] for each in report["milestones"]}
    assert 0 == times["fault"] < times["FAIL"] <= times["election"] <= times["promotion"] < times["healed"]
    [victim] = report["victims"]
    [hurt] = [each for each in report["outages"] if each["shard"] == victim]
    assert hurt["over"]
    assert hurt["longest_ms"] > hurt["usual_ms"]
    assert times["promotion"] < times["first accepted write"] == hurt["resumed_ms"]
    assert times["healed"] < times["all is well again"] == pytest.approx(report["recovered_ms"])
    assert {each["kind"] for each in report["errors"]} >= {"connection refused"}
    assert report["counts"]["acked"] >= 2 * len(report["outages"]), "each shard was written before and after"
    assert page.read_text().startswith("<!doctype html>")
    assert f"<figcaption>{victim}: up to " in charts.read_text()
    assert json.loads(shoal("report", history, "--json", "--html", str(charts_again))) == report
    assert charts_again.read_text() == charts.read_text()
    no_trace(shoal)


def test_a_later_wait_is_not_taken_for_the_fail_over(shoal: Drills) -> None:
    """The shard takes writes soon after the promotion, and then none for longer."""
    roles = {port: Redis(port=port) for port in shoal.ports}
    with ExitStack() as stack:
        for node in roles.values():
            stack.enter_context(node)
        successor = next(port for port, node in roles.items() if node.info("replication")["role"] == "slave")
        victim = roles[successor].info("replication")["master_port"]

        def written() -> int:
            calls: int = roles[successor].info("commandstats").get("cmdstat_set", {}).get("calls", 0)
            return calls

        def make_it_wait() -> None:
            wait_until(lambda: roles[successor].info("replication")["role"] == "master", "it takes over")
            before = written()
            wait_until(lambda: written() > before + 5, "it takes writes")
            roles[successor].client_pause(2500, all=False)

        waiting = threading.Thread(target=make_it_wait)
        waiting.start()
        report = shoal.report("kill", str(victim), "--duration", "5")
        waiting.join()
    times = {each["name"]: each["at_ms"] for each in report["milestones"]}
    [hurt] = [each for each in report["outages"] if each["shard"].endswith(f":{victim}")]
    assert hurt["longest_ms"] > 2000
    assert times["promotion"] < times["first accepted write"] <= hurt["begin_ms"]
    assert [each["at_ms"] for each in report["timeline"] if each["kind"] == "gap"] == [hurt["end_ms"]]


def test_sentinels_are_drilled_with_the_same_report(watched: Drills, tmp_path: Path) -> None:
    at = ("--sentinel", "--dir", str(watched.directory))
    report = watched.report("kill", *at, "--duration", "4", "--max-unavailable-ms", "30000")
    assert report["verdict"] == "passed"
    reached = ["fault", "first SDOWN", "ODOWN", "election", "first vote", "promotion", "told to clients"]
    assert [name for name in milestones(report) if name in reached] == reached
    assert {each["kind"] for each in report["errors"]} >= {"connection refused"}
    assert report["counts"]["acked"] >= 2 * len(report["outages"]), "each shard was written before and after"
    [kind] = report["servers"]
    assert kind.startswith("redis") or report["lost"] == []  # ours are durable here
    assert "is not longer than the down-after-milliseconds" in watched(
        "pause", *at, "--duration", "0.5", "--yes", status=2
    )


@pytest.mark.needs("redis-cli")
def test_sentinels_are_drilled_by_commands_of_the_operator(watched: Drills, tmp_path: Path) -> None:
    """As for servers of other machines, whose logs nobody reads here."""
    sentinel = str(watched.ports[-1])
    victim = tmp_path / "victim"
    find = "redis-cli -p $NODE_PORT INFO server | sed -n 's/^process_id:\\([0-9]*\\).*/\\1/p'"
    args = ("--fault-command", f"{find} >{victim}; kill -STOP $(cat {victim})")
    args += ("--heal-command", f"kill -CONT $(cat {victim})")
    report = watched.report("pause", "--sentinel", "--addr", sentinel, "--duration", "4", *args)
    assert "told to clients" in milestones(report)


def test_partition_reports_lost_writes_acknowledged_by_the_minority(shoal: Drills) -> None:
    """A primary alone goes on until the node timeout; the drill must see that, or it sees nothing."""
    report = shoal.report("partition", "--duration", "3", "--max-lost", "0", status=1)
    failed = [each["what"] for each in report["judgements"] if not each["passed"]]
    assert failed == ["acknowledged writes lost"]
    alone = report["sides"][0]
    assert {each["node"] for each in report["lost"]} == set(alone)
    # Replication is asynchronous: of the others, each may lose what was acknowledged just as the cut came.
    others = [each["key"] for each in report["lost"] if ":side-1:" not in each["key"]]
    assert len(others) == len(set(others)) < len(report["lost"]) - len(others)
    assert [each["expected"] for each in report["outages"]] == [False] * 3 + [True] * 3
    assert "promotion" in milestones(report)
    no_trace(shoal)


def test_invalid_options_are_rejected_before_the_drill_starts(shoal: Drills) -> None:
    assert "no node 9" in shoal("kill", "9", "--yes", status=2)
    assert "not longer than the node timeout" in shoal("pause", "--duration", "0.5", "--yes", status=2)
    assert "must be given together" in shoal("kill", "--fault-command", "true", "--yes", status=2)
    assert "needs a confirmation" in shoal("kill", status=2)
    assert "no such directory" in shoal("kill", "--yes", "--report", "/nonexistent/x.md", status=1)
    assert "cannot write /nonexistent/x" in shoal("kill", "--yes", "--history", "/nonexistent/x", status=1)
    where = f"127.0.0.1:{shoal.ports[0]}"
    assert "--fault-command and --heal-command" in shoal("kill", "--addr", where, "--yes", status=2)


def test_ctrl_c_heals_first_and_then_reports(shoal: Drills, tmp_path: Path) -> None:
    history = str(tmp_path / "history")
    args = ["drill", "partition", "--duration", "60", "--history", history, *QUICK]
    process = subprocess.Popen(
        [sys.executable, "-m", "ctl.cli", *args],
        env={**os.environ, "SHOAL_DIR": str(shoal.directory)},
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        text=True,
    )
    with Redis(port=shoal.ports[0]) as node:
        wait_until(lambda: node.execute_command("DEBUG", "FAULT", "STATUS")[1], "the fault is there")
        assert process.poll() is None
        process.send_signal(signal.SIGINT)
        output, _ = process.communicate(timeout=TIMEOUT_S)
        assert node.execute_command("DEBUG", "FAULT", "STATUS")[1] == []
    assert process.returncode == 130
    assert "Interrupted: the fault was healed early." in output
    assert "acknowledged writes lost" in output
    assert shoal("report", history, status=130).split() == output.split()
    no_trace(shoal)


def test_the_history_survives_a_killed_ctl(shoal: Drills, tmp_path: Path) -> None:
    history = tmp_path / "history"
    args = ["drill", "slow-disk", "--delay-ms", "1", "--duration", "600", "--history", str(history), *QUICK]
    env = {**os.environ, "SHOAL_DIR": str(shoal.directory)}

    def has_fault_and_log_line() -> bool:
        assert process.poll() is None
        return any(mark.kind == "switch" for mark in read_history(history).marks)

    with subprocess.Popen([sys.executable, "-m", "ctl.cli", *args], env=env) as process:
        try:
            wait_until(has_fault_and_log_line, "the fault is recorded", not_yet=CtlError)
        finally:
            process.kill()
    for port in shoal.ports:
        with Redis(port=port) as node:
            node.execute_command("DEBUG", "FAULT", "HEAL")
            node.config_set("loglevel", "notice")
            if node.info("replication")["role"] == "master":
                node.flushall()
    report = json.loads(shoal("report", str(history), "--json", status=1))
    assert not report["complete"]
    assert report["counts"]["acked"] >= 3
    assert report["counts"]["phantoms"] == 0
    assert "The fault had not been healed" in report["notes"][-1]


def test_rolling_restart_of_redis_servers_loses_nothing(redis: Drills) -> None:
    report = redis.report("restart-rolling", "--max-lost", "0", "--max-unavailable-ms", "20000")
    assert report["verdict"] == "passed"
    assert len(report["victims"]) == 6
    steps = [each["text"] for each in report["timeline"] if each["kind"] == "step"]
    assert sum(text.startswith("stop ") for text in steps) == 6
    assert sum("takes over" in text for text in steps) == 3
    no_trace(redis)


def test_redis_servers_cannot_be_partitioned(redis: Drills) -> None:
    assert "does not allow DEBUG FAULT" in redis("partition", "--yes", status=1)


@pytest.mark.slow
@pytest.mark.needs("redis-cli")
def test_commands_of_the_operator_are_run_for_each_victim(shoal: Drills, tmp_path: Path) -> None:
    """A cluster that ctl did not start; there are no logs to read, so it is polled."""
    pid = tmp_path / "pid"
    stop = (
        f"redis-cli -p $DRILL_PORT info server | tr -d '\\r' | sed -n 's/^process_id://p' > {pid};"
        f" kill -STOP $(cat {pid})"
    )
    where = f"127.0.0.1:{shoal.ports[0]}"
    commands = ("--fault-command", stop, "--heal-command", f"kill -CONT $(cat {pid})")
    report = shoal.report("pause", "--addr", where, *commands)
    assert report["verdict"] == "passed"
    assert {"FAIL", "promotion", "healed"} <= set(milestones(report))
    assert {each["source"] for each in report["timeline"]} >= {"poll", "clients", "ctl"}
    assert "failed with status 7" in shoal(
        "pause", "--addr", where, "--fault-command", "exit 7", "--heal-command", "true", *QUICK, status=1
    )


@pytest.mark.slow
@pytest.mark.parametrize("drill", ["kill", "pause"])
def test_redis_servers_are_drilled(redis: Drills, drill: str) -> None:
    report = redis.report(drill)
    assert report["verdict"] == "passed"
    assert {"first PFAIL", "FAIL", "first vote", "promotion", "first accepted write"} <= set(
        milestones(report)
    )


@pytest.mark.slow
def test_a_paused_primary_produces_no_phantom_values(shoal: Drills) -> None:
    report = shoal.report("pause", "--max-lost", "0")
    assert report["verdict"] == "passed"
    assert "no answer" in {each["kind"] for each in report["errors"]}


@pytest.mark.slow
def test_rolling_restart_of_shoal_nodes(shoal: Drills) -> None:
    assert shoal.report("restart-rolling", "--max-lost", "0")["verdict"] == "passed"


@pytest.mark.slow
def test_a_slow_disk_delays_writes_that_are_synced(shoal: Drills) -> None:
    for port in shoal.ports:
        with Redis(port=port) as node:
            node.config_set("appendfsync", "always")
    report = shoal.report(
        "slow-disk", "--delay-ms", "300", "--duration", "2", "--max-unavailable-ms", "100", status=1
    )
    [victim] = report["victims"]
    [hurt] = [each for each in report["outages"] if each["shard"] == victim]
    assert hurt["longest_ms"] >= 300
    assert "healed" in milestones(report)
