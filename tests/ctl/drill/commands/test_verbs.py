"""`ctl drill` on real nodes: each drill hurts, heals and reports; what it cannot do it says first."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
import trio
from click.testing import CliRunner
from redis import Redis

from ctl.changes.execute.journal.autopilot_status import HOLDS
from ctl.cli import cli
from ctl.drill.execute import faults
from ctl.drill.execute.history_file import read_history
from ctl.drill.execute.run import DrillRunner
from ctl.drill.plan.history import Write, WriteOutcome
from ctl.drill.plan.records import DrillRecords
from ctl.errors import CtlError
from ctl.local.execute import cluster as local
from modes import WITH_A_REPLICA
from seeded import slow_after
from verbs import begun
from waiting import wait_until, wait_until_async

pytestmark = pytest.mark.costly

NODE_TIMEOUT_MS = 3000  # also the sentinels' down-after-milliseconds
BRIEF = ("--duration", "0.1")  # `hold` prolongs these two
PAST_THE_TIMEOUT = ("--duration", "3.1")
PATIENT = ("--client-timeout-ms", "60000", "--max-unavailable-ms", "60000")
QUICK = ("--warm-up", "0.2", "--rate", "200", "--keys", "16", "--yes")
WITH_FAULTS = "--node-option=enable-debug-command=yes"
TIMEOUT_S = 60

Hold = Callable[..., None]


@dataclass(frozen=True)
class Drills:
    """`ctl drill …` for one cluster of six."""

    directory: Path
    group = "drill"

    @property
    def environment(self) -> dict[str, str]:
        return {"SHOAL_DIR": str(self.directory)}

    def __call__(self, *args: str, status: int = 0) -> str:
        result = CliRunner().invoke(cli, [self.group, *args], env=self.environment)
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
    yield from made(tmp_path_factory.mktemp("drills") / "shoal", free_run(6), WITH_FAULTS)


@pytest.fixture
def cache(tmp_path: Path, free_run: Callable[[int], int]) -> Iterator[Drills]:
    yield from made(tmp_path / "cache", free_run(6), WITH_FAULTS, "--cache")


@pytest.fixture(scope="module")
def redis(
    tmp_path_factory: pytest.TempPathFactory, free_run: Callable[[int], int], redis_server_path: str
) -> Iterator[Drills]:
    directory = tmp_path_factory.mktemp("drills") / "redis"
    yield from made(directory, free_run(6), "--server", redis_server_path)


@pytest.fixture(scope="module", params=slow_after(1, ["shoal", "redis"]))
def watched(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, free_run: Callable[[int], int]
) -> Iterator[Drills]:
    """A primary with two replicas and three sentinels."""
    directory = tmp_path_factory.mktemp("drills") / "sentinel"
    server = ["--server", request.getfixturevalue("redis_server_path")] if request.param == "redis" else []
    ports = ["--base-port", str(free_run(3)), "--sentinel-port", str(free_run(3))]
    args = ["create", "--dir", str(directory), *ports, *(server or WITH_A_REPLICA)]
    result = CliRunner().invoke(cli, ["sentinel", *args, "--down-after", str(NODE_TIMEOUT_MS)])
    assert result.exit_code == 0, result.output
    try:
        tell_sentinels(Drills(directory), "failover-timeout", 10_000)  # a split vote costs twice this time
        yield Drills(directory)
    finally:
        CliRunner().invoke(cli, ["sentinel", "destroy", "--dir", str(directory), "--yes", "--timeout", "0.5"])


def tell_sentinels(watched: Drills, option: str, value: int) -> None:
    for port in watched.ports[-3:]:
        with Redis(port=port) as sentinel:
            sentinel.sentinel_set("mymaster", option, value)


@pytest.fixture
def hold(monkeypatch: pytest.MonkeyPatch) -> Hold:
    """Makes a fault outlast its duration, until the given function returns."""
    break_it = DrillRunner._break_it

    def until(
        ended: Callable[[DrillRecords], Awaitable[None]], before: Callable[[], None] = lambda: None
    ) -> None:
        async def break_and_hold(runner: DrillRunner) -> None:
            before()
            await break_it(runner)
            await ended(runner._records)

        monkeypatch.setattr(DrillRunner, "_break_it", break_and_hold)
        monkeypatch.setattr(faults, "LONGER_MS", 2 * TIMEOUT_S * 1000)

    return until


def acknowledged(records: DrillRecords) -> list[Write]:
    """The successful writes to the victim's shard."""
    writes = (each.write for each in records.writes if each.shard in records.setup.drill.out_of_reach)
    return [write for write in writes if write.outcome is WriteOutcome.OK]


