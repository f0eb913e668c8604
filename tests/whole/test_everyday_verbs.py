"""Under a client's load, every everyday verb works at the first try, by default and in a full cache."""

import os
import re
import shlex
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path

import pytest
import redis

from shoal.testing import Node
from shoal.testing.forks import Fork, ctl_server
from waiting import wait_until

CHOOSING = Path(__file__).parents[2] / "docs" / "choosing.md"
DEFAULT = "create --proxy-port 7379 -- --maxmemory 1gb --maxmemory-clients 25%"
HINT = re.compile(r"[`( ]ctl (cluster [^`(),\n]*)")
NEEDS_INPUT = re.compile(r"\bSIZE\b|--stdin")
CHANGING = ("add-node", "remove-node", "rebalance", "reshard", "set-config", "fix", "upgrade", "voters")
READING = ("status", "check", "nodes", "logs", "verify")
DEADLINE_S = 300
LINE_MAX = 240
LOAD_PAUSE_S = 0.05
BATCH_KEYS = 1000


class Operator:
    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def run(self, line: str) -> str:
        verb, *words = shlex.split(line)
        output = self._directory / "output"
        with output.open("w") as file:
            command = ["cluster", verb, "--dir", str(self._directory / "cluster"), *words]
            process = Fork(ctl_server(), command, [file.fileno()] * 2, str(self._directory))
        try:
            wait_until(lambda: process.poll() is not None, line, timeout_s=DEADLINE_S)
        finally:
            process.kill()
            process.wait()
        said = output.read_text()
        print(f"$ ctl cluster {line}\n{said}")
        assert process.returncode == 0, said
        return said

    def __call__(self, line: str) -> str:
        """Also tries the commands that the output suggests; those that change the cluster as dry runs."""
        said = self.run(line)
        assert said.count("will evict") <= 1
        assert all(len(each) <= LINE_MAX for each in said.splitlines() if "evict" in each)
        assert "--ignore-maxmemory" not in said
        for hint in HINT.findall(said):
            _, verb, *words = shlex.split(hint)
            assert "--dir" in words, hint
            if verb in (*CHANGING, *READING) and not NEEDS_INPUT.search(hint):
                self.run(shlex.join([verb, *words, *["--dry-run"] * (verb in CHANGING)]))
        return said


def evicted_keys(port: int) -> int:
    with redis.Redis(port=port, socket_timeout=60) as node:
        return node.info("stats")["evicted_keys"]


@contextmanager
def load(client: redis.Redis, next_key: Callable[[], str], value: bytes) -> Iterator[None]:
    """Writes and reads. A node that leaves or restarts may close the connection; other errors fail."""
    ended = threading.Event()

    def work() -> int:
        served = 0
        while not ended.wait(LOAD_PAUSE_S):
            with suppress(redis.ConnectionError), client.pipeline(transaction=False) as pipeline:
                for key in (next_key() for _ in range(10)):
                    pipeline.set(key, value).get(key)
                assert {*pipeline.execute()} <= {True, value, None}
                served += 1
        return served

    with ThreadPoolExecutor() as pool:
        working = pool.submit(work)
        try:
            yield
        finally:
            ended.set()
    assert working.result()


@pytest.mark.slow
@pytest.mark.parametrize("is_full", [False, True], ids=["default", "full cache"])
@pytest.mark.parametrize(
    ("keys", "value_bytes", "full_mb"),
    [(15_000, 1000, 6), (500_000, 100, 24)],
    ids=["small", "500,000 keys"],
)
def test_every_everyday_verb(
    keys: int, value_bytes: int, full_mb: int, is_full: bool, tmp_path: Path, free_run
) -> None:
    ctl, proxy_port = Operator(tmp_path), free_run(9)
    port = proxy_port + 1
    limit_mb, value, numbers = full_mb if is_full else 1024, os.urandom(value_bytes), count()
    cache = next(line for line in CHOOSING.read_text().splitlines() if "allkeys-lru" in line)
    create = (cache.removeprefix("ctl cluster ") if is_full else DEFAULT).replace("1gb", f"{limit_mb}mb")
    client, first = (redis.Redis(port=each, socket_timeout=60) for each in (proxy_port, port))

    def next_key() -> str:
        return f"key:{next(numbers) if is_full else next(numbers) % keys}"

    def write(number: int) -> None:
        for _ in range(number // BATCH_KEYS):
            client.mset({next_key(): value for _ in range(BATCH_KEYS)})

    def fill() -> None:
        """Writes until every primary has evicted keys."""
        ports = {each[2][1] for each in first.execute_command("CLUSTER", "SLOTS")} if is_full else ()
        before = {each: evicted_keys(each) for each in ports}
        wait_until(
            lambda: all(evicted_keys(p) > n for p, n in before.items()) or write(keys // 15),
            timeout_s=DEADLINE_S,
        )

    try:
        ctl.run(create.replace("7379", f"{proxy_port} --base-port {port}"))
        write(keys)
        fill()
        with (
            load(client, next_key, value),
            Node(config={"cache": "yes", "repl-diskless-sync-delay": 0}) as source,
        ):
            ctl(f"set-config maxmemory {limit_mb + 1}mb --yes")
            fill()
            ctl(f"failover {port + 3}")
            moves = [ctl(f"reshard --from {port + 1} --to {port + 2} --slots 1500 --yes")]
            fill()
            moves.append(ctl("rebalance --yes"))
            ctl("add-shard --replicas 0 --yes")
            ctl(f"add-node --replica-of {port + 6} --yes")
            fill()
            ctl("backup backup --yes")
            ctl("verify")
            ctl(f"remove-node {port + 7} --yes")
            moves.append(ctl(f"remove-shard {port + 6} --yes"))
            for said in moves:
                assert "in one step for clients" in said
                assert ("will evict" in said) == is_full
            ctl("restore backup --replace --yes")
            for name, options in ("copied", ""), ("followed", "--cutover"):
                source.call("FLUSHALL")
                source.call("DEBUG", "POPULATE", keys // 5, name, value_bytes)
                ctl(f"import 127.0.0.1:{source.port} {options} --yes")
            assert "moved slots" in ctl.run("audit")
            ctl("upgrade --yes")
            ctl("fix --yes")
            ctl("check")
            ctl("doctor --fail-on error")
        before = client.dbsize()
        assert before > keys * 0.9 if is_full else before == keys + 2 * (keys // 5)
        ctl("stop")
        ctl("start")
        assert first.info("persistence")["durability_mode"] == ("cache" if is_full else "durable")
        assert wait_until(client.dbsize, not_yet=redis.RedisError) == before
        with load(client, next_key, value):
            ctl("check")
            ctl("verify")
    finally:
        ctl.run("destroy --yes --timeout 0.5")
