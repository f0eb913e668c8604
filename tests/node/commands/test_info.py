"""INFO: sections, their choice, and that what it reports is true."""

import gc
import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from node.client.blocks import Block
from node.client.lines import not_at_rest
from node.observe.info import Of
from waiting import wait_until

_HEAD = ["Server", "Clients", "Memory", "Persistence", "Threads", "Stats"]
_HEAD += ["Replication", "CPU", "Hotkeys", "Modules"]
_DEFAULT = [*_HEAD, "Errorstats", "Cluster", "Keyspace"]
_ALL = ["Server", "TLS", *_HEAD[1:], "Commandstats", "Errorstats", "Latencystats", "Cluster"]
_ALL += ["Cluster Info", "Scripting Engines", "Keyspace"]
_REFERENCE = Path(__file__).parents[2] / "fixtures" / "reference"


@pytest.fixture
def info(client):
    """Title → fields of the sections that INFO with these arguments reports."""

    def ask(*args: str) -> dict[str, dict[str, str]]:
        text = client.call("INFO", *args).decode()
        sections: dict[str, dict[str, str]] = {}
        for line in text.split("\r\n"):
            if line.startswith("# "):
                fields = sections[line[2:]] = {}
            elif line:
                name, _, value = line.partition(":")
                assert name not in fields or name == "module", f"{name} is told twice"  # a line for each
                fields[name] = value
        return sections

    return ask


@pytest.mark.parametrize(
    ("arguments", "titles"),
    [
        ([], _DEFAULT),
        (["default"], _DEFAULT),
        (["all"], _ALL),
        (["EVERYTHING"], _ALL),
        (["keyspace", "Server"], ["Server", "Keyspace"]),
        (["default", "commandstats"], [*_HEAD, "Commandstats", "Errorstats", "Cluster", "Keyspace"]),
        (["nosuch"], []),
        (["nosuch", "cpu"], ["CPU"]),
    ],
)
def test_sections(info, arguments, titles):
    assert list(info(*arguments)) == titles


def test_sections_are_parted_by_an_empty_line(client):
    text = client.call("INFO", "cluster", "keyspace")
    assert text == b"# Cluster\r\ncluster_enabled:0\r\n\r\n# Keyspace\r\n"


def test_it_is_verbatim_text_in_resp3(client):
    client.call("HELLO", 3)
    assert client.raw("INFO", "cluster").endswith(b"\r\ntxt:# Cluster\r\ncluster_enabled:0\r\n\r\n")


def _recorded(engine: str) -> dict[str, str]:
    """Field → title of its section."""
    recorded: dict[str, str] = {}
    for line in (_REFERENCE / f"info-fields-{engine}.txt").read_text().splitlines():
        if line.startswith("# "):
            title = line[2:]
        else:
            recorded[line] = title
    return recorded


_COMES_AND_GOES = {"Commandstats", "Latencystats", "Errorstats", "Keyspace"}


@pytest.mark.parametrize("engine", ["redis-7.0.15", "redis-8.8", "valkey-9.1"])
def test_every_field_of_redis_and_valkey_is_reported(info, engine):
    reported = {name for fields in info("all").values() for name in fields}
    recorded = {name for name, title in _recorded(engine).items() if title not in _COMES_AND_GOES}
    assert recorded - reported == set()


def test_fields_that_redis_has_stand_in_its_sections(info):
    """A field that a real server has may be missing here, but not be reported elsewhere."""
    recorded = _recorded("valkey-9.1") | _recorded("redis-8.8")
    reported = {name: title for title, fields in info("all").items() for name in fields}
    assert {n: t for n, t in reported.items() if recorded.get(n, t) != t} == {}


def test_keyspace(info, client):
    client.call("MSET", "a", 1, "b", 2)
    client.call("PEXPIRE", "a", 100_000)
    client.call("SELECT", 3)
    client.call("HSET", "h", "a", 1, "b", 2)
    client.call("HEXPIRE", "h", 100, "FIELDS", 2, "a", "b")
    reported = info("keyspace")["Keyspace"]
    assert list(reported) == ["db0", "db3"]
    assert reported["db3"] == "keys=1,expires=0,avg_ttl=0,subexpiry=1"
    keys, expires, ttl, hashes = reported["db0"].split(",")
    assert (keys, expires, hashes) == ("keys=2", "expires=1", "subexpiry=0")
    assert 90_000 < int(ttl.removeprefix("avg_ttl=")) <= 100_000
    client.call("HPERSIST", "h", "FIELDS", 2, "a", "b")
    assert info("keyspace")["Keyspace"]["db3"].endswith(",subexpiry=0")