def stands_out(records: DrillRecords, by_ms: float) -> bool:
    """Whether the victim's shard has now taken no write for so much longer than ever before."""
    times = [write.done_ms for write in acknowledged(records)]
    longest_ms = max((late - early for early, late in pairwise(times)), default=0)
    return trio.current_time() * 1000 - times[-1] > longest_ms + by_ms


async def clients_get(records: DrillRecords, error: str) -> None:
    await wait_until_async(lambda: any(error in each.text for each in records.errors), error)


async def failed_over(records: DrillRecords) -> None:
    def is_known() -> bool:
        kinds = [mark.kind for mark in records.marks]
        return (
            "promoted" in kinds
            if records.setup.drill.patience == "node timeout"
            else kinds.count("named") >= 3
        )

    await wait_until_async(is_known, "the failover is recorded")
    gone = records.setup.drill.out_of_reach
    await wait_until_async(lambda: acknowledged(records)[-1].node not in gone, "the successor takes writes")


@pytest.fixture
def replica(shoal: Drills) -> Iterator[Redis]:
    for port in shoal.ports:
        with Redis(port=port) as node:
            if node.info("replication")["role"] == "slave":
                yield node
                return


def primary_port(replica: Redis) -> str:
    return str(replica.info("replication")["master_port"])


def milestones(report: Any) -> list[str]:
    return [each["name"] for each in report["milestones"]]


def no_trace(drills: Drills) -> None:
    """No key, no fault, no level of the log is left behind."""
    for port in drills.ports:
        with Redis(port=port, decode_responses=True) as node:
            wait_until(lambda node=node: node.dbsize() == 0, "replicas have deleted the keys too")
            assert node.config_get("loglevel") == {"loglevel": "notice"}
        assert "loglevel debug" not in (drills.directory / str(port) / "node.conf").read_text()


def test_kill_reports_the_failover(shoal: Drills, replica: Redis, hold: Hold, tmp_path: Path) -> None:
    async def fail_over_once_noticed(records: DrillRecords) -> None:
        await clients_get(records, "connection refused")
        await wait_until_async(lambda: stands_out(records, by_ms=10))
        replica.config_set("cluster-replica-no-failover", "no")
        await failed_over(records)

    replica.config_set("cluster-replica-no-failover", "yes")
    hold(fail_over_once_noticed)
    page, charts = tmp_path / "kill.html", tmp_path / "charts"
    history, charts_again = str(tmp_path / "history"), tmp_path / "charts-again"
    pages = ("--report", str(page), "--html", str(charts), "--history", history)
    report = shoal.report("kill", primary_port(replica), *BRIEF, *PATIENT, *pages)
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


@pytest.mark.slow
def test_a_later_wait_is_not_taken_for_the_fail_over(shoal: Drills, replica: Redis, hold: Hold) -> None:
    """The shard takes writes soon after the promotion, and then none for longer."""

    async def make_it_wait(records: DrillRecords) -> None:
        await failed_over(records)
        replica.client_pause(TIMEOUT_S * 1000, all=False)
        await wait_until_async(lambda: stands_out(records, by_ms=2010))
        replica.client_unpause()

    hold(make_it_wait)
    victim = primary_port(replica)
    report = shoal.report("kill", victim, *BRIEF, "--client-timeout-ms", "1500")
    times = {each["name"]: each["at_ms"] for each in report["milestones"]}
    [hurt] = [each for each in report["outages"] if each["shard"].endswith(f":{victim}")]
    assert hurt["longest_ms"] > 2000
    assert times["promotion"] < times["first accepted write"] <= hurt["begin_ms"]
    assert [each["at_ms"] for each in report["timeline"] if each["kind"] == "gap"] == [hurt["end_ms"]]


