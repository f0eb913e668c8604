"""Every recipe of docs/runbook.md is run as typed, in the situation that it is for."""

import re
import shutil
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest
import redis

from archiving import Archiver, as_argument
from shoal.testing import Cluster, Error
from waiting import wait_until

pytestmark = pytest.mark.costly

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs" / "runbook.md").read_text()
BLOCK = re.compile(r"^```sh\n(.*?)^```$", re.MULTILINE | re.DOTALL)
SECTIONS = {text.partition("\n")[0].lstrip("# "): text for text in PAGE.split("\n## ")}
RECIPES = {
    (heading, number): block
    for heading, text in SECTIONS.items()
    for number, block in enumerate(BLOCK.findall(text))
}
LOSES_WRITES = re.compile(
    r"--(force|takeover|forget|cover-uncovered|replace|keep)\b|(?<!--before-flush )--at\b|truncate|\$BACKUP"
)
# The operator agrees to every question, and goes on when `check` finds problems.
OPERATOR = """
exec < <(yes)
set +e
trap '[[ "$? $BASH_COMMAND" = "1 ctl cluster check" ]] || exit 1' ERR
"""
PASSWORD = "secret"
CONFIG = {"requirepass": PASSWORD, "cluster-node-timeout": 10_000}

Run = Callable[..., str]
tested: set[tuple[str, int]] = set()


def runs(heading: str, *numbers: int) -> Callable[[Any], Any]:
    """Gives a test the blocks of a section that its `recipe` must run, in turn; by default, the first."""
    names = [(heading, number) for number in numbers or (0,)]
    tested.update(names)
    return pytest.mark.parametrize("recipe", [names], indirect=True, ids=[heading])


def test_every_recipe_has_a_test() -> None:
    assert tested == RECIPES.keys()


def test_no_recipe_is_outside_a_shell_block() -> None:
    prose = BLOCK.sub("", PAGE)
    assert not re.findall(r"```|^    \S|`(?:ctl|shoal-node|redis-cli) .*?`", prose, re.MULTILINE)
    for unit in re.findall(r"journalctl -u ([a-z-]+@?)", prose):
        assert list(ROOT.glob(f"deploy/**/{unit}.service"))


def test_a_recipe_that_can_lose_writes_says_so_first() -> None:
    for block in BLOCK.finditer(PAGE):
        if LOSES_WRITES.search(block[1]):
            assert re.search(r"are lost|loses", PAGE[: block.start()].split("\n\n")[-2]), block[1]


@pytest.fixture
def shell(run_typed: Run, tmp_path: Path) -> Run:
    def run(script: str, cluster: Cluster, **variables: str) -> str:
        script = f"{OPERATOR}{script}\ntrue"
        return run_typed(
            script, tmp_path, XDG_STATE_HOME=str(tmp_path), **{"SHOAL_ADDR": cluster.url} | variables
        )

    return run


@pytest.fixture
def recipe(request: pytest.FixtureRequest, shell: Run) -> Iterator[Run]:
    """Runs the next block that `runs` names, and returns its output."""
    left = [*request.param]
    yield lambda cluster, **variables: shell(RECIPES[left.pop(0)], cluster, **variables)
    assert not left, "these recipes have not run"


@pytest.fixture(scope="module")
def shared() -> Iterator[Cluster]:
    config = {"appendonly": "yes", "aof-timestamp-enabled": "yes", "cluster-node-timeout": 120_000}
    with Cluster(shards=2, replicas=0, proxy=True, config=config) as started:
        yield started


@pytest.fixture
def cluster(shared: Cluster) -> Cluster:
    shared.reset()
    return shared


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Any]:
    with redis.Redis.from_url(cluster.proxy_url, decode_responses=True) as connected:
        yield connected


@pytest.fixture
def three() -> Iterator[Cluster]:
    """One shard of three voters, which all have the key `a`."""
    with Cluster(shards=1, replicas=2, voters=True, config=CONFIG) as started:
        write_everywhere(started, "kept")
        yield started


def info(node: Any, field: str) -> str:
    return re.findall(rf"\n{field}:(\S*)", node.call("INFO", "all").decode())[0]