def test_commands_and_errors_are_counted_until_resetstat(info, client):
    client.call("GET", "k")
    client.call("get", "k")
    client.call("CLIENT", "ID")
    client.error("NOSUCH")
    client.error("HELLO", 9)
    reported = info("commandstats", "errorstats", "stats")
    assert reported["Commandstats"]["cmdstat_get"].startswith("calls=2,usec=")
    assert reported["Commandstats"]["cmdstat_client|id"].startswith("calls=1,usec=")
    assert reported["Errorstats"] == {"errorstat_ERR": "count=1", "errorstat_NOPROTO": "count=1"}
    assert reported["Stats"]["keyspace_misses"] == "2"
    assert reported["Stats"]["total_error_replies"] == "2"
    client.call("CONFIG", "RESETSTAT")
    reported = info("commandstats", "errorstats", "stats")
    assert "cmdstat_get" not in reported["Commandstats"]
    assert reported["Errorstats"] == {}
    assert reported["Stats"]["keyspace_misses"] == "0"


def test_clients(info, node, new_client):
    replica, waiting = new_client(), new_client()
    replica.server_side.is_replica = True
    node.clients.block(waiting.server_side, Block(b"list", 2**60, lambda: b"", lambda: None))
    reported = info("clients")["Clients"]
    assert reported["connected_clients"] == "2"
    assert reported["blocked_clients"] == "1"
    assert reported["clients_in_timeout_table"] == "1"
    assert reported["maxclients"] == "10000"


def test_a_client_that_waits_for_the_end_of_a_pause_is_blocked(info, client, new_client):
    client.call("CLIENT", "PAUSE", 1000, "WRITE")
    new_client().raw("SET", "k", "v")
    assert info("clients")["Clients"]["blocked_clients"] == "1"
    client.call("CLIENT", "UNPAUSE")
    assert info("clients")["Clients"]["blocked_clients"] == "0"


def test_a_pause_is_reported_with_its_reason(info, client, node):
    def pause() -> list[str]:
        reported = info("clients")["Clients"]
        return [
            reported["paused_reason"],
            reported["paused_actions"],
            reported["paused_timeout_milliseconds"],
        ]

    assert pause() == ["none", "none", "0"]
    client.call("CLIENT", "PAUSE", 50_000, "WRITE")
    reason, actions, left_ms = pause()
    assert (reason, actions) == ("client_pause", "write")
    assert 40_000 < int(left_ms) <= 50_000
    node.clients.pause("failover", node.clock.now_ms + 90_000, all_commands=False)
    assert pause()[:2] == ["failover_in_progress", "write"]
    node.clients.unpause("failover")
    assert pause()[0] == "client_pause"
    client.call("CLIENT", "UNPAUSE")
    assert pause() == ["none", "none", "0"]


def test_hashes_with_an_expired_field_are_stale(info, client):
    def stale() -> str:
        return str(info("stats")["Stats"]["expired_keys_with_volatile_items_stale_perc"])

    client.call("HSETEX", "later", "EX", 1000, "FIELDS", 1, "f", 1)
    assert stale() == "0.00"
    client.call("HSETEX", "soon", "PX", 50, "FIELDS", 1, "f", 1)
    wait_until(lambda: stale() == "50.00", "its time is over")


def test_the_memory_of_lua_is_that_of_the_scripting_engine(info, client):
    client.call("EVAL", "return 1", 0)
    reported = info("memory", "scriptingengines")
    used = reported["Scripting Engines"]["engines_total_used_memory"]
    assert used == reported["Memory"]["used_memory_vm_total"] != "0"
    assert f",used_memory={used}," in reported["Scripting Engines"]["engine_0"]


def test_the_main_thread_is_active_while_it_uses_the_processor(info):
    reported = {name: float(value) for name, value in info("cpu")["CPU"].items()}
    used_s = reported["used_cpu_sys_main_thread"] + reported["used_cpu_user_main_thread"]
    assert reported["used_active_time_main_thread"] == pytest.approx(used_s)


def test_thousands_of_clients_are_asked_incrementally(info, node, new_client, monkeypatch):
    """To ask 5,000 took as long as 500 commands, for every look of a dashboard."""
    asked = []

    def spy(clients):
        asked.extend(clients)
        return not_at_rest(clients)

    monkeypatch.setattr("node.observe.client_buffers.not_at_rest", spy)
    clients = [new_client() for _ in range(3000)]
    clients[1].server_side.is_replica = True
    for client, size in zip(clients, (1000, 50), strict=False):
        client.transport.full = True
        client.server_side.send(b"x" * size)
    info("default")
    assert not asked
    for step in range(1, 11):
        for work in node.cron.every_round:
            work()
        assert len(asked) <= 301 * step
    reported = info("clients", "memory")
    assert reported["Clients"]["connected_clients"] == "3000"  # with the one that asks
    assert reported["Clients"]["client_recent_max_output_buffer"] == "1000"
    assert (reported["Memory"]["mem_clients_normal"], reported["Memory"]["mem_clients_slaves"]) == (
        "1000",
        "50",
    )