@pytest.mark.slow
def test_sentinels_are_drilled_with_the_same_report(watched: Drills, hold: Hold) -> None:
    async def fail_over_once_noticed(records: DrillRecords) -> None:
        await clients_get(records, "connection refused")
        tell_sentinels(watched, "quorum", 2)
        await failed_over(records)

    hold(fail_over_once_noticed, before=lambda: tell_sentinels(watched, "quorum", 4))
    at = ("--sentinel", "--dir", str(watched.directory))
    report = watched.report("kill", *at, *BRIEF, *PATIENT)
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


@pytest.mark.slow
@pytest.mark.needs("redis-cli")
def test_sentinels_are_drilled_by_commands_of_the_operator(
    watched: Drills, hold: Hold, tmp_path: Path
) -> None:
    """As for servers of other machines, whose logs nobody reads here."""
    hold(failed_over)
    sentinel = str(watched.ports[-1])
    victim = tmp_path / "victim"
    find = "redis-cli -p $NODE_PORT INFO server | sed -n 's/^process_id:\\([0-9]*\\).*/\\1/p'"
    args = ("--fault-command", f"{find} >{victim}; kill -STOP $(cat {victim})")
    args += ("--heal-command", f"kill -CONT $(cat {victim})")
    report = watched.report("pause", "--sentinel", "--addr", sentinel, *PAST_THE_TIMEOUT, *args)
    assert "told to clients" in milestones(report)


@pytest.mark.slow
def test_partition_reports_lost_writes_acknowledged_by_the_minority(cache: Drills, hold: Hold) -> None:
    """A cache's primary goes on until it notices the cut; the drill must see that, or it sees nothing."""
    cut_ms = 0.0

    async def note_the_cut(records: DrillRecords) -> None:
        nonlocal cut_ms
        cut_ms = trio.current_time() * 1000 - records.reached_ms["fault"]
        await clients_get(records, f"{records.setup.drill.out_of_reach[0]}: CLUSTERDOWN")
        await failed_over(records)

    hold(note_the_cut)
    report = cache.report("partition", *BRIEF, "--max-lost", "0", status=1)
    failed = [each["what"] for each in report["judgements"] if not each["passed"]]
    assert failed == ["acknowledged writes lost"]
    alone = report["sides"][0]
    assert {each["node"] for each in report["lost"]} == set(alone)
    # The other side's client reaches that primary until all nodes have confirmed the cut. After that, only
    # its write in flight can be lost.
    later = [each["key"] for each in report["lost"] if each["acked_ms"] > cut_ms + 1]
    others = [key for key in later if ":side-1:" not in key]
    assert len(others) <= 1 < len(later) - len(others)
    assert [each["expected"] for each in report["outages"]] == [False] * 3 + [True] * 3
    assert "promotion" in milestones(report)
    no_trace(cache)


@pytest.mark.slow
def test_a_partition_does_not_wait_for_the_node_timeout(
    ctl: Any, create: Callable[..., int], hold: Hold
) -> None:
    """`explain` is asked during the fault."""

    async def explain(records: DrillRecords) -> None:
        await clients_get(records, f"{port}: CLUSTERDOWN")
        await failed_over(records)
        args = [sys.executable, "-m", "ctl.cli", "cluster", "explain", str(port), "--dir", str(ctl.directory)]
        said.extend((await trio.run_process(args, capture_stdout=True)).stdout.decode().split())

    said: list[str] = []
    port = create(6, 1, WITH_FAULTS)
    hold(explain)
    report = type(ctl)(ctl.directory, "drill").json("partition", *BRIEF, *QUICK)
    assert any(each["text"].startswith("The machine of node") for each in report["timeline"])
    for part in (
        "Its machine does not answer",
        "cluster-machine-timeout (1500 ms)",
        "5 nodes are voters, so a majority is 3",
        "it is cut off from the majority",
        "has taken over",
    ):
        assert part in " ".join(said)


@pytest.mark.quick
def test_a_fault_lasts_for_its_duration(shoal: Drills) -> None:
    report = shoal.report("slow-disk", "--delay-ms", "1", "--duration", "0.5")
    [healed] = [each for each in report["milestones"] if each["name"] == "healed"]
    assert healed["at_ms"] >= 500


