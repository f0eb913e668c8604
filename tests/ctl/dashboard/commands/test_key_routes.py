"""The key browser's requests, on real nodes of Shoal, Redis and Valkey."""

import json
import os
import subprocess
import sys
import tracemalloc
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from itertools import islice
from pathlib import Path
from typing import Any

import pytest
import redis
import trio

from ctl.core.execute.connect import redirects
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.read.gather import gather
from ctl.core.plan.optional_types import TYPES
from ctl.dashboard.commands.key_routes import KeyRoutes
from ctl.dashboard.execute.keys import connection, documents, edits, scan, series, session, values
from ctl.dashboard.plan.notation import VALUE_BYTES, escape, unescape
from ctl.errors import CtlError
from ctl.snapshot import Address, ClusterSnapshot
from ctl.text import json_text
from gossip.slots import database_slot
from programs import server_program
from random_commands import Generator
from random_commands.table import FAMILIES
from seeded import slow_after
from shoal.testing import Cluster, Node
from waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.costly

SERVERS = ["shoal", "redis-server", "redis-8/redis-server", "valkey-9/valkey-server"]
CONFIG = {"cluster-node-timeout": 120_000, "repl-diskless-sync-delay": 0, "maxmemory-policy": "allkeys-lru"}


class Page:
    """Sends what the page would. Its snapshot is never renewed, so any change makes it out of date."""

    def __init__(self, cluster: Cluster, user: str | None = None) -> None:
        self.cluster = cluster
        self._credentials = Credentials(user, user)
        snapshot = trio.run(self._snapshot)
        self._routes = KeyRoutes(self._fleet, lambda: snapshot)
        self.node = cluster.primary_of("k")

    def _fleet(self) -> Fleet:
        return Fleet(self._credentials, timeout_s=TIMEOUT_S, needs_info=False)

    async def _snapshot(self) -> ClusterSnapshot:
        async with self._fleet() as fleet:
            return await gather(fleet, [Address(node.host, node.port) for node in self.cluster.nodes])

    def call(self, line: str, *more: Any) -> Any:
        return self.node.call(*line.split(), *more)

    def ask(self, what: str, **fields: str) -> Any:
        return trio.run(self._routes.answer, what, {"key": "k", **fields})

    def search(self, **fields: str) -> tuple[set[str], Any]:
        """The names found until the search ends or stalls, and the last reply."""
        names: set[str] = set()
        while True:
            reply = self.ask("scan", **fields)
            names |= names_in(reply)
            fields["cursor"] = reply["cursor"]
            if reply["stalled"] or not reply["cursor"]:
                return names, reply

    def elements(self, **fields: str) -> Iterator[Any]:
        """The rows of all pages."""
        at = ""
        while at is not None:
            page = self.ask("read", at=at, **fields)["page"]
            yield from page["rows"]
            at = page["next"]

    def rows(self, **fields: str) -> list[list[str]]:
        assert len(self.ask("read", **fields)["page"]["rows"]) < 200
        return [[cell["text"] for cell in row["cells"]] for row in self.elements(**fields)]

    def plan(self, action: str, **fields: str) -> Any:
        """Plans an edit of the key, or of its first row."""
        view = self.ask("read", **fields)
        seen = view["page"]["rows"][0] if action in ("set", "remove") else view
        target = {
            "version": seen.get("version", ""),
            "element": seen.get("element", ""),
            "type": view["type"],
        }
        return self.ask("plan", action=action, **{**target, **fields})

    def edit(self, action: str, **fields: str) -> None:
        self.ask("run", number=self.plan(action, **fields)["number"])

    def fill(self) -> set[str]:
        names = set()
        for tag in "abck":
            some = [f"{{{tag}}}{number}" for number in range(300)]
            self.cluster.primary_of(tag).call("MSET", *(each for name in some for each in (name, "v")))
            names.update(some)
        return names


def names_in(reply: Any) -> set[str]:
    return {key["name"] for key in reply["keys"]}


