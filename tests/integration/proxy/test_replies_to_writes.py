"""A job reaches its worker through a node that has no memory for it, however slowly the worker reads."""

import socket

import pytest

from address_space import room_of
from waiting import wait_until

pytestmark = pytest.mark.costly

MB = 1 << 20
JOB = b"j" * 15_000
SHARE = 600  # of one worker; the kernel buffers up to half of it
POP = ("LPOP", "{a}", SHARE)
BLOCKING_POP = ("BLMPOP", 0, 1, "{a}", "LEFT", "COUNT", SHARE)
WAYS = {
    "before there is a link": [POP],
    "count": [("PING",), POP, ("PING",)],
    "pipeline": [("LPOP", "{a}")] * SHARE,
    "behind other shards": [("INCR", "{c}"), ("LPOP", "{a}", SHARE // 2)] * 2,
    "transaction": [("MULTI",), POP, ("EXEC",)],
    "watched": [("WATCH", "{a}w"), ("MULTI",), POP, ("EXEC",)],
    "script": [("EVAL", "return redis.call('LPOP', KEYS[1], ARGV[1])", 1, "{a}", SHARE)],
    "blocking": [BLOCKING_POP],
}


def count_jobs(reply) -> int:
    return sum(map(count_jobs, reply)) if isinstance(reply, list) else reply == JOB


def push(cluster, shares: int = 1) -> None:
    for _ in range(shares):
        cluster.admins[2].ask("RPUSH", "{a}", *[JOB] * SHARE)


def wait_for_reply(worker) -> None:
    assert worker.socket.recv(1, socket.MSG_PEEK)


@pytest.mark.slow
def test_slow_workers_get_all_jobs(start_cluster):
    cluster = start_cluster()
    workers = [cluster.connect(0) for _ in range(4)]
    with room_of(cluster.nodes[0].pid, 24 * MB):
        for way, requests in WAYS.items():
            push(cluster, len(workers))
            for worker in workers:
                worker.post(*requests)
            wait_until(lambda: cluster.admins[2].ask("LLEN", "{a}") <= SHARE * len(workers) // 2)
            for worker in workers:
                assert count_jobs([worker.next() for _ in requests]) == SHARE, way


def test_nothing_interrupts_a_reply_but_the_loss_of_its_link(start_cluster):
    cluster = start_cluster()
    worker = cluster.connect(0, ("HELLO", 3), ("SUBSCRIBE", "news"))
    worker.post(BLOCKING_POP)
    wait_until(lambda: cluster.admins[2].info("clients")["blocked_clients"] == "1")
    push(cluster)
    wait_for_reply(worker)
    cluster.admins[0].ask("PUBLISH", "news", "x")
    assert worker.next() == [b"{a}", [JOB] * SHARE]
    assert worker.next() == [b"message", b"news", b"x"]

    push(cluster, 3)
    worker.post(("CLIENT", "REPLY", "SKIP"), POP, ("LLEN", "{a}"))
    assert worker.next() == 2 * SHARE

    worker.post(("LPOP", "{a}", 2 * SHARE))
    wait_for_reply(worker)
    cluster.nodes[2].kill()
    with pytest.raises(ConnectionError):
        worker.next()


@pytest.mark.slow
def test_forwarded_writes_pause_while_unread_jobs_leave_no_memory(start_cluster):
    cluster = start_cluster()
    other, *workers = [cluster.connect(0, ("SET", "{c}", 0), ("DEL", "{a}")) for _ in range(13)]
    cluster.admins[2].ask("RPUSH", "{a}", b"j" * 100_000)
    requests = [("LMOVE", "{a}", "{a}", "LEFT", "RIGHT")] * 80

    def has_settled() -> bool:
        """Each worker's socket is full, or its requests wait."""
        info, listed = cluster.admins[0].info("clients"), cluster.admins[0].ask("CLIENT", "LIST")
        stopped_count = listed.count(b"events=rw") + int(info["blocked_clients"])
        return info["paused_reason"] == "unread_replies" and stopped_count >= len(workers)

    with room_of(cluster.nodes[0].pid, 40 * MB):
        for worker in workers:
            worker.post(*requests)
        wait_until(has_settled)
        other.post(("GET", "{c}"), ("INCR", "{c}"))
        assert other.next() == b"0"
        assert cluster.admins[1].ask("GET", "{c}") == b"0"
        for worker in workers:
            assert [len(worker.next()) for _ in requests] == [100_000] * len(requests)
        assert other.next() == 1
