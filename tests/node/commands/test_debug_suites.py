"""The forms of DEBUG for test suites: what redis-server 7.0 answers, and that switches switch something."""

import pytest

from gossip.messages import Publish
from node.app.node import Node
from node.config import table as directives
from node.config.config import Config

PROTOCOL = {
    "string": (b"$11\r\nHello World\r\n",) * 2,
    "integer": (b":12345\r\n",) * 2,
    "double": (b"$5\r\n3.141\r\n", b",3.141\r\n"),
    "null": (b"$-1\r\n", b"_\r\n"),
    "array": (b"*3\r\n:0\r\n:1\r\n:2\r\n",) * 2,
    "set": (b"*3\r\n:0\r\n:1\r\n:2\r\n", b"~3\r\n:0\r\n:1\r\n:2\r\n"),
    "map": (b"*6\r\n:0\r\n:0\r\n:1\r\n:1\r\n:2\r\n:0\r\n", b"%3\r\n:0\r\n#f\r\n:1\r\n#t\r\n:2\r\n#f\r\n"),
    "attrib": (
        b"$39\r\nSome real reply following the attribute\r\n",
        b"|1\r\n$14\r\nkey-popularity\r\n*2\r\n$7\r\nkey:123\r\n:90\r\n"
        b"$39\r\nSome real reply following the attribute\r\n",
    ),
    "push": (
        b"-ERR RESP2 is not supported by this command\r\n",
        b">2\r\n$16\r\nserver-cpu-usage\r\n:42\r\n$40\r\nSome real reply following the push reply\r\n",
    ),
    "verbatim": (
        b"$25\r\nThis is a verbatim\nstring\r\n",
        b"=29\r\ntxt:This is a verbatim\nstring\r\n",
    ),
    "true": (b":1\r\n", b"#t\r\n"),
    "false": (b":0\r\n", b"#f\r\n"),
    "bignum": (
        b"$37\r\n1234567999999999999999999999999999999\r\n",
        b"(1234567999999999999999999999999999999\r\n",
    ),
}


@pytest.fixture(autouse=True)
def debug(node):
    node.config.store(directives.ENABLE_DEBUG_COMMAND, "yes")


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("kind", PROTOCOL)
def test_replies_of_every_kind(client, kind, protocol):
    client.call("HELLO", protocol)
    assert client.raw("DEBUG", "PROTOCOL", kind) == PROTOCOL[kind][protocol - 2]


def test_populate_makes_what_is_not_there(client, node):
    client.call("SET", "key:1", "mine")
    assert client.call("DEBUG", "POPULATE", 5000) == b"OK"
    assert client.call("DBSIZE") == 5000
    assert client.call("MGET", "key:0", "key:1", "key:4999") == [b"value:0", b"mine", b"value:4999"]
    client.call("DEBUG", "POPULATE", 2, "p", 10)
    client.call("DEBUG", "POPULATE", 2, "q", 3)
    assert client.call("MGET", "p:1", "q:1") == [b"value:1\0\0\0", b"val"]
    assert client.error("DEBUG", "POPULATE", -1) == "ERR value is out of range, must be positive"
    assert client.error("DEBUG", "POPULATE", 1, "a", "b") == "ERR value is out of range, must be positive"


def test_tables_are_reported(client):
    client.call("SET", "a", 1, "EX", 100)
    text = client.call("DEBUG", "HTSTATS", 0)
    assert text.startswith(b"[Dictionary HT]\n number of elements: 1\n")
    assert b"[Expires HT]\n number of elements: 1\n" in text
    assert b"No stats available for empty dictionaries" in client.call("DEBUG", "HTSTATS", 1)
    assert client.error("DEBUG", "HTSTATS", 99) == "ERR Out of range database"
    assert client.error("DEBUG", "HTSTATS-KEY", "a").startswith("ERR The value stored at the specified key")
    client.call("SADD", "s", "x" * 100)
    assert b" number of elements: 1\n" in client.call("DEBUG", "HTSTATS-KEY", "s")


def test_scripts_may_call_what_is_denied_them(client):
    script = "return redis.call('CLIENT', 'GETNAME')"
    client.call("CLIENT", "SETNAME", "me")
    assert "not allowed from script" in client.error("EVAL", script, 0)
    client.call("DEBUG", "SET-DISABLE-DENY-SCRIPTS", 1)
    assert client.call("EVAL", script, 0) == b"me"
    client.call("DEBUG", "SET-DISABLE-DENY-SCRIPTS", 0)
    assert "not allowed from script" in client.error("EVAL", script, 0)


def test_the_whole_configuration_is_written(client, node, tmp_path):
    node.config.path = str(tmp_path / "redis.conf")
    client.call("CONFIG", "REWRITE")
    assert "hash-max-listpack-entries" not in (tmp_path / "redis.conf").read_text()
    client.call("DEBUG", "CONFIG-REWRITE-FORCE-ALL")
    assert "hash-max-listpack-entries 512\n" in (tmp_path / "redis.conf").read_text()


def test_cron_pauses(client, node):
    client.call("DEBUG", "PAUSE-CRON", 1)
    assert node.cron.paused
    client.call("DEBUG", "PAUSE-CRON", 0)
    assert not node.cron.paused


@pytest.mark.parametrize(
    "args",
    [
        ("QUICKLIST-PACKED-THRESHOLD", "100b"),
        ("REPLYBUFFER", "PEAK-RESET-TIME", "never"),
        ("REPLYBUFFER", "PEAK-RESET-TIME", 100),
        ("REPLYBUFFER", "RESIZING", 0),
        ("DROP-CLUSTER-PACKET-FILTER", 1),
    ],
)
def test_switches_of_things_that_are_not_here_are_taken(client, args):
    assert client.call("DEBUG", *args) == b"OK"


@pytest.mark.parametrize(
    ("args", "error"),
    [
        (("QUICKLIST-PACKED-THRESHOLD", "5gb"), "ERR argument must be a memory value"),
        (("REPLYBUFFER", "PEAK-RESET-TIME", "x"), "ERR value is not an integer"),
        (("REPLYBUFFER", "ODD", 1), "ERR syntax error"),
        (("PAUSE-CRON", "x"), "ERR syntax error"),
        (("PROTOCOL", "odd"), "ERR Wrong protocol type name."),
        (("POPULATE", 1, "a", 1, 1), "ERR unknown subcommand or wrong number"),
    ],
)
def test_bad_arguments(client, args, error):
    assert client.error("DEBUG", *args).startswith(error)


def test_messages_of_a_type_are_skipped(client, tmp_path, monkeypatch):
    config = Config()
    settings = {directives.SAVE: (), directives.CLUSTER_ENABLED: True, directives.DIR: str(tmp_path)}
    for directive, value in {**settings, directives.ENABLE_DEBUG_COMMAND: "yes"}.items():
        config.store(directive, value)
    node = Node(config)
    heard = []
    monkeypatch.setattr(node.cluster.core, "receive", lambda _link, message, _now_ms: heard.append(message))
    dropped, kept = Publish(None, b"c", b"m"), Publish(None, b"c", b"m", sharded=True)
    for value in (4, -1):
        assert type(client)(node).call("DEBUG", "DROP-CLUSTER-PACKET-FILTER", value) == b"OK"
        node.cluster.received(1, dropped)
        node.cluster.received(1, kept)
    assert heard == [kept, dropped, kept]