def emptied(cluster: Cluster) -> Page:
    for node in cluster.primaries:
        node.call("FLUSHALL")
    return Page(cluster)


@pytest.fixture(autouse=True)
def _slow_nodes_are_not_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session, "PATIENCE_S", TIMEOUT_S)
    monkeypatch.setattr(connection, "TIMEOUT_S", TIMEOUT_S)


@pytest.fixture(scope="module")
def our_cluster() -> Iterator[Cluster]:
    with Cluster(shards=2, replicas=0, proxy=True, config=CONFIG) as cluster:
        yield cluster


@pytest.fixture(scope="module", params=slow_after(1, SERVERS))
def any_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    config = {**CONFIG, "hash-max-listpack-entries": 128}
    with Cluster(shards=2, replicas=0, server=server_program(request.param), config=config) as cluster:
        yield cluster


@pytest.fixture
def page(any_cluster: Cluster) -> Page:
    return emptied(any_cluster)


@pytest.fixture
def ours(our_cluster: Cluster) -> Page:
    return emptied(our_cluster)


def test_keys_are_found_by_pattern_and_type(page: Page) -> None:
    names = page.fill()
    odd = [b"", b"\xff\0", b"\\xff", b"<b>"]
    for name in odd:
        page.cluster.primary_of(name).call("RPUSH", name, name.hex())
        assert page.rows(key=escape(name)) == [["0", name.hex()]]
    assert len(page.ask("scan")["keys"]) < 200
    assert page.search()[0] == names | set(map(escape, odd))
    assert page.search(type="list")[0] == set(map(escape, odd))
    assert page.search(pattern=r"\xff*")[0] == {r"\xff\x00"}
    assert page.search(pattern="<b>")[0] == {"<b>"}
    assert not page.search(pattern="<b>", type="hash")[0]


def test_a_search_is_read_as_a_name_too(ours: Page) -> None:
    model = rb"App\Models\User"
    for name in (b"user[1]", b"user1", b"list[", b"dir\\", rb"C:\x64", b"App*", model, rb"Lib\_Base"):
        ours.cluster.primary_of(name).call("SET", name, 1)
        ours.call("HSET k", name, 1)
        ours.call("SADD {k}set", name)
    for typed, names in {
        "user[1]": [b"user1", b"user[1]"],
        r"user\[1\]": [b"user[1]"],
        "list[": [b"list["],
        r"App\*": [b"App*", model],
        r"Lib\_*": [rb"Lib\_Base"],
        "dir\\": [b"dir\\"],
        r"C:\x64": [rb"C:\x64"],
        **{each: [model] for each in (model.decode(), escape(model), r"App\Models\*", r"*\User")},
    }.items():
        expected = list(map(escape, names))
        assert sorted(ours.search(pattern=typed)[0]) == expected
        for key in ("k", "{k}set"):
            assert sorted(row["element"] for row in ours.elements(key=key, match=typed)) == expected


def without_dangerous(cluster: Cluster) -> Page:
    for node in cluster.nodes:
        node.call("ACL", "SETUSER", "app", "on", ">app", "~*", "+@all", "-@dangerous")
    return Page(cluster, "app")


def test_a_user_without_info_lists_reads_and_edits(page: Page) -> None:
    names, user = page.fill(), without_dangerous(page.cluster)
    found, last = user.search()
    assert (found, last["databases"]) == (names, {0: len(names)})
    page.call("SADD k", *names)
    assert {name for [name] in user.rows()} == names
    user.edit("remove")
    assert page.call("SCARD k") == len(names) - 1


def test_a_user_without_info_finds_unsharded_databases(ours: Page) -> None:
    with redis.Redis("127.0.0.1", port=ours.cluster.proxy_port, db=3) as client:
        client.mset({"a": 1, "b": 2})
    user = without_dangerous(ours.cluster)
    found, last = user.search(db="3")
    assert (found, last["missing"], last["databases"]) == ({"a", "b"}, [], {3: 2})
    assert user.ask("read", db="3", key="a")["slot"] == database_slot(3)