def test_replication_takes_memory(info, client, node):
    assert info("memory")["Memory"]["mem_replication_backlog"] == "0"
    node.replication.primary.open_backlog()
    client.call("SET", "k", "v" * 1000)
    node.replication.primary.flush()
    reported = info("memory")["Memory"]
    assert int(reported["mem_replication_backlog"]) > 1000
    assert reported["mem_total_replication_buffers"] == reported["mem_replication_backlog"]


@pytest.mark.usefixtures("nothing_waits")
def test_what_is_freed_in_the_background_is_counted(info, client, node):
    client.call("MSET", "a", 1, "b", 2)
    client.call("FLUSHALL", "ASYNC")
    assert info("memory")["Memory"]["lazyfree_pending_objects"] == "2"
    node.lazyfree.work(1.0)
    reported = info("memory")["Memory"]
    assert (reported["lazyfree_pending_objects"], reported["lazyfreed_objects"]) == ("0", "2")


def test_memory(info, client):
    gc.collect()  # what other tests have left would be freed meanwhile, and count as less than nothing
    client.node.memory.started()
    client.call("SET", "k", b"x" * (2 << 20))
    reported = info("memory")["Memory"]
    used, rss = int(reported["used_memory"]), int(reported["used_memory_rss"])
    assert 2 << 20 < used <= rss < 1 << 32
    assert int(reported["used_memory_peak"]) >= used
    assert reported["used_memory_human"].endswith("M")
    assert int(reported["used_memory_overhead"]) + int(reported["used_memory_dataset"]) == used


def test_a_value_beyond_63_bits(info, client):
    client.call("CONFIG", "SET", "maxmemory", 2**64 - 1)
    assert info("memory")["Memory"]["maxmemory"] == str(2**64 - 1)


def test_server(info, node):
    reported = info("server")["Server"]
    assert reported["redis_version"] == "8.8.0"
    assert (reported["server_name"], reported["valkey_version"]) == ("shoal", "9.1.0")
    assert reported["redis_mode"] == "standalone"
    assert reported["run_id"] == node.identity.run_id
    assert len(reported["run_id"]) == 40
    assert reported["listener0"] == "name=tcp,bind=*,bind=-::*,port=6379"


def test_services_add_sections_and_fields(info, node):
    """A field is a line: its name, and where its value comes from."""
    weather = SimpleNamespace(rain_mm=7, wind=None)
    node.info.add(
        "weather",
        {
            "sky": "blue",
            "rain": Of(weather, "rain_mm"),
            "wind": lambda: weather.wind,
            "sun": lambda: weather.rain_mm < 5,
            "warmth": lambda: 21.456,
            "place": b"here",
        },
        first=lambda: setattr(weather, "rain_mm", weather.rain_mm - 2),
    )
    node.info.add("weather", lambda: [("cloud0", "grey"), ("clouds", 1)])
    before = {"sky": "blue", "rain": "5", "sun": "0", "warmth": "21.46", "place": "here"}
    assert info()["Weather"] == {**before, "cloud0": "grey", "clouds": "1"}
    weather.wind = -3
    assert list(info("weather")["Weather"].items())[:4] == [
        ("sky", "blue"), ("rain", "3"), ("wind", "-3"), ("sun", "1"),
    ]  # fmt: skip
    assert dict(node.info.fields("weather"))["wind"] == -3


def test_a_field_of_an_attribute_that_is_not_there_is_refused(node):
    with pytest.raises(AttributeError):
        node.info.add("weather", {"sky": Of(node.stats, "no_such")})


def test_a_path_that_is_no_utf8_is_reported_as_it_is(client, node):
    node.info.add("server", {"folder": lambda: os.fsdecode(b"/t\xff")})
    assert b"folder:/t\xff\r\n" in client.call("INFO", "server")


def test_a_client_that_sent_something_lately_is_active(info, node, new_client):
    other = new_client()
    assert info("clients")["Clients"]["active_clients"] == "2"
    other.server_side.last_seen_ms -= 600
    node.clock.now_ms += 200
    assert info("clients")["Clients"]["active_clients"] == "1"


def test_keys_that_the_timer_removes_are_distinguished(info, client, node):
    client.call("SET", "a", 1, "PX", 1)
    client.call("SET", "b", 1, "PX", 1)
    client.call("HSET", "h", "f", 1, "g", 2)
    client.call("HPEXPIRE", "h", 1, "FIELDS", 1, "f")
    node.clock.now_ms += 10
    assert client.call("GET", "a") is None
    node.cron.expire(1.0)
    reported = info("stats")["Stats"]
    assert (reported["expired_keys"], reported["expired_keys_active"]) == ("2", "1")
    assert (reported["expired_subkeys"], reported["expired_subkeys_active"]) == ("1", "1")
