"""Each recipe of examples/recipes does what its first lines say, through redis-py on a cluster of ours."""

import json
import sqlite3
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
from click.testing import CliRunner
from redis.cluster import ClusterNode, RedisCluster

from ctl.cli import cli
from recipes import RECIPES, recipe
from shoal.testing import Cluster
from waiting import wait_until

DEADLINE_S = 10.0


class Source:
    """What stands behind a cache: counts loads, may be slow or fail."""

    def __init__(self) -> None:
        self.value = b"first"
        self.loads = 0
        self.gate = threading.Event()
        self.gate.set()

    def load(self, name: str) -> bytes:
        self.loads += 1
        value = self.value
        assert self.gate.wait(DEADLINE_S)
        return value


@pytest.fixture(scope="module")
def redis(
    tmp_path_factory: pytest.TempPathFactory, free_port: Callable[[], int], ctl_forks: None
) -> Iterator[RedisCluster]:
    directory = str(tmp_path_factory.mktemp("recipes") / "cluster")

    def ctl(*args: str) -> str:
        done = CliRunner().invoke(cli, ["cluster", *args, "--dir", directory, "--yes"])
        assert done.exit_code == 0, done.output
        return done.stdout

    three = ("--nodes", "3", "--replicas", "0")
    made = json.loads(ctl("create", "--json", *three, "--base-port", str(free_port())))
    addresses = [node["address"].rsplit(":", 1) for node in made["nodes"]]
    with RedisCluster(startup_nodes=[ClusterNode(host, int(port)) for host, port in addresses]) as client:
        yield client
    ctl("destroy")


@pytest.fixture
def source() -> Source:
    return Source()


@pytest.fixture
def database() -> Iterator[sqlite3.Connection]:
    with closing(sqlite3.connect(":memory:")) as connection:
        yield connection


def test_every_recipe_is_in_the_table_and_tested_here() -> None:
    files = {path.stem for path in RECIPES.glob("*.py")}
    listed = {line.split("[")[1].split(".py]")[0] for line in _table_lines()}
    tested = {name.removeprefix("test_") for name in globals() if name.startswith("test_")}
    assert files == listed
    assert files <= tested


def _table_lines() -> list[str]:
    return [
        line for line in (RECIPES.parent / "README.md").read_text().splitlines() if line.startswith("| [")
    ]


def test_client_cache(redis: RedisCluster) -> None:
    """A hit asks nobody; a change by somebody else, a deadline and FLUSHALL end it."""
    cache = recipe("client_cache").LocalCache(list(redis.get_primaries()))
    names = [f"cached:{nth}" for nth in range(9)]  # on every node
    for name in names:
        redis.set(name, "first")
    # A reply read while a connection is new may not be kept, so read until all are.
    wait_until(lambda: [cache.get(name) for name in names] == [b"first"] * 9 and cache.size == len(names))
    asked = _times_called(redis, "get")
    assert [cache.get(name) for name in names * 5] == [b"first"] * 45
    assert _times_called(redis, "get") == asked
    assert cache.size == len(names)
    for name in names:
        redis.set(name, "second", px=300_000)
        wait_until(lambda name=name: cache.get(name) == b"second")
    redis.pexpire(names[0], 1)
    wait_until(lambda: cache.get(names[0]) is None)
    redis.flushall()
    wait_until(lambda: cache.get(names[1]) is None)
    cache.close()


def _times_called(redis: RedisCluster, name: str) -> int:
    reported = redis.info("commandstats", target_nodes=RedisCluster.PRIMARIES)
    return sum(each[f"cmdstat_{name}"]["calls"] for each in reported.values())


def test_cache_aside(redis: RedisCluster, source: Source) -> None:
    cache = recipe("cache_aside").CacheAside(redis, source.load)
    assert [cache.get("aside"), cache.get("aside"), source.loads] == [b"first", b"first", 1]
    source.value = b"second"
    cache.invalidate("aside")
    assert cache.get("aside") == b"second"


def test_a_late_reader_does_not_cache_what_a_writer_has_replaced(redis: RedisCluster, source: Source) -> None:
    cache = recipe("cache_aside").CacheAside(redis, source.load)
    source.gate.clear()
    with ThreadPoolExecutor(1) as threads:
        late = threads.submit(cache.get, "raced")
        wait_until(lambda: source.loads == 1)
        source.value = b"second"
        cache.invalidate("raced")
        source.gate.set()
        assert late.result(DEADLINE_S) == b"first"
    assert cache.get("raced") == b"second"