def test_a_rare_pattern_returns_with_its_progress(ours: Page, monkeypatch: pytest.MonkeyPatch) -> None:
    ours.fill()
    monkeypatch.setattr(scan, "WORK_S", 0)
    reply = ours.ask("scan", pattern="*none*")
    assert reply["cursor"]
    assert 0 < reply["examined"] < 100


@pytest.mark.slow
def test_a_half_moved_slot_is_listed_read_and_edited(any_cluster: Cluster) -> None:
    """The slot moves there and back, so that its target is once scanned before its source."""
    for _ in range(2):
        check_move(emptied(any_cluster))


@contextmanager
def half_moved(page: Page, moved: int = 150) -> Iterator[tuple[Node, Node]]:
    """Moves some of the keys that `fill` puts in the slot of `k`, and the rest on exit."""
    source, slot = page.cluster.primary_of("k"), page.cluster.slot_of("k")
    [target] = [node for node in page.cluster.primaries if node.port != source.port]
    target.call("CLUSTER", "SETSLOT", slot, "IMPORTING", source.node_id)
    source.call("CLUSTER", "SETSLOT", slot, "MIGRATING", target.node_id)
    migrate = ("MIGRATE", target.host, target.port, "", 0, 60_000, "KEYS")
    source.call(*migrate, *(f"{{k}}{number}" for number in range(moved)))
    try:
        yield source, target
    finally:
        source.call(*migrate, *(f"{{k}}{number}" for number in range(moved, 300)))
        for node in (target, source):
            node.call("CLUSTER", "SETSLOT", slot, "NODE", target.node_id)
        page.cluster.settle()


def check_move(page: Page) -> None:
    names, first = page.fill(), page.ask("scan")
    with half_moved(page) as (source, target):
        assert page.search()[0] == names
        for key, node in (("{k}0", target), ("{k}299", source)):
            page.edit("set", key=key, value="new")
            assert page.rows(key=key) == [["new"]]
            assert page.ask("read", key=key)["node"] == f"{node.host}:{node.port}"
    assert names_in(first) | page.search(cursor=first["cursor"])[0] == names


def test_a_key_that_moves_while_it_is_listed_has_a_type(ours: Page, monkeypatch: pytest.MonkeyPatch) -> None:
    async def moving(*arguments: Any, asking: bool) -> Any:
        monkeypatch.setattr(scan, "send", redirects.send)
        await trio.to_thread.run_sync(stack.enter_context, half_moved(ours))
        return await redirects.send(*arguments, asking=asking)

    ours.fill()
    monkeypatch.setattr(scan, "send", moving)
    monkeypatch.setattr(scan, "WORK_S", TIMEOUT_S)
    with ExitStack() as stack:
        assert {key["type"] for key in ours.ask("scan", pattern="{k}?")["keys"]} == {"string"}


def test_a_paused_search_tells_two_moves_of_a_slot_apart(ours: Page, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scan, "WORK_S", 0)  # so that a request ends with the pass on the source
    monkeypatch.setattr(scan, "COUNT_MIN", 500)
    names, found, cursor = ours.fill(), set(), ""
    with half_moved(ours):
        while not (cursor and scan.Cursor.parse(cursor).half_done):
            reply = ours.ask("scan", cursor=cursor)
            found, cursor = found | names_in(reply), reply["cursor"]
    with half_moved(ours, moved=1):
        found |= ours.search(cursor=cursor)[0]
    assert found == names