def write_everywhere(cluster: Cluster, value: str, replicas: int = 2) -> None:
    with redis.Redis.from_url(cluster.primary_of("a").url, socket_timeout=60) as primary:
        assert primary.pipeline(transaction=False).set("a", value).wait(replicas, 0).execute()[1] == replicas


def assert_serves(cluster: Cluster, value: bytes | None) -> None:
    """The key `a` has this value, and can be written."""
    replies = wait_until(lambda: [cluster.primary_of("a").call("GETSET", "a", "next")], not_yet=Error)
    assert replies == [value]


@contextmanager
def writing(client: Any) -> Iterator[list[str]]:
    """Sets new keys to their names without a pause. Yields the growing list of acknowledged keys."""
    keys: list[str] = []
    done = threading.Event()

    def write() -> None:
        while not done.is_set():
            key = f"key:{len(keys)}"
            client.set(key, key)
            keys.append(key)

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            yield keys
        finally:
            done.set()
            writer.result()


@pytest.mark.slow
@runs("Runbook")
def test_the_first_steps_find_and_close_an_open_slot(cluster: Cluster, recipe: Run) -> None:
    source, target = cluster.nodes
    source.call("CLUSTER", "SETSLOT", 7, "MIGRATING", target.node_id)
    assert "migrating" in recipe(cluster, NODE=source.address, SHOAL_DIR=str(cluster.directory))
    assert b"[" not in source.call("CLUSTER", "NODES")


@pytest.mark.slow
@runs("A mistaken FLUSHALL", 0, 1, 3)
def test_undoing_a_flush_keeps_the_writes_before_and_after_it(
    cluster: Cluster, client: Any, recipe: Run, tmp_path: Path
) -> None:
    client.mset({"untouched": "old", "rewritten": "old", "deleted": "old", "counter": 100})
    client.expire("untouched", 3600)
    expires_ms = client.pexpiretime("untouched")
    with Archiver(tmp_path / "b", "--addr", cluster.nodes[0].address) as archiver, writing(client) as keys:
        wait_until(lambda: len(keys) > 100, "keys are being written")
        archiver.moment()
        client.pipeline(transaction=False).set("last", "old").flushall().set("rewritten", "new").execute()
        assert not client.exists("untouched", "last", *keys[:100])
        client.delete("deleted")
        client.incr("counter")
        archiver.moment()
        with redis.Redis.from_url(cluster.proxy_url, db=1) as other:
            other.flushdb()  # a later flush must not be mistaken for it
        archiver.moment()
        given = {"ARCHIVE": str(archiver.folder)}
        [given["TIME"]] = re.findall(r"(\S+Z) +FLUSHALL", recipe(cluster, **given))
        assert "Kept in database 0: counter rewritten" in recipe(cluster, **given)
    assert client.mget(keys) == keys
    expected = {"untouched": "old", "last": "old", "rewritten": "new", "deleted": "old", "counter": "1"}
    assert {key: client.get(key) for key in expected} == expected
    assert client.pexpiretime("untouched") == expires_ms
    assert client.dbsize() == len(keys) + len(expected)

    recipe(cluster, **given, PATTERN="count*")
    assert client.mget("counter", "rewritten") == ["100", "new"]


@pytest.mark.slow
@runs("A mistaken FLUSHALL", 0, 2)
def test_a_flush_in_a_gap_is_undone_up_to_its_start(recipe: Run, tmp_path: Path) -> None:
    with Cluster(shards=1, replicas=0, config={"repl-backlog-size": "16kb"}) as cluster:
        [node] = cluster.nodes
        node.call("MSET", "{a}untouched", "old", "{a}rewritten", "old")
        with Archiver(tmp_path / "b", "--addr", node.address) as archiver:
            archiver.kill()
            node.call("FLUSHALL")
            node.call("SET", "{a}rewritten", "new")
            for _ in range(10):  # the backlog loses the flush
                node.call("SET", "large", "x" * 1_000_000)
            archiver.start()
            archiver.moment()
        listed = recipe(cluster, ARCHIVE=str(archiver.folder))
        assert not re.search(r"Z +FLUSHALL", listed)
        [start] = re.findall(r"(\S+Z) +\(gap until", listed)
        assert '"key": "{a}rewritten"' in recipe(cluster, ARCHIVE=str(archiver.folder), TIME=start)
        assert node.call("MGET", "{a}untouched", "{a}rewritten") == [b"old", b"new"]


