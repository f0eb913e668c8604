"""No process and no file outlives the test's process, however that ends."""

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from ctl.local.execute.cluster import load
from shoal.testing import Error, Node
from shoal.testing.supervisor.ports import reserve
from waiting import wait_until

pytestmark = pytest.mark.costly

BUSY = """
import os, sys
from shoal.testing import Cluster

cluster = Cluster(shards=2, replicas=0, port=int(sys.argv[1])).start()
cluster.nodes[0].pause()
if os.fork() == 0:  # outlives its parent
    os.setsid()
    os.read(0, 1)
    os._exit(0)
print("ready", flush=True)
cluster.settle(3600)
"""


@contextmanager
def running(port: int, directory: Path) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(
        [sys.executable, "-c", BUSY, str(port)], env={**os.environ, "TMPDIR": str(directory)},
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True,
    ) as test:  # fmt: skip
        try:
            yield test
        finally:
            with suppress(ProcessLookupError):
                os.killpg(test.pid, signal.SIGKILL)


@pytest.mark.slow
def test_sigkill_leaves_nothing(tmp_path: Path, free_port: Callable[[], int]) -> None:
    with running(free_port(), tmp_path) as test:
        assert test.stdout.readline() == b"ready\n"
        [directory] = tmp_path.glob("*/nodes")
        record = load(directory)
        assert len(record.running) == 2
        os.killpg(test.pid, signal.SIGKILL)
        wait_until(lambda: not any(tmp_path.iterdir()), "the files are removed")
        assert not record.running


@pytest.mark.slow
def test_sigkill_during_the_start_leaves_nothing(tmp_path: Path, free_port: Callable[[], int]) -> None:
    def launched() -> object:
        records = (load(directory) for directory in tmp_path.glob("*/nodes"))
        return next((record for record in records if record and record.running), None)

    with running(free_port(), tmp_path) as test:
        record = wait_until(launched)
        test.kill()
        wait_until(lambda: not any(tmp_path.iterdir()), "the files are removed")
        assert not record.running


def test_an_interrupted_call_stops_the_setup(
    tmp_path: Path, free_port: Callable[[], int], monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setenv("TMPDIR", str(tmp_path))
    with Node(port=free_port()) as node:
        monkeypatch.setattr("pickle.load", interrupt)
        with pytest.raises(KeyboardInterrupt):
            node.advance_clock(1)
        assert not any(tmp_path.iterdir())
        with pytest.raises(Error, match="is not running"):
            node.settle()


def test_reserved_ports_are_not_given_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("random.sample", lambda candidates, _: candidates)
    with ExitStack() as held:
        assert abs(reserve(6, held) - reserve(6, held)) >= 6
