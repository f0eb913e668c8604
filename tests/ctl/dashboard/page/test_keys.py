"""The key browser, in a browser."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

from shoal.testing import Cluster, Tls

pytestmark = pytest.mark.costly

MARKUP = "<img/src=x>"
BIG = "18446744073709551613"
ENTER = "\ue007"
VIEWS = {
    "text": (f"SET @ {MARKUP}", MARKUP, "11 bytes"),
    "json-text": (f'SET @ {{"id":{BIG}}}', f'"id": {BIG}'),
    "binary": ("SETBIT @ 8 1", "00000000  00 80"),
    "hash": (f"HSETEX @ EX 300000 FIELDS 1 {MARKUP} v", MARKUP, "3 days"),
    "list": (f"RPUSH @ a {MARKUP}", f"1\t{MARKUP}"),
    "set": (f"SADD @ {BIG}", BIG),
    "zset": ("ZADD @ 1.5 ada", "ada\t1.5"),
    "stream": (f"XADD @ {BIG}-1 f v;XGROUP CREATE @ mail 0;XREADGROUP GROUP mail w1 STREAMS @ >",
               BIG, "mail\tw1\t1"),
    "array": (f"ARSET @ {BIG} v", f"{BIG}\tv"),
    "series": ("TS.ADD @ 1000 2.5 LABELS room hall", "Average and range", "room\thall", "00:00:01\t2.5"),
    "vectors": ("VADD @ VALUES 2 3 4 e NOQUANT", "e\t3, 4"),
    "bloom&match=x": ("BF.ADD @ x", "x\tprobably"),
    "cuckoo&match=y": ("CF.ADD @ x", "y\tno"),
    "sketch&match=x": ("CMS.INITBYDIM @ 10 2;CMS.INCRBY @ x 42", "x\t42"),
    "top": ("TOPK.RESERVE @ 3;TOPK.ADD @ x x", "x\t2"),
    "digest": ("TDIGEST.CREATE @;TDIGEST.ADD @ 7", "0.99\t7"),
    "suggestions": ("FT.SUGADD @ kettle 1", "kettle"),
    "document": (f'JSON.SET @ $ {{"{MARKUP}":{{"id":{BIG}}}}}', MARKUP),
}  # fmt: skip


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    config = {"cluster-node-timeout": 120_000, "maxmemory-policy": "allkeys-lfu"}
    with Cluster(shards=2, replicas=0, proxy=True, config=config) as cluster:
        yield cluster


@pytest.fixture
def data(cluster: Cluster) -> Iterator[Any]:
    with redis.Redis.from_url(cluster.proxy_url) as client:
        client.flushall()
        yield client


@pytest.fixture
def start(cluster: Cluster, browser: Any, dashboard: Callable[..., str]) -> Callable[..., str]:
    browser.look(width=1300, height=900)
    return lambda *flags: dashboard("--dir", str(cluster.directory), *flags)


def status_of(browser: Any, route: str, kind: str = "application/json") -> Any:
    request = """{method: "POST", headers: {"Content-Type": arguments[1]}, body: '{"key": "k"}'}"""
    return browser.run(f"return fetch(arguments[0], {request}).then((r) => r.status)", f"keys/{route}", kind)


@pytest.mark.slow
def test_a_user_without_info_gets_keys_but_no_figures(browser: Any, dashboard: Callable[..., str]) -> None:
    with Cluster(shards=1, replicas=1, config={"cluster-node-timeout": 120_000}) as pair:
        for node in pair.nodes:
            node.call("ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all", "-@dangerous")
        pair.primary_of("user[1]").call("SET", "user[1]", "Ada")
        browser.look(width=1300, height=900)
        browser.open(dashboard(pair.url, "--show-values", "--user", "app", "--password", "pw"))
        browser.shows("body", "unchecked", "may not run INFO", "replica")
        for claim in ("no problems", "link down", "ops/s"):
            assert claim not in browser.text("body")
        browser.click("Keys", "a")
        browser.shows("#key-names", "user[1]")


@pytest.mark.guarantee
def test_allowing_changes_shows_no_keys(cluster: Cluster, data: Any, browser: Any, start: Any) -> None:
    data.set("user:1", "secret")
    browser.open(start("--allow-changes"))
    browser.shows("#connect", f"redis://127.0.0.1:{cluster.proxy_port}")
    browser.shows("#memory", "user:1")
    assert browser.run("return document.querySelectorAll('.ranked a').length") == 0
    browser.click("Keys", "a")
    browser.shows("body", "--show-values")
    assert {status_of(browser, route) for route in ("scan", "read", "plot", "plan", "run")} == {403}
    too_long = {"verb": "set-config", "values": {"name": "x" * 200_000, "value": "1"}}
    post = "return import('./requests.js').then(({ post }) => post('changes/plan', arguments[0]))"
    assert "too large" in browser.run(post, too_long)["error"]


@pytest.mark.slow
def test_every_type_is_shown_read_only(data: Any, browser: Any, start: Any) -> None:
    url = start("--show-values")
    for place, (commands, *expected) in VIEWS.items():
        name = place.partition("&")[0]
        for command in commands.replace("@", name).split(";"):
            data.execute_command(*command.split())
        browser.open(f"{url}#keys?key={place}")
        browser.shows("#key", name, "TTL", "slot", "127.0.0.1:", *expected)
        assert browser.run("return document.querySelectorAll('img, .actions').length") == 0
    assert not browser.text(".leaf")
    browser.click(MARKUP, ".member")
    browser.shows(".leaf", BIG)
    assert [status_of(browser, route) for route in ("read", "plan", "run")] == [200, 403, 403]
    assert status_of(browser, "read", "text/plain") == 403

    data.execute_command("TS.ADD", "counter", 1, 1_000_003)
    browser.open(f"{url}#keys?key=counter")
    browser.shows(".plot", "Average and range")
    browser.run("document.querySelector('.plot canvas').dispatchEvent(new PointerEvent('pointermove'))")
    browser.shows(".plot", "average 1000003")


@pytest.mark.slow
def test_links_lead_to_keys_and_back(data: Any, browser: Any, start: Any) -> None:
    data.mset(
        {"[a]*:big": "x" * 70_000 + "the end", "a:1": 1, "": "nameless", b"\xff&#%+": "odd", MARKUP: "tag"}
    )
    browser.open(start("--show-values"))
    browser.until("document.querySelector('#hot a')?.hash.includes('key=')")
    browser.click("[a]*:*", "#memory a")
    browser.shows("#key-list", "[a]*:big", "1 key in all")
    browser.call("POST", "/back")
    browser.click("[a]*:big", "#memory a")
    browser.click("Next")
    browser.shows("#key", "the end")
    browser.call("POST", "/back")
    browser.shows("#key", "Bytes 0 to 65,535 of 70,007")
    for label, value in (("empty name", "nameless"), (r"\xff&#%+", "odd"), (MARKUP, "tag")):
        browser.click(label, "#key-names a > *")
        browser.shows("#key pre", value)
    browser.call("POST", "/refresh")
    browser.shows("#key pre", "tag")
    assert browser.run("return document.images.length") == 0
    browser.look(width=360, height=700)
    assert browser.run("return document.documentElement.scrollWidth") == 360


@pytest.mark.slow
def test_edits_are_previewed_and_confirmed(cluster: Cluster, data: Any, browser: Any, start: Any) -> None:
    original = b"\n\xff\r\n\\x41" + bytes(60_000)
    data.set("k", original, ex=5000)
    browser.open(start("--show-values", "--allow-changes") + "#keys?key=k")
    browser.click("Edit")
    browser.press("!")
    browser.click("Show the plan")
    browser.shows("dialog", "ctl shell")
    assert data.get("k") == original
    browser.click("Do this")
    browser.shows("#key", "was saved")
    assert data.get("k") == original + b"!"
    assert data.ttl("k") > 0

    browser.click("Set TTL")
    browser.press(*"300000", ENTER)
    browser.shows("dialog", f"ctl shell --dir {cluster.directory} EXPIRE k 300000")
    browser.click("Do this")
    browser.shows("#key-names", "3 days")

    browser.click("Delete")
    browser.shows("dialog", f"ctl shell --dir {cluster.directory} UNLINK k")
    data.delete("k")
    data.rpush("k", "theirs")
    browser.click("Do this")
    browser.shows("dialog", "deleted or replaced")
    browser.click("Not now")
    browser.click("Refresh")
    browser.shows("#key", "theirs")
    browser.click("Delete")
    browser.click("Do this")
    browser.shows("#keys", "was deleted", "This database is empty")
    assert not data.exists("k")


@pytest.mark.slow
def test_holding_enter_edits_no_key(data: Any, browser: Any, start: Any) -> None:
    data.set("k", "v")
    browser.open(start("--show-values", "--allow-changes") + "#keys?key=k")
    browser.click("Set TTL")
    browser.press(*"1", "\ue004", ENTER)  # on "Show the plan"
    browser.shows("dialog", "Do this")
    browser.press(ENTER, ENTER)
    assert browser.run("return document.activeElement.role") == "status"
    assert "Do this" in browser.text("dialog[open]")
    assert data.ttl("k") == -1


@pytest.mark.slow
def test_a_late_reply_leaves_the_next_key_alone(data: Any, browser: Any, start: Any) -> None:
    data.set("old", 1)
    data.zadd("scores", {"ada": 1})
    browser.open(start("--show-values", "--allow-changes") + "#keys?key=old")
    browser.shows("#key-status", "2 keys in all")
    browser.run("""const send = fetch, held = new Promise((resolve) => (window.release = resolve));
        window.fetch = async (path, rest) => (path === "keys/run" && (await held), send(path, rest))""")
    browser.click("Delete")
    browser.click("Do this")
    browser.click("scores", "#key-names a > *")
    browser.shows("#key", "ada")
    browser.click("Edit")
    browser.run("release()")
    browser.shows("#key-status", "1 key in all")
    assert "deleted" not in browser.text("#key")
    browser.press(*"2.5", ENTER)
    browser.click("Do this")
    browser.shows("#key", "ada\t2.5")


@pytest.mark.slow
def test_nodes_with_tls(certificates: Path, browser: Any, dashboard: Callable[..., str]) -> None:
    ca, cert, key = (certificates / name for name in ("ca.crt", "node.crt", "node.key"))
    with Cluster(shards=1, replicas=0, tls=Tls(ca, cert, key)) as cluster:
        [node] = cluster.nodes
        node.call("SET", "k", "private")
        tls = ("--tls", f"--cacert={ca}", f"--cert={cert}", f"--key={key}")
        browser.look(width=1300, height=900)
        browser.open(dashboard(node.address, *tls, "--show-values", "--allow-changes") + "#keys?key=k")
        browser.shows("body", f"rediss://{node.address}", "1 key in all", "private")
        browser.click("Delete")
        browser.click("Do this")
        browser.shows("#key", "was deleted", "no such key")


@pytest.mark.slow
def test_a_search_can_be_stopped_and_reports_a_dead_shard(
    cluster: Cluster, data: Any, browser: Any, start: Any
) -> None:
    data.mset({"a": 1, "b": 2})
    browser.open(start("--show-values") + "#keys")
    browser.shows("#key-status", "2 keys in all")
    node = cluster.primary_of("b")
    node.call("SAVE")
    node.kill()
    try:
        browser.run(
            "for (const id of ['search', 'status']) document.querySelector(`#key-${id} button`).click()"
        )
        browser.click("Continue")
        browser.shows("#key-list", "incomplete", f"127.0.0.1:{node.port}", "1 key so far", "Try again")
    finally:
        cluster.heal()
    browser.click("Try again")
    browser.shows("#key-status", "2 keys in all")
    assert not browser.text("#key-missing")