@pytest.mark.slow
@runs("Merging kept keys")
def test_the_old_values_of_kept_keys_are_restored_beside_the_new(
    cluster: Cluster, client: Any, recipe: Run, tmp_path: Path
) -> None:
    client.pipeline().hset("shop:ada", "old", 1).set("shop:orders", 100).set("other", 1).execute()
    with Archiver(tmp_path / "b", "--addr", cluster.nodes[0].address) as archiver:
        before = as_argument(archiver.moment())
        for _ in range(2):
            client.flushall()
            client.set("shop:orders", 7)
            archiver.moment()
    client.delete("shop:orders")
    client.pipeline().hset("shop:ada", "new", 2).incr("shop:orders").execute()
    recipe(cluster, ARCHIVE=str(archiver.folder), TIME=before, DB="0", SPARE="15", PATTERN="shop:*")
    assert (client.hgetall("shop:ada"), client.get("shop:orders")) == ({"new": "2"}, "1")
    with redis.Redis.from_url(cluster.proxy_url, db=15, decode_responses=True) as spare:
        assert (spare.hgetall("shop:ada"), spare.get("shop:orders"), spare.dbsize()) == (
            {"old": "1"},
            "100",
            2,
        )


@pytest.mark.slow
@runs("Merging a queue", 0, 0)
def test_a_merged_queue_has_all_jobs_in_order(
    cluster: Cluster, recipe: Run, shell: Run, tmp_path: Path
) -> None:
    jobs, odd = [b"first\r\n", b"\xff\x00second", b"third", b"fourth"], r"App\Jobs [1]*"
    with redis.Redis.from_url(cluster.proxy_url, db=1) as queues:
        queues.pipeline().lpush("left", *jobs[:2]).rpush(odd, *jobs[:2]).set("retyped", 1).execute()
        with Archiver(tmp_path / "b", "--addr", cluster.nodes[0].address) as archiver:
            before = as_argument(archiver.moment())
            queues.flushall()
            archiver.moment()
        queues.pipeline().lpush("left", *jobs[2:]).rpush(odd, *jobs[2:]).rpush("retyped", "new").execute()
        queues.expire(odd, 3600)
        given = {"ARCHIVE": str(archiver.folder), "TIME": before, "DB": "1", "TEMP": "old jobs"}
        recipe(cluster, **given, SPARE="14", KEY="left", PUSH="LPUSH")
        recipe(cluster, **given, SPARE="15", KEY=odd, PUSH="RPUSH")
        attempt = f"{{ {RECIPES['Merging a queue', 0]} }} || echo stopped"
        for spare, key in (("1", "left"), ("14", "left"), ("13", "retyped")):
            assert "stopped" in shell(attempt, cluster, **given, SPARE=spare, KEY=key, PUSH="LPUSH")
        assert queues.ttl("left") < 0 < queues.ttl(odd)
        assert queues.rpop("left", 10) == queues.lpop(odd, 10) == jobs
        assert queues.lpop("retyped", 10) == [b"new"]


