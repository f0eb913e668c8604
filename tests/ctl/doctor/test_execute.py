"""ctl.doctor.execute: what the replies mean."""

import pytest

from ctl.doctor.execute import commands_per_s, is_open, large_commands, slow_commands, written_bytes_per_s
from ctl.doctor.plan.facts import LargeCommand, SlowCommand
from ctl.inspection import NodeFacts
from node.resp.client import Reply, ReplyError

UNKNOWN = ReplyError("ERR unknown command")


@pytest.mark.parametrize(
    ("flags", "expected"), [([b"on", b"nopass"], True), ([b"off", b"nopass"], False), ([b"on"], False)]
)
def test_a_default_user_that_is_on_and_needs_no_password_is_open(flags: list[Reply], expected: bool) -> None:
    assert is_open([b"flags", flags, b"passwords", []], NodeFacts()) is expected


def test_without_acl_requirepass_decides_and_without_both_it_is_unknown() -> None:
    assert is_open(UNKNOWN, NodeFacts(config={"requirepass": ""})) is True
    assert is_open(UNKNOWN, NodeFacts(config={"requirepass": "x"})) is False
    assert is_open(UNKNOWN, NodeFacts()) is None


def test_slow_entries_keep_the_name_and_no_argument() -> None:
    entry: list[Reply] = [7, 100, 12_345, [b"auth", b"secret"], b"127.0.0.1:1", b""]
    assert slow_commands([entry, b"odd"], 130_000) == (SlowCommand("AUTH", 12_345, 30),)
    assert slow_commands(UNKNOWN, 130_000) is None
    assert slow_commands([entry], None) is None


def test_large_entries_distinguish_request_from_reply() -> None:
    entry: list[Reply] = [7, 100, 2_000_000, [b"get", b"k"], b"127.0.0.1:1", b""]
    assert large_commands([entry], 130_000) == (LargeCommand("GET", 2_000_000, False, 30),)
    assert large_commands([entry], 130_000, are_replies=True)[0].is_reply
    assert large_commands(UNKNOWN, 130_000) == ()


def test_the_write_rate_is_the_growth_of_the_offset() -> None:
    before, after = b"role:master\r\nmaster_repl_offset:100\r\n", b"master_repl_offset:300\r\n"
    assert written_bytes_per_s(before, after, 2.0) == 100
    assert written_bytes_per_s(after, before, 2.0) == 0
    assert written_bytes_per_s(before, UNKNOWN, 2.0) is None
    assert written_bytes_per_s(before, b"role:master\r\n", 2.0) is None


def test_forwarded_requests_are_not_the_load_of_the_node_that_forwards_them() -> None:
    stats = b"total_commands_processed:%d\r\nproxy_forwarded_requests:%d\r\n"
    assert commands_per_s(stats % (10, 5), stats % (110, 85), 2.0) == 10
    assert commands_per_s(None, None, 2.0) is None