def test_write_through(redis: RedisCluster) -> None:
    loads: list[str] = []

    def load(name: str) -> tuple[bytes, int]:
        loads.append(name)
        return b"from the database", 7

    cache = recipe("write_through").WriteThrough(redis, lambda _, value: 8 if value == b"new" else 5, load)
    assert cache.get("through") == b"from the database"
    cache.put("through", b"new")
    cache.put("through", b"old, and late")
    assert [cache.get("through"), loads] == [b"new", ["through"]]


def test_write_behind(redis: RedisCluster) -> None:
    cache = recipe("write_behind").WriteBehind(redis, "shard-0")
    rows: dict[str, bytes] = {}

    def broken(batch: object) -> None:
        raise ConnectionError

    for value in (b"1", b"2"):
        cache.put("user", value)
    assert cache.get("user") == b"2"
    with pytest.raises(ConnectionError):
        cache.save_batch("dies", broken, wait_ms=10)
    assert cache.save_batch("takes over", rows.update, wait_ms=10, idle_ms=0) == 2
    assert rows == {"user": b"2"}
    assert cache.save_batch("takes over", rows.update, wait_ms=10, idle_ms=0) == 0


@pytest.mark.parametrize("name", sorted(path.stem for path in RECIPES.glob("*.py")))
def test_a_recipe_runs(name: str, redis: RedisCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """As its reader would run it, but for the port."""
    module = recipe(name)
    node = redis.get_default_node()

    def connect(**options: object) -> RedisCluster:
        others = {
            name: value
            for name, value in options.items()
            if name in ("protocol", "cache", "decode_responses")
        }
        return clients.enter_context(RedisCluster(host=node.host, port=node.port, **others))

    monkeypatch.setattr(module, "RedisCluster", connect)
    with ExitStack() as clients:
        module.main()


def test_refresh_ahead(redis: RedisCluster, source: Source) -> None:
    with ThreadPoolExecutor(1) as threads:
        early = recipe("refresh_ahead").RefreshAhead(
            redis, source.load, threads, ttl_ms=60_000, ahead_ms=60_000
        )
        assert early.get("ahead") == b"first"
        source.value = b"second"
        source.gate.clear()
        assert [early.get("ahead"), early.get("ahead")] == [b"first", b"first"]
        source.gate.set()
        wait_until(lambda: early.get("ahead") == b"second")
    late = recipe("refresh_ahead").RefreshAhead(redis, source.load, threads, ahead_ms=0)
    assert late.get("ahead") == b"second"


def test_stampede_lock(redis: RedisCluster, source: Source) -> None:
    cache = recipe("stampede_lock").StampedeLock(redis, source.load, load_limit_ms=10_000)
    source.gate.clear()
    with ThreadPoolExecutor(8) as threads:
        waiting = [threads.submit(cache.get, "crowd") for _ in range(8)]
        wait_until(lambda: source.loads == 1)
        source.gate.set()
        assert [caller.result(DEADLINE_S) for caller in waiting] == [b"first"] * 8
    assert source.loads == 1


def test_a_caller_that_gets_the_lock_late_does_not_load_again(redis: RedisCluster, source: Source) -> None:
    """It saw no value, and then the lock was free again, since another caller had stored one."""
    cache = recipe("stampede_lock").StampedeLock(redis, source.load)

    class Late:
        """The cluster as that caller sees it: another one loads between its first two commands."""

        def __getattr__(self, name: str) -> object:
            return getattr(redis, name)

        def set(self, *args: object, **options: object) -> object:
            if source.loads == 0:
                cache.get("late")
            return redis.set(*args, **options)

    assert recipe("stampede_lock").StampedeLock(Late(), source.load).get("late") == b"first"
    assert source.loads == 1
    assert redis.exists("stampede:{late}:lock") == 0


def test_a_load_that_fails_gives_the_lock_back(redis: RedisCluster, source: Source) -> None:
    module = recipe("stampede_lock")
    with pytest.raises(ZeroDivisionError):
        module.StampedeLock(redis, lambda _: bytes(1 // 0), load_limit_ms=60_000).get("fails")
    assert module.StampedeLock(redis, source.load, load_limit_ms=60_000).get("fails") == b"first"


def test_a_dead_loader_holds_nobody_up(redis: RedisCluster, source: Source) -> None:
    redis.set("stampede:{widow}:lock", "of a dead caller", px=100)
    cache = recipe("stampede_lock").StampedeLock(redis, source.load, load_limit_ms=100)
    assert cache.get("widow") == b"first"


def test_early_expiration(redis: RedisCluster, source: Source) -> None:
    now_s, chance = 1000.0, 1.0

    def slow_load(name: str) -> bytes:
        nonlocal now_s
        now_s += 2
        return source.load(name)

    cache = recipe("early_expiration").EarlyExpiration(
        redis, slow_load, ttl_s=60, now_s=lambda: now_s, random_unit=lambda: chance
    )
    cache.get("early")
    now_s += 55
    cache.get("early")
    assert source.loads == 1
    chance = 0.01  # -2 s * ln 0.01 = 9.2 s ahead, past the 5 s that are left
    cache.get("early")
    assert source.loads == 2


def test_two_ttls(redis: RedisCluster, source: Source) -> None:
    cache = recipe("two_ttls").TwoTtls(redis, source.load, soft_ms=60_000, retry_ms=60_000)
    assert [cache.get("two"), cache.get("two"), source.loads] == [b"first", b"first", 1]
    redis.delete("soft:{two}:fresh")
    source.value = b"second"
    source.gate.clear()
    with ThreadPoolExecutor(1) as threads:
        loader = threads.submit(cache.get, "two")
        wait_until(lambda: source.loads == 2)
        assert cache.get("two") == b"first"
        source.gate.set()
        assert loader.result(DEADLINE_S) == b"second"
    assert cache.get("two") == b"second"


def test_fenced_lock(redis: RedisCluster, database: sqlite3.Connection) -> None:
    module = recipe("fenced_lock")
    register = module.FencedRegister(database, "fence")
    first, second = (module.FencedLock(redis, "fence", register.next_token) for _ in range(2))
    old = first.acquire()
    assert second.acquire() is None
    assert first.extend()
    redis.delete("lock:fence")  # as if its time had run out
    new = second.acquire()
    assert new > old
    assert [first.extend(), first.release()] == [False, False]
    assert [register.write(b"new", new), register.write(b"late", old), register.read()] == [
        True,
        False,
        b"new",
    ]
    assert second.release()


def test_a_lock_that_expires_before_its_token_comes_is_not_acquired(redis: RedisCluster) -> None:
    def late_token() -> int:
        redis.delete("lock:late")
        return 1

    assert recipe("fenced_lock").FencedLock(redis, "late", late_token).acquire() is None


@pytest.mark.costly
def test_a_failover_that_loses_the_lock_fences_its_holder(
    database: sqlite3.Connection, free_run: Callable[[int], int]
) -> None:
    module = recipe("fenced_lock")
    register = module.FencedRegister(database, "fence")
    patient = {"cluster-node-timeout": 60_000, "cluster-machine-timeout": 0}
    with Cluster(shards=1, replicas=1, port=free_run(2), config=patient) as cluster:
        primary, replica = cluster.nodes
        with RedisCluster.from_url(primary.url) as client:
            cluster.partition(primary)  # so the replica never hears of the lock
            old = module.FencedLock(client, "fence", register.next_token, ttl_ms=600_000).acquire()
        primary.kill()
        replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
        cluster.reconnect()
        cluster.settle()
        with RedisCluster.from_url(replica.url) as client:
            new = module.FencedLock(client, "fence", register.next_token, ttl_ms=600_000).acquire()
    assert new > old
    assert register.write(b"new", new)
    assert not register.write(b"late", old)
    assert register.read() == b"new"


def test_rate_limiter(redis: RedisCluster) -> None:
    limiter = recipe("rate_limiter").RateLimiter(redis, period_ms=600_000, burst=3)
    assert [limiter.take("caller") for _ in range(3)] == [0, 0, 0]
    assert 0 < limiter.take("caller") <= 600_000
    assert limiter.take("another") == 0
    brief = recipe("rate_limiter").RateLimiter(redis, period_ms=200, burst=3)
    wait_until(lambda: brief.take("eager") > 0, "the burst is used up")
    wait_until(lambda: brief.take("eager") == 0, "a period has passed")


def test_leaderboard(redis: RedisCluster) -> None:
    module = recipe("leaderboard")
    board, other = module.Leaderboard(redis, "one"), module.Leaderboard(redis, "two")
    assert [board.report(f"p{score}", score) for score in range(5)] == [True] * 5
    assert [board.report("p4", 1), board.report("p0", 9), board.rank("p0"), board.rank("nobody")] == [
        False,
        True,
        0,
        None,
    ]
    assert board.around("p3", 1) == [("p4", 4.0), ("p3", 3.0), ("p2", 2.0)]
    other.report("guest", 5)
    assert module.merged_top([board, other], 3) == [("p0", 9.0), ("guest", 5.0), ("p4", 4.0)]


def test_job_queue(redis: RedisCluster) -> None:
    module = recipe("job_queue")
    queue = module.JobQueue(redis, "work", idle_ms=0, max_deliveries=2, max_length=2)
    queue.put(b"good")
    job = queue.take("one", wait_ms=10)
    assert job.payload == b"good"
    queue.done(job)
    queue.put(b"poison")
    taken = [queue.take(worker, wait_ms=10) for worker in ("one", "two", "three")]
    assert [job and job.payload for job in taken] == [b"poison", b"poison", None]
    assert [job.payload for job in queue.dead()] == [b"poison"]
    queue.put(b"a")
    queue.put(b"b")
    with pytest.raises(OverflowError):
        queue.put(b"c")


def test_traffic_summary(redis: RedisCluster) -> None:
    summary = recipe("traffic_summary").TrafficSummary(redis, "test")
    assert [summary.record(visitor, "/", 10) for visitor in "aab"] == [True, False, True]
    recipe("traffic_summary").TrafficSummary(redis, "test").record("c", "/slow", 500)
    assert summary.popular_pages() == [("/", 3), ("/slow", 1)]
    assert summary.latency_ms(0.5, 1) == [10, 500]


def test_shopping_cart(redis: RedisCluster) -> None:
    cart = recipe("shopping_cart").Cart(redis, "test")
    for item, cents in (("kettle", 1950), ('"],*,["', 400), ("kettle", 1950)):
        cart.add(item, cents)
    assert (cart.total_cents(), cart.items_above(1000)) == (4300, ["kettle"])
    assert cart.remove('"],*,["')
    assert cart.total_cents() == 3900


def test_product_search(redis: RedisCluster) -> None:
    node = redis.get_default_node()
    with RedisCluster(host=node.host, port=node.port, decode_responses=True) as decoding:
        products = recipe("product_search").Products(decoding, "test")
        products.put("1", "Steel kettle", "acme", 1950)
        products.put("2", "Whistling kettle", "zenith", 900)
        recipe("product_search").Products(decoding, "test").put("3", "Running shoes", "acme", 8000)
        assert products.find("kettles") == ["Whistling kettle", "Steel kettle"]
        assert products.find("") == ["Whistling kettle", "Steel kettle", "Running shoes"]
        assert products.find("-kettle) | *", most_cents=1000) == ["Whistling kettle"]
        assert products.count_by_brand() == {"acme": 2, "zenith": 1}
        assert products.complete("runing") == ["Running shoes"]


def test_similar_items(redis: RedisCluster) -> None:
    module = recipe("similar_items")
    films = module.SimilarItems(redis, "test", parts=3)
    years = {
        "The Terminator": 1984,
        "Terminator 2": 1991,
        "Amadeus": 1984,
        "The Matrix": 1999,
        "Matador": 1986,
    }
    for title, year in years.items():
        films.add(title, module.embed(title), {"year": year})
    found = films.like(module.embed("terminator"))
    assert {name for name, _ in found} == set(years)
    assert {name for name, _ in found[:2]} == {"The Terminator", "Terminator 2"}
    assert films.like(module.embed("terminator"), where=".year > 1990", count=1)[0][0] == "Terminator 2"
    assert films.like_item("The Terminator", count=1)[0][0] == "Terminator 2"
    assert [films.remove("Amadeus"), films.remove("Amadeus")] == [True, False]
    assert len(films.like(module.embed("x"))) == 4


def test_sensor_readings(redis: RedisCluster) -> None:
    module = recipe("sensor_readings")
    sensors, hour_ms = module.Sensors(redis, "test"), module.HOUR_MS
    for sensor, room, value in (("window", "hall", 18), ("door", "hall", 20), ("oven", "kitchen", 40)):
        sensors.install(sensor, room)
        sensors.record(sensor, 0, value)
    sensors.record("window", hour_ms, 19)
    assert sensors.warmest_hours("hall") == {0: 20, hour_ms: 19}
    sensors.record("window", 1, 24)
    assert sensors.warmest_hours("hall") == {0: 21, hour_ms: 19}