@runs("A mistaken FLUSHALL without an archive", 0, 1, 2, 3, 4)
def test_a_flush_is_undone_from_the_append_only_files(
    cluster: Cluster, client: Any, recipe: Run, tmp_path: Path
) -> None:
    """One copy is cut at the command, the other by time."""
    old, new = {f"key:{n}": "old" for n in range(100)}, {"key:0": "new"}
    new |= dict.fromkeys("abc", "FLUSHALL")
    for node in cluster.nodes:  # everysec postpones writes on a slow disk
        node.call("CONFIG", "SET", "appendfsync", "always")
    client.mset(old)
    before_s = int(time.time())
    wait_until(lambda: time.time() > before_s + 1.1, "the next second begins")
    with redis.Redis.from_url(cluster.nodes[0].url) as first:
        first.pipeline().flushall().function_flush().execute()
    client.flushall(asynchronous=True)
    client.mset(new)
    recipe(cluster)
    for name, node in zip("ab", cluster.nodes, strict=True):
        assert node.call("CONFIG", "GET", "auto-aof-rewrite-percentage")[1] == b"0"
        shutil.copytree(node.directory / "appendonlydir", tmp_path / "rescue" / name)
    file = str(max(tmp_path.glob("rescue/a/*.incr.aof")))
    *_, mistake, _repeated = recipe(cluster, FILE=file).split()
    recipe(cluster, FILE=file, OFFSET=mistake)
    recipe(cluster, NAME="b", BEFORE=str(before_s))
    recipe(cluster)
    assert {key: client.get(key) for key in client.scan_iter()} == old | new


@runs("A mistaken FLUSHALL without an archive", 5)
def test_a_flush_is_undone_from_a_backup(cluster: Cluster, client: Any, recipe: Run, shell: Run) -> None:
    client.mset({"a": "old", "b": "old"})
    shell("ctl cluster backup saved", cluster)
    client.flushall()
    client.set("b", "new")
    recipe(cluster, BACKUP="saved")
    assert client.mget("a", "b") == ["old", "new"]


@runs("A crash")
def test_a_command_that_crashes_nodes_is_denied(cluster: Cluster, recipe: Run) -> None:
    recipe(cluster, COMMAND="lolwut")
    for node in cluster.nodes:
        with pytest.raises(Error, match="NOPERM"):
            node.call("LOLWUT")


@pytest.mark.slow
@runs("A lost machine")
def test_three_nodes_still_fail_over_after_a_replacement(three: Cluster, recipe: Run, shell: Run) -> None:
    lost, new = three.primary_of("a"), three.start_node()
    lost_id = lost.node_id
    lost.kill()
    assert_serves(three, b"kept")
    three.settle()
    said = " ".join(shell(f"ctl cluster check; ctl cluster explain --node {lost.address}", three).split())
    assert "never return: ctl cluster add-node HOST:PORT --replica, then ctl cluster fix --forget" in said
    assert f"{three.primary_of('a').address} has taken over" in said
    recipe(three, OLD_ID=lost_id, NEW=new.address)
    assert lost_id.encode() not in new.call("CLUSTER", "NODES")
    write_everywhere(three, "replaced")
    three.primary_of("a").kill()
    assert_serves(three, b"replaced")


@pytest.mark.slow
@runs("A lost machine")
def test_a_replacement_may_have_the_address_of_a_seed(three: Cluster, recipe: Run) -> None:
    lost = three.primary_of("a")
    lost_id, seeds = lost.node_id, ",".join(node.address for node in three.nodes)
    lost.kill()
    assert_serves(three, b"kept")
    for name in ("nodes.conf", "dump.rdb"):
        (lost.directory / name).unlink(missing_ok=True)
    shutil.rmtree(lost.directory / "appendonlydir")
    lost.restart()
    recipe(three, SHOAL_ADDR=seeds, SHOAL_PASSWORD=PASSWORD, OLD_ID=lost_id, NEW=lost.address)
    write_everywhere(three, "replaced")
    three.primary_of("a").kill()
    assert_serves(three, b"replaced")


@pytest.mark.slow
@runs("New IP addresses")
def test_nodes_with_new_addresses_find_each_other(three: Cluster, recipe: Run) -> None:
    nodes = three.nodes
    for node in nodes:
        node.call("SAVE")
    for node in nodes:
        node.kill()
    for node in nodes:
        conf = node.directory / "nodes.conf"
        conf.write_text(conf.read_text().replace(" 127.0.0.1:", " 127.0.1.1:"))
        node.restart()
    said = recipe(three, SHOAL_ADDR=",".join(node.address for node in nodes), SHOAL_PASSWORD=PASSWORD)
    assert "at their new addresses" in said
    assert_serves(three, b"kept")