def test_the_autopilot_is_held_off_during_the_fault(shoal: Drills, replica: Redis, hold: Hold) -> None:
    def is_held() -> bool:
        return bool(replica.pubsub_channels(HOLDS))

    hold(lambda _: wait_until_async(is_held, "the hold is announced"))
    shoal.report("slow-disk", "--delay-ms", "1", *BRIEF, *PATIENT)
    wait_until(lambda: not is_held(), "the hold has ended")


def test_invalid_options_are_rejected_before_the_drill_starts(shoal: Drills) -> None:
    assert "no node 9" in shoal("kill", "9", "--yes", status=2)
    assert "not longer than the node timeout" in shoal("pause", "--duration", "0.5", "--yes", status=2)
    assert "must be given together" in shoal("kill", "--fault-command", "true", "--yes", status=2)
    assert "needs a confirmation" in shoal("kill", status=2)
    assert "no such directory" in shoal("kill", "--yes", "--report", "/nonexistent/x.md", status=1)
    assert "cannot write /nonexistent/x" in shoal("kill", "--yes", "--history", "/nonexistent/x", status=1)
    where = f"127.0.0.1:{shoal.ports[0]}"
    assert "--fault-command and --heal-command" in shoal("kill", "--addr", where, "--yes", status=2)


@pytest.mark.slow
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


@pytest.mark.slow
def test_the_history_survives_a_killed_ctl(shoal: Drills, tmp_path: Path) -> None:
    history = tmp_path / "history"
    args = ["slow-disk", "--delay-ms", "1", "--duration", "600", "--history", str(history), *QUICK]

    def has_fault_and_log_line() -> bool:
        assert process.poll() is None
        return any(mark.kind == "switch" for mark in read_history(history).marks)

    with begun(shoal, *args) as process:
        wait_until(has_fault_and_log_line, "the fault is recorded", not_yet=CtlError)
    for port in shoal.ports:
        with Redis(port=port) as node:
            node.execute_command("DEBUG", "FAULT", "HEAL")
            assert node.config_get("loglevel") == {"loglevel": "notice"}
            if node.info("replication")["role"] == "master":
                node.flushall()
    report = json.loads(shoal("report", str(history), "--json", status=1))
    assert not report["complete"]
    assert report["counts"]["acked"] >= 3
    assert report["counts"]["phantoms"] == 0
    assert "The fault had not been healed" in report["notes"][-1]


@pytest.mark.slow
@pytest.mark.parametrize("by_command", [False, True])
def test_a_pause_ends_with_a_killed_ctl(shoal: Drills, by_command: bool) -> None:
    cluster = local.load(shoal.directory)
    assert cluster is not None
    with Redis(port=shoal.ports[0]) as node:
        port = int(node.info("replication").get("master_port", shoal.ports[0]))
    [pid] = [each.process.pid for each in cluster.nodes if each.process and each.port == port]
    args = ["pause", str(port), "--duration", "600", *QUICK]
    if by_command:
        args += ["--fault-command", f"kill -STOP {pid}", "--heal-command", f"kill -CONT {pid}"]

    def is_paused() -> bool:
        return "(stopped)" in Path(f"/proc/{pid}/status").read_text()

    with begun(shoal, *args) as process:
        try:
            wait_until(is_paused)
            process.kill()
            wait_until(lambda: not is_paused(), "the node resumes")
        finally:
            os.kill(pid, signal.SIGCONT)
    flush = ["cluster", "call", "--node", "primaries", "FLUSHALL", "--yes"]
    run = CliRunner(env=shoal.environment).invoke
    wait_until(lambda: not run(cli, flush).exit_code, "the test keys are removed")


@pytest.mark.slow
def test_rolling_restart_of_redis_servers_loses_nothing(redis: Drills) -> None:
    report = redis.report(
        "restart-rolling", "--max-lost", "0", "--client-timeout-ms", "20000", "--max-unavailable-ms", "20000"
    )
    assert report["verdict"] == "passed"
    assert len(report["victims"]) == 6
    steps = [each["text"] for each in report["timeline"] if each["kind"] == "step"]
    assert sum(text.startswith("stop ") for text in steps) == 6
    assert sum("takes over" in text for text in steps) == 3
    no_trace(redis)