@pytest.mark.slow
@pytest.mark.parametrize("server", slow_after(1, SERVERS[:2]))
def test_a_dead_shard_is_reported_and_scanned_after_its_failover(server: str) -> None:
    config = {**CONFIG, "cluster-replica-no-failover": "yes"}  # the test decides when the shard returns
    with Cluster(shards=2, replicas=1, server=server_program(server), config=config) as cluster:
        page = Page(cluster)
        page.call("SADD k", *(f"m{number}" for number in range(300)))
        names = page.fill() | {"k"}
        [replica] = cluster.replicas_of("k")
        wait_until(lambda: replica.call("DBSIZE") == page.call("DBSIZE"))
        first, at = page.ask("scan"), page.ask("read")["page"]["next"]
        page.node.kill()
        found, last = page.search(cursor=first["cursor"])
        assert found == {name for name in names if name.startswith("{a}")}
        assert last["stalled"]
        assert f"slots 0-8191 on 127.0.0.1:{page.node.port}" in last["missing"][0]
        with pytest.raises(CtlError, match="does not answer"):
            page.ask("read")
        replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
        wait_until(lambda: b"cluster_state:ok" in replica.call("CLUSTER", "INFO"))
        for seen, cursor in ((found, last["cursor"]), (names_in(first), first["cursor"])):
            rest, end = page.search(cursor=cursor)
            assert (seen | rest, end["missing"]) == (names, [])
        with pytest.raises(CtlError, match="has moved"):
            page.ask("read", at=at)


def test_collections_are_read_in_pages(page: Page) -> None:
    items = [f"m{number:03}" for number in range(300)]
    numbered = [[str(number), item] for number, item in enumerate(items)]
    flat = [each for pair in numbered for each in pair]
    page.call("RPUSH {k}l", *items)
    page.call("SADD {k}s", *items)
    page.call("HSET {k}h", *flat)
    page.call("ZADD {k}z", *flat)
    page.call("EVAL", "for i = 1, 250 do redis.call('XADD', KEYS[1], i, 'n', i) end", 1, "k")
    assert page.rows(key="{k}l") == numbered
    assert {item for [item] in page.rows(key="{k}s")} == set(items)
    assert dict(page.rows(key="{k}h")) == dict(numbered)
    assert page.rows(key="{k}h", match="27[7]") == [["277", "m277"]]
    for key, name, rows in (("{k}h", "277", [["277", "m277"]]), ("{k}s", "m277", [["m277"]])):
        page.call("CONFIG RESETSTAT")
        assert (page.rows(key=key, match=name), page.rows(key=key, match="absent")) == (rows, [])
        assert b"scan" not in page.call("INFO commandstats")
    assert page.rows(key="{k}z") == [[rank, item, rank] for rank, item in numbered]
    assert page.rows() == [[f"{number}-0", "n", str(number)] for number in range(250, 0, -1)]


def check_edits(page: Page, create: str, conflict: str) -> None:
    page.call(create)
    page.call("PEXPIREAT k", 2**45)
    page.edit("set", value="7")
    assert (page.rows()[0][-1], page.call("PEXPIRETIME k")) == ("7", 2**45)
    plan = page.plan("set", value="8")
    for line in conflict.split(";"):
        page.call(line)
    with pytest.raises(CtlError, match="has changed"):
        page.ask("run", number=plan["number"])
    assert page.rows()[0][-1] == "9"
    page.edit("expire", value="5000")
    assert 4000 < page.call("TTL k") <= 5000
    page.edit("expire")
    assert page.call("TTL k") == -1
    page.edit("remove" if page.ask("read")["can_remove"] else "delete")
    assert page.rows() == []
    page.call("DEL k")


def test_edits_keep_the_ttl_and_refuse_a_changed_value(page: Page) -> None:
    check_edits(page, "SET k 1", "SET k 9 KEEPTTL")
    check_edits(page, "HSET k f 1", "HSET k f 9")
    check_edits(page, "RPUSH k 1", "LSET k 0 9")
    check_edits(page, "SADD k 1", "SADD k 9;SREM k 7")
    check_edits(page, "ZADD k 1 m", "ZADD k 9 m")
    if all(page.call("COMMAND INFO ARSET VADD")):
        check_edits(page, f"ARSET k {2**64 - 5} 1", f"ARSET k {2**64 - 5} 9")
        check_edits(page, "VADD k VALUES 2 1 2 e", "VSETATTR k e 9")
    page.call("XADD k 1 f v")
    page.edit("remove")
    assert page.call("XLEN k") == 0