@pytest.mark.slow
@runs("ShoalNodeDown")
def test_the_autopilot_is_paused(cluster: Cluster, recipe: Run, shell: Run) -> None:
    recipe(cluster)
    assert "nothing is done before --resume" in shell("ctl cluster autopilot --dry-run", cluster)


@pytest.mark.slow
@runs("ShoalClusterDown")
def test_the_printed_commands_override_a_lost_majority(three: Cluster, recipe: Run, shell: Run) -> None:
    primary, (replica, survivor) = three.primary_of("a"), three.replicas_of("a")
    replica.kill()
    primary.kill()
    wait_until(lambda: survivor.call("CLUSTER", "NODES").count(b",fail") == 2, "both are missed")
    [command] = set(re.findall(r"`(ctl [^`]* --takeover)`", recipe(three)))
    shell(command, three)
    assert_serves(three, b"kept")


@runs("ShoalSlotsUnavailable", 0, 1)
def test_a_shard_loses_its_primary_and_then_its_last_node(recipe: Run) -> None:
    with Cluster(shards=3, replicas=0, config={**CONFIG, "cluster-replica-no-failover": "yes"}) as cluster:
        primary, replica, other = cluster.primary_of("a"), cluster.start_node(), cluster.primary_of("b")
        cluster.join(replica, replica_of=primary)
        write_everywhere(cluster, "kept", replicas=1)
        other.call("SET", "b", "kept")
        for lost, value in ((primary, b"kept"), (replica, None)):
            lost.kill()
            wait_until(lambda: b"slots_fail:0" not in other.call("CLUSTER", "INFO"), "its slots have failed")
            recipe(cluster, NODE=lost.address)
            assert_serves(cluster, value)
            assert wait_until(lambda: other.call("GET", "b"), not_yet=Error) == b"kept"


@runs("ShoalSlotsUnavailable", 2)
def test_a_slot_without_an_owner_gets_one(recipe: Run) -> None:
    with Cluster(shards=1, replicas=0) as cluster:
        cluster.nodes[0].call("CLUSTER", "DELSLOTS", cluster.slot_of("a"))
        recipe(cluster)
        assert_serves(cluster, None)


@runs("ShoalSaveFailed")
def test_a_snapshot_unblocks_writes(cluster: Cluster, recipe: Run) -> None:
    node = cluster.primary_of("a")
    node.call("CONFIG", "SET", "save", "3600 1")
    (obstacle := node.directory / "dump.rdb").unlink(missing_ok=True)
    obstacle.mkdir()
    node.call("BGSAVE", "SCHEDULE")
    wait_until(lambda: info(node, "rdb_last_bgsave_status") == "err", "the snapshot fails")
    obstacle.rmdir()
    with pytest.raises(Error, match="MISCONF"):
        node.call("SET", "a", "refused")
    recipe(cluster, NODE=node.address)
    assert_serves(cluster, None)


@pytest.mark.slow
@runs("ShoalReplicaNotLinked")
def test_a_replica_without_a_link_is_named(three: Cluster, recipe: Run) -> None:
    primary, replica = three.primary_of("a"), three.replicas_of("a")[0]
    for node in three.nodes:
        node.call("CONFIG", "SET", "cluster-replica-no-failover", "yes")
    primary.kill()
    wait_until(lambda: info(replica, "master_link_status") == "down", "the link is down")
    assert re.search(rf"{replica.address}.* link", recipe(three))


@pytest.mark.slow
@runs("ShoalFullSynchronisations")
def test_a_larger_backlog_bridges_a_disconnection(three: Cluster, recipe: Run) -> None:
    primary = three.primary_of("a")

    def needs_full_sync() -> bool:
        before, replica = info(primary, "sync_full"), three.replicas_of("a")[0]
        replica.pause()
        primary.call("CLIENT", "KILL", "TYPE", "replica")
        for _ in range(10):
            write_everywhere(three, "x" * 200_000, replicas=1)
        replica.resume()
        write_everywhere(three, "caught up")
        return info(primary, "sync_full") != before

    primary.call("CONFIG", "SET", "repl-backlog-size", "16kb")
    assert needs_full_sync()
    recipe(three, SIZE="64mb")
    assert not needs_full_sync()


