"""CLIENT; its errors are compared with redis-server in tests/compat/test_server.py."""

import pytest

from full_syncs import finish_syncs
from node.client.blocks import Block

_FIELDS = (
    "id addr laddr fd name age idle flags capa db sub psub ssub multi watch qbuf qbuf-free argv-mem "
    "multi-mem rbs rbp obl oll omem tot-mem events cmd user redir resp lib-name lib-ver tot-cmds"
)


def _fields(line: bytes) -> dict[str, str]:
    return dict(arg.split("=", 1) for arg in line.decode().split(" "))


@pytest.fixture
def listed(client):
    """The lines of CLIENT LIST with these arguments, as dicts."""

    def ask(*args: object) -> list[dict[str, str]]:
        return [_fields(line) for line in client.call("CLIENT", "LIST", *args).splitlines()]

    return ask


def test_a_line_has_the_fields_of_redis_7_2_in_their_order_and_some_of_later_ones(client):
    line = client.call("CLIENT", "INFO")
    assert line.endswith(b"\n")
    assert " ".join(_fields(line[:-1])) == _FIELDS


def test_a_client_list_line_has_current_values(client, advance):
    client.call("SELECT", 2)
    client.call("CLIENT", "SETNAME", "me")
    client.call("CLIENT", "SETINFO", "lib-name", "a-lib")
    client.call("CLIENT", "SETINFO", "LIB-VER", "1.2")
    advance(5000)
    fields = _fields(client.call("CLIENT", "INFO")[:-1])
    reported = {
        "addr": "127.0.0.1:1",
        "laddr": "127.0.0.1:2",
        "name": "me",
        "age": "5",
        "idle": "0",
        "db": "2",
    }
    reported |= {"flags": "N", "multi": "-1", "argv-mem": "10", "cmd": "client|info", "user": "default"}
    reported |= {"events": "r", "redir": "-1", "resp": "2", "lib-name": "a-lib", "lib-ver": "1.2"}
    assert {name: fields[name] for name in reported} == reported


def test_idle_time_and_last_command_of_others(listed, new_client, advance):
    other = new_client()
    other.call("SET", "k", "v")
    advance(3000)
    [line] = listed("ID", other.server_side.id)
    assert (line["idle"], line["cmd"]) == ("3", "set")


@pytest.mark.parametrize(
    ("attribute", "letter"),
    [("is_replica", "S"), ("from_primary", "M"), ("readonly", "r"), ("no_evict", "e"), ("no_touch", "T")],
)
def test_flags(client, new_client, attribute, letter):
    other = new_client().server_side
    setattr(other, attribute, True)
    assert _fields(client.call("CLIENT", "LIST", "ID", other.id)[:-1])["flags"] == letter


def test_list_by_type_and_id(listed, client, new_client):
    replica, other = new_client(), new_client()
    replica.server_side.is_replica = True
    assert [line["id"] for line in listed()] == ["1", "2", "3"]
    assert [line["id"] for line in listed("TYPE", "REPLICA")] == [str(replica.server_side.id)]
    assert [line["id"] for line in listed("TYPE", "slave")] == [str(replica.server_side.id)]
    assert [line["id"] for line in listed("TYPE", "normal")] == ["1", "3"]
    assert [line["id"] for line in listed("ID", 3, 99, 1)] == ["3", "1"]
    assert other.call("CLIENT", "ID") == 3


def test_list_is_verbatim_text_in_resp3(client):
    client.call("HELLO", 3)
    assert client.raw("CLIENT", "LIST").startswith(b"=")


def test_setinfo_refuses_what_would_break_the_line(client):
    assert (
        client.error("CLIENT", "SETINFO", "lib-name", "a b")
        == "ERR lib-name cannot contain spaces, newlines or special characters."
    )
    assert client.error("CLIENT", "SETINFO", "colour", "red") == "ERR Unrecognized option 'colour'"
    client.call("CLIENT", "SETINFO", "lib-name", "x")
    client.call("CLIENT", "SETINFO", "lib-name", "")
    assert b"lib-name= " in client.call("CLIENT", "INFO")


class TestKill:
    def test_by_address_even_oneself(self, client):
        assert client.raw("CLIENT", "KILL", "127.0.0.1:1") == b"+OK\r\n"
        assert client.transport.closed
        assert client.server_side.closing

    def test_filters_must_all_fit(self, client, new_client):
        other = new_client()
        assert client.call("CLIENT", "KILL", "ID", other.server_side.id, "TYPE", "replica") == 0
        assert not other.transport.closed
        assert (
            client.call("CLIENT", "KILL", "ID", other.server_side.id, "TYPE", "normal", "USER", "default")
            == 1
        )
        assert other.transport.closed

    def test_skipme_is_the_default(self, client, new_client):
        other = new_client()
        assert client.call("CLIENT", "KILL", "LADDR", "127.0.0.1:2") == 1
        assert other.transport.closed
        assert not client.transport.closed
        other = new_client()
        assert client.call("CLIENT", "KILL", "ADDR", "127.0.0.1:1", "SKIPME", "no") == 2
        assert other.transport.closed
        assert client.transport.closed

    def test_by_age(self, client, new_client, advance):
        old = new_client()
        advance(10_000)
        young = new_client()
        young.server_side.created_ms += 10_000
        assert client.call("CLIENT", "KILL", "MAXAGE", 10) == 1
        assert old.transport.closed
        assert not young.transport.closed
        assert client.error("CLIENT", "KILL", "MAXAGE", 0) == "ERR maxage should be greater than 0"