@pytest.mark.quick
def test_documents_and_series_are_edited(ours: Page) -> None:
    check_edits(ours, r'JSON.SET k $ {"a\"].*\\":1}', "JSON.SET k $.* 9")
    check_edits(ours, f"TS.ADD k {2**62 + 1} 1", f"TS.ADD k {2**62 + 1} 9 ON_DUPLICATE LAST")


@pytest.mark.parametrize(("field", "expected"), [("f", b"theirs"), ("other", b"ours")])
def test_a_write_just_before_the_transaction_is_kept(
    ours: Page, monkeypatch: pytest.MonkeyPatch, field: str, expected: bytes
) -> None:
    ours.call("HSET k f 1")
    commit = edits._commit

    async def late(*arguments: Any) -> bool:
        monkeypatch.setattr(edits, "_commit", commit)
        ours.call(f"HSET k {field} theirs")
        return await commit(*arguments)

    monkeypatch.setattr(edits, "_commit", late)
    with pytest.raises(CtlError, match="has changed") if field == "f" else nullcontext():
        ours.edit("set", value="ours")
    assert ours.call("HMGET k f", field) == [expected, b"theirs"]


def test_a_key_that_changes_constantly(ours: Page, monkeypatch: pytest.MonkeyPatch) -> None:
    commit = edits._commit

    async def late(*arguments: Any) -> bool:
        ours.call("XADD k * f v")
        return await commit(*arguments)

    monkeypatch.setattr(edits, "_commit", late)
    ours.call("XADD k 1 f v")
    ours.edit("remove")
    assert ours.call("XRANGE k 1 1") == []
    ours.edit("expire", value="5000")
    assert ours.call("TTL k") > 0
    ours.edit("delete")
    assert not ours.call("EXISTS k")


def test_viewing_is_not_an_access(ours: Page) -> None:
    ours.call("SET k v")
    ours.call("RESTORE k 0", ours.call("DUMP k"), "REPLACE", "IDLETIME", 5000)
    assert ours.rows() == [["v"]]
    assert ours.call("OBJECT IDLETIME k") > 4000


def test_a_field_keeps_its_ttl(ours: Page) -> None:
    ours.call(f"HSETEX k PXAT {2**45} FIELDS 1 f 1")
    ours.edit("set", value=r"\x00\xff\\", escaped="yes")
    assert (ours.call("HGET k f"), ours.call("HPEXPIRETIME k FIELDS 1 f")) == (b"\0\xff\\", [2**45])


def test_a_document_that_is_replaced_keeps_its_ttl(ours: Page) -> None:
    ours.call("JSON.SET k $ [1]")
    ours.call("PEXPIREAT k", 2**45)
    ours.edit("set", element="$", version=ours.ask("read")["page"]["parent"]["version"], value="[2]")
    assert (ours.call("JSON.GET k"), ours.call("PEXPIRETIME k")) == (b"[2]", 2**45)


def test_only_the_latest_plan_runs_and_only_once(ours: Page) -> None:
    ours.call("SET k 1")
    older, newer = ours.plan("delete"), ours.plan("expire", value="5000")
    with pytest.raises(CtlError, match="not the latest"):
        ours.ask("run", number=older["number"])
    ours.ask("run", number=newer["number"])
    with pytest.raises(CtlError, match="not the latest"):
        ours.ask("run", number=newer["number"])


