"""The default cluster under load loses no acknowledged write when machines lose what they had not synced."""

import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from threading import Event

import psutil
import pytest

from connections import RawClient
from preloaded import DISK, cut_power, preloaded
from verbs import begun
from waiting import wait_until

pytestmark = pytest.mark.guarantee

TAGS = "abc"  # one for each shard


@pytest.fixture(scope="module")
def ctl_forks():
    """The nodes need a library."""


def ask(ports, *request):
    """The answer of the node that serves the key; None if none does."""
    for port in ports:
        with suppress(OSError, EOFError):
            if not isinstance(reply := RawClient(("127.0.0.1", port)).call(*request), Exception):
                return [reply]
    return None


@pytest.mark.parametrize("cut_count", [pytest.param(1, marks=pytest.mark.slow), 6])
def test_a_power_cut_loses_no_acknowledged_write(ctl, free_run, tmp_path, cut_count):
    port, library = free_run(6), preloaded(DISK, tmp_path)
    ports, stop = range(port, port + 6), Event()
    acknowledged = {tag: [] for tag in TAGS}

    def run(*arguments):
        with begun(ctl, *arguments, LD_PRELOAD=library) as verb:
            verb.finish()

    def write(tag, writer):
        for number in count():
            if stop.is_set():
                return
            if ask(ports, "SADD", tag, member := f"{writer}:{number}".encode()):
                acknowledged[tag].append(member)

    def wait_for_writes():
        goals = {tag: len(members) + 50 for tag, members in acknowledged.items()}
        wait_until(lambda: all(len(acknowledged[tag]) > goals[tag] for tag in TAGS), "all shards take writes")

    run("create", "--nodes", "6", "--base-port", str(port))
    with ThreadPoolExecutor(2 * len(TAGS)) as pool:
        writers = [pool.submit(write, tag, writer) for tag in TAGS for writer in range(2)]
        try:
            wait_for_writes()
            victims = {each.port: psutil.Process(each.process.pid) for each in ctl.cluster.nodes[:cut_count]}
            for number in (signal.SIGSTOP, signal.SIGKILL):
                for process in victims.values():
                    process.send_signal(number)
            wait_until(lambda: not any(ask([each], "PING") for each in victims), "they have ended")
            for each in victims:
                cut_power(ctl.directory / str(each))
            run("start")
            wait_for_writes()
        finally:
            stop.set()
    for writer in writers:
        writer.result()
    for tag, members in acknowledged.items():
        (kept,) = wait_until(lambda tag=tag: ask(ports, "SMEMBERS", tag), "the shard serves")
        assert not set(members) - set(kept)