@runs("ShoalNoReplica")
def test_a_primary_gets_a_replica(cluster: Cluster, recipe: Run) -> None:
    primary, new = cluster.primary_of("a"), cluster.start_node()
    primary.call("SET", "a", "kept")
    recipe(cluster, NODE=primary.address, NEW=new.address)
    assert (info(new, "master_port"), new.call("KEYS", "a")) == (str(primary.port), [b"a"])


@pytest.mark.slow
@runs("ShoalMemoryNearlyFull")
def test_a_new_node_relieves_full_ones(cluster: Cluster, client: Any, recipe: Run) -> None:
    client.mset({f"key:{n}": "x" * 20_000 for n in range(1000)})
    full = [*cluster.nodes]
    for node in full:
        used_bytes = int(info(node, "used_memory")) - int(info(node, "mem_not_counted_for_evict"))
        node.call("CONFIG", "SET", "maxmemory", int(used_bytes / 0.92))
    new, replica = cluster.start_node(), cluster.start_node()
    recipe(cluster, NEW=new.address, NEW_REPLICA=replica.address)
    wait_until(lambda: new.call("DBSIZE") == replica.call("DBSIZE") > 100, "the new shard has two copies")
    wait_until(lambda: all(int(info(n, "used_memory")) < 0.9 * int(info(n, "maxmemory")) for n in full))
    assert client.exists(*(f"key:{n}" for n in range(1000))) == 1000


@runs("ShoalCachePushedOut")
def test_a_queue_is_found_in_its_database(cluster: Cluster, client: Any, recipe: Run) -> None:
    client.mset({f"page:{n}": "cached" for n in range(100)})
    with redis.Redis.from_url(cluster.proxy_url, db=1) as queues:
        queues.rpush("unsent-mail", *range(10_000))
    assert "unsent-mail" in recipe(cluster)


@pytest.mark.slow
@runs("ShoalArchiveBehind")
def test_the_lag_grows_while_the_store_or_the_archiver_is_down(
    cluster: Cluster, recipe: Run, tmp_path: Path
) -> None:
    def lags_s() -> list[float]:
        text = b"".join(node.call("INFO", "persistence") for node in cluster.nodes)
        return [float(lag) for lag in re.findall(rb"archive_lag_seconds:(\S+)", text)]

    store = ("--store-with", "test ! -e broken", "--store-every", "1s")
    with Archiver(tmp_path / "b", "--addr", cluster.nodes[0].address, *store):
        wait_until(lambda: len(lags_s()) == 2 and max(lags_s()) < 4, "all nodes report a small lag")
        (tmp_path / "broken").touch()
        wait_until(lambda: min(lags_s()) > 4, "failed uploads raise the lag")
        (tmp_path / "broken").unlink()
        wait_until(lambda: max(lags_s()) < 4, "the store catches up")
    wait_until(lambda: min(lags_s()) > 4, "the lag grows without an archiver")
    recipe(cluster)
    assert not lags_s()


@pytest.mark.slow
@runs("ShoalConnectionsRejected")
def test_a_higher_limit_admits_the_clients(cluster: Cluster, recipe: Run) -> None:
    node = cluster.nodes[0]

    def open_pool(pool: ExitStack, size: int) -> None:
        for _ in range(size):
            pool.enter_context(redis.Redis.from_url(node.url, client_name="greedy")).ping()

    node.call("CONFIG", "SET", "maxclients", 40)
    with ExitStack() as kept:
        open_pool(kept, 10)
        with ExitStack() as stopped, pytest.raises(redis.ConnectionError):
            open_pool(stopped, 40)
        assert "name=greedy" in recipe(cluster, NODE=node.address, LIMIT="100")
        open_pool(kept, 40)


@runs("ShoalSlowCommands")
def test_a_slow_command_is_listed(cluster: Cluster, recipe: Run) -> None:
    node = cluster.nodes[0]
    node.call("DEBUG", "SLEEP", "0.02")
    assert "SLEEP" in recipe(cluster, NODE=node.address)
