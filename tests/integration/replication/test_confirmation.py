"""min-replicas-to-acknowledge: a write is answered when replicas have it, and errors say what was made."""

import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import redis

from waiting import freeze, wait_until

ON = ("--min-replicas-to-acknowledge", "1", "--min-replicas-acknowledge-timeout", "60000")


@pytest.fixture
def pair(lab: Any) -> tuple[Any, Any]:
    """A primary that waits for its replica, which confirms; patient, since the machine may be busy."""
    primary, replica, _ = lab.pair("shoal→shoal", *ON)
    lab.wait_until(lambda: state(primary) == "ok", "the replica confirms")
    return primary, replica


def state(primary: Any) -> str:
    return str(primary.client.info("replication")["confirmation_state"])


def stop(replica: Any, primary: Any, timeout_ms: int = 100) -> None:
    """From here on nothing is acknowledged, and writes are given up soon."""
    freeze(replica.process.pid)
    primary.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", timeout_ms)


def go_on(replica: Any, primary: Any) -> None:
    primary.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 60_000)
    replica.process.send_signal(signal.SIGCONT)


def refusal(primary: Any, *args: object) -> str:
    with pytest.raises(redis.ResponseError) as refused:
        primary.call(*args)
    return str(refused.value)


def test_what_was_answered_is_at_the_replica(pair: tuple[Any, Any]) -> None:
    primary, replica = pair
    for number in range(100):
        primary.call("SET", "k", number)
        assert replica.call("GET", "k") == b"%d" % number


@pytest.mark.parametrize(
    "args",
    [
        ("SET", "k", "v"),
        ("DEL", "missing"),
        ("SADD", "set", "member"),
        ("EVAL", "return redis.call('SET', KEYS[1], 'v')", 1, "k"),
    ],
    ids=lambda args: args[0],
)
def test_a_write_that_is_made_and_not_confirmed_says_so(
    pair: tuple[Any, Any], args: tuple[object, ...]
) -> None:
    """Also one that found nothing to do: it tells of a write that is not safe."""
    primary, replica = pair
    primary.call("SADD", "set", "member")
    stop(replica, primary, 60_000)  # a timeout between the two writes would refuse the second
    with ThreadPoolExecutor() as pool, primary.client.pipeline(transaction=False) as pipe:
        pipe.execute_command("SET", "other", "x").execute_command(*args).execute_command("GET", "other")
        replies = pool.submit(pipe.execute, raise_on_error=False)
        wait_until(lambda: "cmdstat_get" in primary.info("commandstats"), "all three have run")
        primary.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 100)
        first, second, read = replies.result()
    for reply in (first, second):
        assert str(reply).startswith("UNCONFIRMED The write was made, but fewer than 1 replicas")
    assert read == b"x"
    assert refusal(primary, "SET", "k", "w") == "NOREPLICAS Not enough good replicas to write."
    assert primary.call("GET", "other") == b"x"
    go_on(replica, primary)


def test_writes_continue_when_the_replica_is_back(lab: Any, pair: tuple[Any, Any]) -> None:
    primary, replica = pair
    stop(replica, primary)
    assert refusal(primary, "INCR", "n").startswith("UNCONFIRMED ")
    assert state(primary) == "refusing"
    go_on(replica, primary)
    lab.wait_until(lambda: state(primary) == "ok", "the replica confirms again")
    assert primary.call("INCR", "n") == 2


def test_degrade_answers_and_says_it(lab: Any, pair: tuple[Any, Any]) -> None:
    primary, replica = pair
    primary.call("CONFIG", "SET", "min-replicas-policy", "degrade")
    stop(replica, primary)
    assert primary.call("INCR", "n") == 1
    assert state(primary) == "degraded"
    assert primary.call("INCR", "n") == 2
    assert "may be lost in a failover" in primary.logged()
    go_on(replica, primary)
    lab.wait_until(lambda: state(primary) == "ok", "the replica confirms again")


@pytest.mark.quick
def test_only_writers_wait(pair: tuple[Any, Any]) -> None:
    """Others read what is not confirmed, and a client's later replies come in their order."""
    primary, replica = pair
    stop(replica, primary, 60_000)
    answers: list[Any] = []

    def write() -> None:
        with primary.client.pipeline() as pipe:
            answers.extend(pipe.set("k", "new").get("k").execute())

    writer = threading.Thread(target=write)
    writer.start()
    while primary.call("GET", "k") != b"new":
        pass
    assert not answers
    replica.process.send_signal(signal.SIGCONT)
    writer.join(60)
    assert answers == [True, b"new"]


def test_a_client_that_waited_for_a_key_has_it_for_good(pair: tuple[Any, Any]) -> None:
    primary, replica = pair
    taken: list[Any] = []
    taker = threading.Thread(target=lambda: taken.append(primary.client.blpop("queue", timeout=60)))
    taker.start()
    wait_until(lambda: primary.client.info("clients")["blocked_clients"])
    primary.call("RPUSH", "queue", "job")
    taker.join(60)
    assert taken == [(b"queue", b"job")]
    assert replica.call("EXISTS", "queue") == 0


def test_a_primary_that_was_held_up_does_not_blame_its_replica(pair: tuple[Any, Any]) -> None:
    """The acknowledgement waits in its socket when it finds that the time is over."""
    primary, replica = pair
    for count in range(1, 4):
        stop(replica, primary, 2000)  # the machine may take long until the primary is stopped, too
        answers: list[Any] = []
        writer = threading.Thread(target=lambda to=answers: to.append(primary.client.incr("n")))
        writer.start()
        written = b"%d" % count
        while primary.call("GET", "n") != written:
            pass
        primary.call("PING")  # the turn is over at whose end the replica was sent the write
        freeze(primary.process.pid)
        replica.process.send_signal(signal.SIGCONT)
        wait_until(lambda number=written: replica.call("GET", "n") == number, "the replica has the write")
        time.sleep(2.1)  # longer than a write may wait
        primary.process.send_signal(signal.SIGCONT)
        writer.join(60)
        assert answers == [count]


def test_the_first_write_is_refused_where_no_replica_is(lab: Any) -> None:
    assert refusal(lab.server("shoal", *ON), "SET", "k", "v").startswith("NOREPLICAS ")