@pytest.mark.parametrize(("kind", "value"), [("RPUSH", "it's $HOME é"), ("SADD", r"""-\x00'"%s\\""")])
def test_the_equivalent_command_does_the_same(ours: Page, kind: str, value: str) -> None:
    with redis.Redis.from_url(ours.cluster.proxy_url, db=3) as client:
        client.execute_command(kind, "k", "old")
    command = ours.plan("set", db="3", value=value, escaped="yes")["command"]
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment = {**os.environ, "PATH": path, "SHOAL_DIR": str(ours.cluster.directory)}
    subprocess.run(["sh", "-c", command], env=environment, check=True, stdin=subprocess.DEVNULL)
    assert [row[-1] for row in ours.rows(db="3")] == [value]


def test_an_unsharded_database_is_on_one_node(ours: Page) -> None:
    with redis.Redis.from_url(ours.cluster.proxy_url, db=3) as client:
        client.mset({"a": 1, "b": 2})
        assert (ours.search(db="3")[0], ours.search()[0]) == ({"a", "b"}, set())
        assert ours.ask("read", db="3", key="a")["slot"] == database_slot(3)
        ours.edit("delete", db="3", key="a")
        assert client.keys() == [b"b"]


@pytest.mark.guarantee
def test_a_restricted_user_is_told_what_is_refused(page: Page) -> None:
    def restricted(*rules: str) -> Page:
        for node in page.cluster.nodes:
            node.call("ACL", "SETUSER", "u", "reset", "on", ">u", "~k", "+@all", *rules)
        return Page(page.cluster, "u")

    page.call("MSET k 1 {k}secret 2")
    user = restricted("-memory")
    assert (user.rows(), user.ask("read")["memory_bytes"]) == ([["1"]], None)
    assert user.search()[0] == {"k", "{k}secret"}
    with pytest.raises(CtlError, match="NOPERM"):
        user.ask("read", key="{k}secret")
    for rule in ("-set", "-multi", "-watch"):
        with pytest.raises(CtlError, match="NOPERM"):
            restricted(rule).edit("set", value="2")
    assert page.call("GET k") == b"1"
    assert "NOPERM" in restricted("-scan").search()[1]["missing"][0]


def test_a_long_string_is_paged_between_characters_and_cannot_be_edited(ours: Page) -> None:
    ours.call("SET k", "€" * VALUE_BYTES)
    assert "".join(text for [text] in ours.rows()) == "€" * VALUE_BYTES
    assert ours.ask("read")["page"]["rows"][0]["version"] is None
    ours.call("SET k", "x" * VALUE_BYTES)
    plan = ours.plan("set", value="short")
    ours.call("APPEND k y")
    with pytest.raises(CtlError, match="has changed"):
        ours.ask("run", number=plan["number"])


@pytest.mark.slow
def test_huge_elements_and_names_take_little_memory(ours: Page) -> None:
    huge = b"x" * 20_000_000
    ours.call("RPUSH k", huge)
    ours.call("HSET {k}h f", huge)
    ours.call("JSON.SET {k}j $", b'["%s"]' % huge)
    ours.call("SET", b"{k}" + huge, 1)
    assert ours.ask("read")["page"]["withheld"]
    tracemalloc.start()
    try:
        for key in ("k", "{k}h", "{k}j"):
            [row] = ours.ask("read", key=key, force="yes")["page"]["rows"]
            assert (row["version"], row["cells"][1]["size_bytes"]) == (None, len(huge))
        assert len(ours.search()[0]) == 4
        assert tracemalloc.get_traced_memory()[1] < len(huge) / 4
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("add", ["RPUSH k", "SADD k"])
def test_a_huge_element_among_small_ones_is_noticed(page: Page, add: str) -> None:
    page.call(add, *(f"m{number:020}" for number in range(5000)))
    assert not page.ask("read")["page"]["withheld"]
    page.call(add, bytes(20_000_000))
    assert page.ask("read")["page"]["withheld"]


def test_wide_stream_entries_make_short_pages(ours: Page) -> None:
    for fields in (1000, 1000, 1000, 1005):
        ours.call("XADD k *", *range(2 * fields))
    assert [row[-1] for row in ours.rows()] == ["5 more fields", "1999", "1999", "1999"]
    assert [bool(row["version"]) for row in ours.ask("read")["page"]["rows"]] == [False, True, True]


