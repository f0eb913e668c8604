"""A job reaches its worker or stays in its key, however slowly the worker reads."""

import select
import socket

import hiredis
import pytest

from address_space import room_of
from waiting import wait_until

MB = 1 << 20
JOBS = [b"%03d" % number + b"j" * 50_000 for number in range(100)]
SHARE = 20  # of one worker; the kernel buffers a quarter of it on a unix socket
FILL = {
    "list": [("RPUSH", "k", *JOBS)],
    "set": [("SADD", "k", *JOBS)],
    "zset": [("ZADD", "k", 0, job) for job in JOBS],
    "stream": [*[("XADD", "k", "*", "f", job) for job in JOBS], ("XGROUP", "CREATE", "k", "g", 0)],
}
WAYS = {
    "count": ("list", [("LPOP", "k", SHARE)]),
    "pipeline": ("list", [("LPOP", "k")] * SHARE),
    "reads behind": ("list", [("LPOP", "k", SHARE), *[("ECHO", "x")] * 100]),
    "transaction": ("list", [("MULTI",), *[("LPOP", "k")] * SHARE, ("EXEC",)]),
    "script": ("list", [("EVAL", "return redis.call('LPOP', KEYS[1], ARGV[1])", 1, "k", SHARE)]),
    "SPOP": ("set", [("SPOP", "k", SHARE)]),
    "ZPOPMIN": ("zset", [("ZPOPMIN", "k", SHARE)]),
    "XREADGROUP": ("stream", [("XREADGROUP", "GROUP", "g", "c", "COUNT", SHARE, "STREAMS", "k", ">")]),
}


class Queue:
    """A node whose clients may have 1 MB together."""

    def __init__(self, ready_node, path, *options):
        self.node = ready_node("--unixsocket", path, "--maxmemory-clients", "1mb", *options)
        self.call = self.node.connect().call
        self._path = path

    def fill(self, kind="list"):
        self.call("CLIENT", "NO-EVICT", "ON")
        for request in [("DEL", "k"), *FILL[kind]]:
            self.call(*request)

    def worker(self, requests):
        worker = self.node.connect(self._path)
        worker.send(b"".join(map(hiredis.pack_command, requests)))
        return worker

    def figure(self, name):
        return int(self.call("INFO").split(name + b":")[1].split()[0])


@pytest.fixture
def start(ready_node, tmp_path):
    return lambda *options: Queue(ready_node, str(tmp_path / "s"), *options)


def jobs_in(reply):
    if isinstance(reply, list):
        return [job for each in reply for job in jobs_in(each)]
    return [reply] if isinstance(reply, bytes) and len(reply) >= len(JOBS[0]) else []


def wait_for_replies(workers):
    for worker in workers:
        assert worker.socket.recv(1, socket.MSG_PEEK)


def received(workers, count):
    return sorted(jobs_in([worker.reply() for worker in workers for _ in range(count)]))


@pytest.mark.parametrize("threads", ["1", "2"])
def test_slow_workers_get_all_jobs(start, threads):
    queue = start("--worker-threads", threads)
    for way, (kind, requests) in WAYS.items():
        queue.fill(kind)
        workers = [queue.worker(requests) for _ in range(5)]
        wait_for_replies(workers)
        assert received(workers, len(requests)) == JOBS, way

    queue.call("DEL", "k")
    workers = [queue.worker([("BLMPOP", 0, 1, "k", "LEFT", "COUNT", SHARE)]) for _ in range(5)]
    wait_until(lambda: queue.figure(b"blocked_clients") == 5)
    queue.call("RPUSH", "k", *JOBS)
    wait_for_replies(workers)
    assert received(workers, 1) == JOBS
    assert queue.figure(b"evicted_clients") == 0


def test_a_worker_that_never_reads_delays_only_itself_until_its_timeout(start):
    queue = start()
    queue.fill()
    stuck = queue.worker([("LPOP", "k")] * len(JOBS))
    wait_until(lambda: queue.figure(b"blocked_clients") == 1)
    other = queue.node.connect()
    assert other.call("LRANGE", "k", -10, -1) == JOBS[-10:]
    assert other.call("RPOP", "k", 10) == JOBS[:-11:-1]
    queue.call("CONFIG", "SET", "timeout", 1)
    wait_until(lambda: b"cmd=lpop" not in queue.call("CLIENT", "LIST"))
    assert queue.call("LLEN", "k") > len(JOBS) - 3 * SHARE
    with pytest.raises(EOFError):
        received([stuck], len(JOBS))


def test_a_pipeline_may_be_written_whole_before_it_is_read(start):
    queue = start()
    queue.fill()
    requests = [request for job in JOBS for request in (("LPOP", "k"), ("SET", "last", job))]
    worker = queue.worker([("LPOP", "k", 2 * SHARE), *requests])
    assert received([worker], 1 + len(requests)) == JOBS


def test_an_output_limit_still_applies(start):
    queue = start("--client-output-buffer-limit", "normal 500kb 0 0")
    queue.fill()
    queue.worker([("LPOP", "k", SHARE)])
    wait_until(lambda: queue.figure(b"client_output_buffer_limit_disconnections") == 1)


def test_writes_pause_while_unread_jobs_leave_no_memory(start):
    queue = start("--maxmemory-clients", "0")
    queue.call("RPUSH", "k", *[b"j" * MB] * 3)
    rotate = ("EVAL", "redis.call('INCR', 'n') return redis.call('LRANGE', 'k', 0, -1)", 0)
    with room_of(queue.node.process.pid, 50 * MB):
        workers = [queue.worker([rotate]) for _ in range(20)]
        wait_until(lambda: b"paused_reason:unread_replies" in queue.call("INFO", "clients"))
        assert int(queue.call("GET", "n")) < len(workers)
        waiting = {worker.socket: worker for worker in workers}
        while waiting:
            for ready in select.select(list(waiting), [], [], 20)[0] or pytest.fail("no worker is served"):
                assert waiting.pop(ready).reply() == [b"j" * MB] * 3


def test_a_shutdown_waits_for_workers_to_read_and_serves_others(start):
    queue = start("--shutdown-timeout", "600")
    queue.fill()
    worker = queue.worker([("LPOP", "k", len(JOBS))])
    wait_for_replies([worker])
    queue.node.process.terminate()
    queue.node.wait_for_log("Waiting for clients to read their replies")
    assert queue.call("INCR", "other") == 1
    assert worker.reply() == JOBS
    assert queue.node.exit_status() == 0