@pytest.mark.slow
def test_redis_servers_cannot_be_partitioned(redis: Drills) -> None:
    assert "does not allow DEBUG FAULT" in redis("partition", "--yes", status=1)


@pytest.mark.slow
@pytest.mark.needs("redis-cli")
def test_commands_of_the_operator_are_run_for_each_victim(shoal: Drills, hold: Hold, tmp_path: Path) -> None:
    """A cluster that ctl did not start; there are no logs to read, so it is polled."""

    async def failed_over_and_polled(records: DrillRecords) -> None:
        await failed_over(records)
        await wait_until_async(lambda: any(mark.kind == "fail" for mark in records.marks), "a poll sees FAIL")

    hold(failed_over_and_polled)
    pid = tmp_path / "pid"
    stop = (
        f"redis-cli -p $DRILL_PORT info server | tr -d '\\r' | sed -n 's/^process_id://p' > {pid};"
        f" kill -STOP $(cat {pid})"
    )
    where = f"127.0.0.1:{shoal.ports[0]}"
    commands = ("--fault-command", stop, "--heal-command", f"kill -CONT $(cat {pid})")
    report = shoal.report("pause", "--addr", where, *PAST_THE_TIMEOUT, *commands)
    assert report["verdict"] == "passed"
    assert {"FAIL", "promotion", "healed"} <= set(milestones(report))
    assert {each["source"] for each in report["timeline"]} >= {"poll", "clients", "ctl"}
    assert "failed with status 7" in shoal(
        "pause", "--addr", where, "--fault-command", "exit 7", "--heal-command", "true", *QUICK, status=1
    )


@pytest.mark.slow
@pytest.mark.parametrize("drill", ["kill", "pause"])
def test_redis_servers_are_drilled(redis: Drills, hold: Hold, drill: str) -> None:
    hold(failed_over)
    report = redis.report(drill, *PAST_THE_TIMEOUT)
    assert report["verdict"] == "passed"
    assert {"first PFAIL", "FAIL", "first vote", "promotion", "first accepted write"} <= set(
        milestones(report)
    )


@pytest.mark.slow
def test_a_paused_primary_produces_no_phantom_values(shoal: Drills, hold: Hold) -> None:
    hold(failed_over)
    report = shoal.report("pause", *PAST_THE_TIMEOUT, "--max-lost", "0")
    assert report["verdict"] == "passed"
    assert "no answer" in {each["kind"] for each in report["errors"]}


@pytest.mark.slow
def test_rolling_restart_of_shoal_nodes(shoal: Drills) -> None:
    assert shoal.report("restart-rolling", "--max-lost", "0")["verdict"] == "passed"


@pytest.mark.slow
def test_a_slow_disk_delays_writes_that_are_synced(shoal: Drills) -> None:
    report = shoal.report(
        "slow-disk", "--delay-ms", "300", "--duration", "2", "--max-unavailable-ms", "100", status=1
    )
    [victim] = report["victims"]
    [hurt] = [each for each in report["outages"] if each["shard"] == victim]
    assert hurt["longest_ms"] >= 300
    assert "healed" in milestones(report)


@pytest.mark.slow
def test_a_partition_without_a_majority_exceeds_the_limit(ctl: Any, create: Callable[..., int]) -> None:
    create(2, 0, WITH_FAULTS)
    drills = type(ctl)(ctl.directory, "drill")
    report = drills.json("partition", "--duration=1", "--max-unavailable-ms=100", *QUICK, status=1)
    assert all(each["expected"] for each in report["outages"])


@pytest.mark.cache_mode
def test_a_slow_disk_drill_says_that_it_delays_no_write(ctl: Any, create: Callable[..., int]) -> None:
    create(1, 0, WITH_FAULTS)
    report = type(ctl)(ctl.directory, "drill").json("slow-disk", "--duration=0.1", *QUICK)
    assert "has no AOF" in " ".join(report["notes"])