def test_children_that_cannot_be_read_are_reported(ours: Page, monkeypatch: pytest.MonkeyPatch) -> None:
    ours.call("JSON.SET k $ [1,2,3]")
    read = documents._rows

    async def shrinking(*arguments: Any) -> Any:
        ours.call("JSON.ARRPOP k")
        return await read(*arguments)

    monkeypatch.setattr(documents, "_rows", shrinking)
    assert "missing" in ours.ask("read")["page"]["note"]


def test_a_document_is_read_one_level_at_a_time(ours: Page, monkeypatch: pytest.MonkeyPatch) -> None:
    numbers = [2**64 - 1 - number for number in range(250)]
    ours.call("JSON.SET k $", json_text({"a": numbers, "o": dict.fromkeys(range(250))}))
    assert [int(value) for _, value in ours.rows(path='$["a"]')] == numbers
    assert [int(name) for name, _ in ours.rows(path='$["o"]')] == list(range(250))
    monkeypatch.setattr(documents, "LISTED_MEMBERS", 100)
    assert "too many" in ours.ask("read", path='$["o"]')["page"]["note"]
    assert ours.rows(path='$["o"]', match="7") == [["7", "null"]]


def test_a_plot_in_slices_equals_the_whole(ours: Page, monkeypatch: pytest.MonkeyPatch) -> None:
    ours.call("TS.CREATE k")
    ours.call("TS.MADD", *(each for time in range(1, 1201) for each in ("k", time, time)))
    monkeypatch.setattr(series, "SLICE_SAMPLES", 500)
    points, at = [], "0"
    while at:
        reply = ours.ask("plot", first="1", last="1200", at=at)
        assert len(reply["points"]) < series.BUCKETS
        points += [list(map(float, point)) for point in reply["points"]]
        at = reply["next"]
    assert points == [[time, time, time + 1, time + 2] for time in range(1, 1201, 3)]
    assert [int(time) for time, _ in ours.rows()] == list(range(1200, 0, -1))


def test_arrays_and_vector_sets_are_read_in_pages(ours: Page) -> None:
    ours.call("ARMSET {k}a", *(each for number in range(150) for each in (number**8, "v")))
    assert [int(index) for index, _ in ours.rows(key="{k}a")] == [number**8 for number in range(150)]
    ours.call("EVAL", "for i = 0, 149 do redis.call('VADD', KEYS[1], 'VALUES', 2, 1, i, i) end", 1, "k")
    assert [row[0] for row in ours.rows()] == sorted(map(str, range(150)))


def test_only_unknown_module_types_have_no_view(ours: Page, monkeypatch: pytest.MonkeyPatch) -> None:
    assert TYPES.keys() <= values.READERS.keys()
    monkeypatch.setattr(values, "READERS", {})
    ours.call("BF.ADD k x")
    assert "cannot show the module type MBbloom--" in ours.ask("read")["page"]["note"]
    ours.edit("delete")
    assert ours.call("EXISTS k") == 0


def test_bad_input_gets_a_clear_error(ours: Page) -> None:
    ours.call("JSON.SET k $ [1]")
    for what, fields, message in (
        ("scan", {"cursor": "[1]"}, "invalid cursor"),
        ("scan", {"db": "99"}, "cannot open database 99"),
        ("read", {"db": "-1"}, "whole number"),
        ("read", {"path": "$..*"}, "invalid path"),
        ("plan", {"action": "expire", "value": "0"}, "would delete"),
        ("plan", {"action": "set", "type": "zset", "value": "1_0"}, "must be a number"),
        ("plan", {"action": "set", "type": "ReJSON-RL", "element": "$", "value": "{"}, "invalid JSON"),
        ("plan", {"action": "rename"}, "no action"),
    ):
        with pytest.raises(CtlError, match=message):
            ours.ask(what, **fields)


