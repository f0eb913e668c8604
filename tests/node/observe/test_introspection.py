"""What a node reports about itself is current, also in the middle of a pipeline."""

import random
import re
from typing import Any

import pytest

from node.resp.encode import RESP2, RESP3, command

ASKED = [
    [b"INFO", b"keyspace"],
    [b"info", b"ERRORSTATS", b"cluster"],
    [b"INFO", b"nosuch"],
    [b"INFO", b"modules", b"hotkeys"],
    [b"INFO", b"Keysizes"],
    [b"ROLE"],
    [b"CONFIG", b"GET", b"maxmemory*"],
    [b"CONFIG", b"GET"],
    [b"CLUSTER", b"INFO"],
    [b"SLOWLOG", b"GET", b"x"],
    [b"SET", b"key", b"value"],
    [b"SELECT", b"3"],
    [b"SELECT", b"0"],
    [b"SUBSCRIBE", b"channel"],
    [b"UNSUBSCRIBE"],
    [b"MULTI"],
    [b"EXEC"],
]


@pytest.mark.parametrize("reply", [RESP2, RESP3])
@pytest.mark.parametrize("seed", range(5))
def test_pipelining_changes_nothing(compare: Any, seed: int, reply: Any) -> None:
    compare(seed, lambda rng: rng.choice(ASKED), reply)


def test_what_ran_before_in_the_same_turn_is_reported(new_peer: Any) -> None:
    """Counts and replicas' offsets of a pipeline wait for its end, unless somebody asks."""
    peer = new_peer()
    requests = [[b"SET", b"a", b"1"], [b"GET", b"a"], [b"GET", b"b"], [b"INFO", b"stats", b"commandstats"]]
    reported = peer.exchange([b"".join(map(command, requests))]).decode()
    assert "\r\ntotal_commands_processed:3\r\n" in reported
    assert "\r\nkeyspace_misses:1\r\n" in reported
    assert "\r\ncmdstat_get:calls=2," in reported


def test_requests_and_turns_are_counted(new_peer: Any) -> None:
    peer = new_peer()
    ping = command([b"PING"])
    peer.exchange([ping * 10, ping, ping * 4])
    stats = peer.node.stats
    assert (stats.requests, stats.batches) == (15, 3)
    reported = peer.exchange([command([b"INFO", b"stats"])]).decode()
    assert "avg_pipeline_length_cnt:3\r\navg_pipeline_length:5.00\r\n" in reported
    assert 3 <= stats.serving_turns <= stats.turns
    assert 0 < stats.commands_ns < stats.turns_ns


def test_client_info_counts_the_requests_before_it_in_a_pipeline(new_peer: Any) -> None:
    requests = [command([b"PING"]), command([b"CLIENT", b"INFO"])]
    for pieces in (requests, [b"".join(requests)]):
        fields = new_peer().exchange(pieces).decode().split()
        assert {"addr=127.0.0.1:1", "laddr=127.0.0.1:2", "cmd=client|info", "tot-cmds=1"} <= set(fields)


def test_random_sections_are_complete(new_peer: Any) -> None:
    """Sections are chosen by any arguments, in any order; each is reported once."""
    peer, rng = new_peer(), random.Random(1)
    names = [b"server", b"stats", b"cpu", b"memory", b"all", b"default", b"nosuch", b"everything"]
    for _ in range(100):
        reported = peer.exchange([command([b"INFO", *rng.choices(names, k=rng.randrange(4))])])
        size, _, text = reported.partition(b"\r\n")
        assert int(size[1:]) == len(text) - 2
        titles = re.findall(rb"^# ([\w ]+)", text, re.MULTILINE)
        assert len(titles) == len(set(titles))