class TestReply:
    def test_off_and_on(self, client):
        assert client.raw("CLIENT", "REPLY", "OFF") is None
        assert client.raw("SET", "k", "v") is None
        assert client.raw("NOSUCH") is None
        assert client.raw("CLIENT", "REPLY", "SKIP") is None
        assert client.raw("PING") is None
        assert client.raw("CLIENT", "REPLY", "ON") == b"+OK\r\n"
        assert client.call("GET", "k") == b"v"

    def test_skip_holds_back_one_reply(self, client):
        assert client.raw("CLIENT", "REPLY", "SKIP") is None
        assert client.raw("SET", "k", "v") is None
        assert client.raw("PING") == b"+PONG\r\n"

    def test_the_reply_of_a_blocked_command_is_held_back_too(self, node, client):
        client.raw("CLIENT", "REPLY", "OFF")
        node.clients.block(client.server_side, Block(b"list", None, lambda: b"*-1\r\n", lambda: None))
        node.clients.unblock(client.server_side, b"+late\r\n")
        assert client.transport.sent == b""
        assert client.call("CLIENT", "REPLY", "ON") == b"OK"


class TestUnblock:
    @pytest.fixture
    def waiting(self, node, new_client):
        waiting = new_client()
        block = Block(b"list", None, lambda: b"*-1\r\n", lambda: None)
        node.clients.block(waiting.server_side, block)
        return waiting

    def test_as_if_the_time_were_out(self, client, waiting):
        assert client.call("CLIENT", "UNBLOCK", waiting.server_side.id) == 1
        assert waiting.transport.sent == b"*-1\r\n"
        assert client.call("CLIENT", "UNBLOCK", waiting.server_side.id) == 0

    def test_with_an_error(self, client, waiting):
        assert client.call("CLIENT", "UNBLOCK", waiting.server_side.id, "ERROR") == 1
        assert waiting.transport.sent == b"-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n"

    def test_not_a_client_blocked_by_a_pause(self, client, new_client):
        other = new_client()
        client.call("CLIENT", "PAUSE", 1000, "WRITE")
        assert other.raw("SET", "k", "v") is None
        assert client.call("CLIENT", "UNBLOCK", other.server_side.id) == 0


class TestPause:
    def test_writes_wait_and_reads_do_not(self, client, new_client):
        other = new_client()
        client.call("CLIENT", "PAUSE", 1000, "WRITE")
        assert other.raw("SET", "k", "v") is None
        assert other.server_side.blocked is not None
        assert client.call("GET", "k") is None
        assert client.raw("CLIENT", "UNPAUSE") == b"+OK\r\n"
        assert other.server_side.blocked is None
        assert other.transport.sent == b"+OK\r\n"

    def test_all_commands_wait_until_the_timeout(self, node, client, new_client, advance):
        other = new_client()
        client.call("CLIENT", "PAUSE", 1000)
        assert other.raw("PING") is None
        advance(999)
        node.timers.run_due(node.clock.now_ms)
        assert other.server_side.blocked is not None
        advance(1)
        node.timers.run_due(node.clock.now_ms)
        assert other.server_side.blocked is None

    def test_the_data_and_the_offset_stay_still(self, node, client, advance):
        """Who pauses a primary compares offsets with a replica, and switches."""
        node.replication.primary.open_backlog()
        client.call("SET", "k", "v", "PX", 100)
        client.call("HSET", "h", "f", 1, "g", 2)
        client.call("HPEXPIRE", "h", 100, "FIELDS", 1, "f")
        replica = type(client)(node)
        replica.raw("PSYNC", "?", -1)
        finish_syncs(node)
        client.call("CLIENT", "PAUSE", 30_000, "WRITE")
        node.replication.primary.flush()
        before = node.replication.offset()
        for _ in range(20):
            advance(1000)
            node.cron.expire(1.0)
            node.replication.primary.every_second()
            node.replication.primary.flush()
        assert (client.call("GET", "k"), client.call("HGET", "h", "f")) == (None, None)
        assert client.call("DBSIZE") == 2
        assert node.replication.offset() == before
        assert client.call("CLIENT", "UNPAUSE") == b"OK"
        node.cron.expire(1.0)
        node.replication.primary.flush()
        assert client.call("DBSIZE") == 1
        assert node.replication.offset() > before

    def test_a_second_pause_does_not_soften_the_first(self, node, client, new_client):
        client.call("CLIENT", "PAUSE", 1000, "WRITE")
        client.call("CLIENT", "PAUSE", 10, "WRITE")
        pause = node.clients.paused()
        assert pause.until_ms == node.clock.now_ms + 1000
        assert not pause.all_commands


def test_a_list_of_many_clients_is_made_in_slices(node, client, new_client, advance):
    others = [new_client() for _ in range(1000)]
    assert client.raw("CLIENT", "LIST") is None
    node.clients.remove(others.pop().server_side)
    while not client.transport.sent:
        assert others[0].call("PING") == b"PONG"
        advance(1)
        node.timers.run_due(node.clock.now_ms)
    size, _, text = client.transport.sent.partition(b"\r\n")
    assert int(size[1:]) == len(text) - 2
    lines = text[:-2].splitlines()
    assert [line.split()[0] for line in lines] == [
        b"id=%d" % each.server_side.id for each in (client, *others)
    ]
    assert b" flags=N " in lines[0]


def test_a_client_that_asks_while_the_list_is_made_is_not_idle(node, client, new_client, advance):
    others = [new_client() for _ in range(1000)]
    assert client.raw("CLIENT", "LIST") is None
    advance(3000)
    others[-1].call("PING")
    while not client.transport.sent:
        advance(1)
        node.timers.run_due(node.clock.now_ms)
    assert _fields(client.transport.sent.split(b"\n")[-3])["idle"] == "0"