def bytes_of(row: Any) -> list[bytes]:
    return [unescape(cell["text"]) if cell["escaped"] else cell["text"].encode() for cell in row["cells"]]


def document_at(page: Page, key: str, row: Any) -> Any:
    if not row["children"]:
        return json.loads(bytes_of(row)[1])
    rows = page.elements(key=key, path=row["element"])
    children = {bytes_of(each)[0].decode(): document_at(page, key, each) for each in rows}
    return children if row["json_type"] == "object" else list(children.values())


def check_shown_whole(page: Page, key: str) -> None:
    def call(command: str, *args: Any) -> Any:
        return page.call(command, unescape(key), *args)

    def cut(rows: Any) -> list[list[bytes]]:
        return [
            [b"%d" % each if isinstance(each, int) else each[:VALUE_BYTES] for each in row] for row in rows
        ]

    view, elements = page.ask("read", key=key), list(page.elements(key=key))
    rows = list(map(bytes_of, elements))
    match view["type"]:
        case "string":
            assert b"".join(part for [part] in rows) == call("GET")
        case "hash":
            assert sorted(rows) == sorted(cut(connection.pairs(call("HGETALL"))))
        case "set":
            assert sorted(rows) == sorted(cut(zip(call("SMEMBERS"))))
        case "list":
            assert rows == cut(enumerate(call("LRANGE", 0, -1)))
        case "zset":
            assert [row[1:] for row in rows] == cut(connection.pairs(call("ZRANGE", 0, -1, "WITHSCORES")))
        case "stream":
            assert rows == cut([entry, *fields] for entry, fields in call("XREVRANGE", "+", "-"))
        case "array":
            assert rows == cut(call("ARSCAN", 0, 2**64 - 2))
        case "vectorset":
            assert [row[:1] for row in rows] == cut(zip(call("VRANGE", "-", "+", -1)))
        case "TSDB-TYPE":
            assert rows == cut(call("TS.REVRANGE", "-", "+"))
        case "ReJSON-RL":
            assert document_at(page, key, view["page"]["parent"]) == json.loads(call("JSON.GET"))
    if elements and elements[0]["version"]:
        page.plan("remove" if view["can_remove"] else "set", key=key)  # finds no false conflict


@pytest.mark.slow
def test_the_pages_of_random_data_are_complete(page: Page) -> None:
    checked = 0
    for seed in range(len(FAMILIES)):
        page.call("FLUSHALL")
        with redis.Redis(page.node.host, page.node.port, protocol=2) as client:
            client.response_callbacks.clear()
            for request in islice(Generator(seed, prefix=b"{k}"), 400):
                if request[0].upper() not in (b"HELLO", b"SELECT", b"CONFIG"):
                    with suppress(redis.RedisError):
                        client.execute_command(*request)
        names = page.search(pattern="{k}*")[0]
        assert names == set(map(escape, page.call("KEYS {k}*"))), seed
        for name in names:
            check_shown_whole(page, name)
        checked += len(names)
    assert checked > len(FAMILIES)


def test_members_with_odd_names_are_edited_alone(ours: Page) -> None:
    names = ["", "a.b", 'a","0', r"\n", r"\u0000", *"*$0n'\"\\\n\0\x7f😀"]
    ours.call("JSON.SET k $", json.dumps(dict.fromkeys(names, -1)))
    for number, row in enumerate(ours.elements()):
        ours.edit("set", element=row["element"], version=row["version"], value=str(number))
    assert json.loads(ours.call("JSON.GET k")) == {name: number for number, name in enumerate(names)}


def test_a_sample_is_edited_though_the_series_ignores_small_changes(ours: Page) -> None:
    ours.call("TS.ADD k 1 5 DUPLICATE_POLICY LAST IGNORE 10 10")
    for value in ("6", "4"):
        ours.edit("set", value=value)
        assert ours.rows() == [["1", value]]
