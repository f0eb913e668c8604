"""Key patterns do not guard commands without keys. Each is classified here by what guards it instead."""

from contextlib import ExitStack

import pytest
import redis
from redis.exceptions import NoPermissionError

from node.search.catalog.catalog import encode
from shoal.testing import Cluster, Node

ADMINISTRATIVE = """
    ACL|DELUSER ACL|DRYRUN ACL|GETUSER ACL|LIST ACL|LOAD ACL|LOG ACL|SAVE ACL|SETUSER ACL|USERS BGREWRITEAOF
    BGSAVE CLIENT|KILL CLIENT|LIST CLIENT|NO-EVICT CLIENT|PAUSE CLIENT|UNBLOCK CLIENT|UNPAUSE CLUSTER|ADDSLOTS
    CLUSTER|ADDSLOTSRANGE CLUSTER|BUMPEPOCH CLUSTER|CANCELSLOTMIGRATIONS CLUSTER|COUNT-FAILURE-REPORTS
    CLUSTER|DELSLOTS CLUSTER|DELSLOTSRANGE CLUSTER|FAILOVER CLUSTER|FLUSHSLOTS CLUSTER|FORGET
    CLUSTER|GETSLOTMIGRATIONS CLUSTER|MEET CLUSTER|MIGRATESLOTS CLUSTER|MIGRATION CLUSTER|REPLICAS
    CLUSTER|REPLICATE CLUSTER|RESET CLUSTER|SAVECONFIG CLUSTER|SET-CONFIG-EPOCH CLUSTER|SETSLOT CLUSTER|SLAVES
    CLUSTER|SYNCSLOTS COMMANDLOG|GET COMMANDLOG|LEN COMMANDLOG|RESET CONFIG|GET CONFIG|RESETSTAT
    CONFIG|REWRITE CONFIG|SET DEBUG FAILOVER HOTKEYS|GET HOTKEYS|RESET HOTKEYS|START HOTKEYS|STOP LASTSAVE
    LATENCY|DOCTOR LATENCY|GRAPH LATENCY|HISTOGRAM LATENCY|HISTORY LATENCY|LATEST LATENCY|RESET MODULE|LIST
    MODULE|LOAD MODULE|LOADEX MODULE|UNLOAD MONITOR PFSELFTEST PSYNC REPLCONF REPLICAOF ROLE SAVE SHUTDOWN
    SLAVEOF SLOWLOG|GET SLOWLOG|LEN SLOWLOG|RESET SYNC CLUSTER|LEAVE-PROXY-PORT CLUSTER|VOTERS CLIENT|NO-LIMIT
    _TEMPLATES CLUSTER|SHARE CLUSTER|SHARED CLUSTER|KEY CLUSTER|UNSHARE CLUSTER|AUDIT
"""
OF_THE_CONNECTION = """
    ACL|WHOAMI ASKING AUTH CLIENT|CACHING CLIENT|CAPA CLIENT|GETNAME CLIENT|GETREDIR CLIENT|ID
    CLIENT|IMPORT-SOURCE CLIENT|INFO CLIENT|NO-TOUCH CLIENT|REPLY CLIENT|SETINFO CLIENT|SETNAME
    CLIENT|TRACKINGINFO DISCARD ECHO EXEC HELLO MULTI PING PUNSUBSCRIBE QUIT READONLY READWRITE RESET SELECT
    UNSUBSCRIBE UNWATCH WAIT WAITAOF HIMPORT|DISCARD HIMPORT|DISCARDALL HIMPORT|PREPARE SCRIPT|CONFINE
"""
WITHOUT_USER_DATA = """
    ACL|CAT ACL|GENPASS CLUSTER|INFO CLUSTER|KEYSLOT CLUSTER|LINKS CLUSTER|MYID CLUSTER|MYSHARDID
    CLUSTER|NODES CLUSTER|SHARDS CLUSTER|SLOTS COMMAND|COUNT COMMAND|DOCS COMMAND|GETKEYS
    COMMAND|GETKEYSANDFLAGS COMMAND|INFO COMMAND|LIST INFO LOLWUT MEMORY|DOCTOR MEMORY|MALLOC-STATS
    MEMORY|PURGE MEMORY|STATS TIME _ENTRIES _MEMBER _TRUNK
"""
# As in Redis, whoever may run these sees the names and counts of all users, but no values.
LISTING = """
    CLIENT|TRACKING CLUSTER|COUNTKEYSINSLOT CLUSTER|GETKEYSINSLOT CLUSTER|SLOT-STATS DBSIZE FT._LIST
    FT._NAMES KEYS PUBSUB|CHANNELS PUBSUB|NUMPAT PUBSUB|NUMSUB PUBSUB|SHARDCHANNELS PUBSUB|SHARDNUMSUB
    RANDOMKEY SCAN
"""
# Scripts, functions and dictionaries have no owner.
SHARED = """
    FT.DICTADD FT.DICTDEL FT.DICTDUMP FUNCTION|DELETE FUNCTION|DUMP FUNCTION|FLUSH FUNCTION|KILL FUNCTION|LIST
    FUNCTION|LOAD FUNCTION|RESTORE FUNCTION|STATS SCRIPT|DEBUG SCRIPT|EXISTS SCRIPT|FLUSH SCRIPT|KILL
    SCRIPT|LOAD SCRIPT|SHOW
"""
OF_CHANNELS = ["PUBLISH other m", "SUBSCRIBE other", "PSUBSCRIBE *"]
OF_WHOLE_DATABASES = ["FLUSHDB", "FLUSHALL", "SWAPDB 0 1", "CLUSTER|FLUSHSLOT 1", "TRIMSLOTS RANGES 1 1 1"]
# In this order, all succeed for the tenant {0}.
OF_A_TENANT = [
    "FT.CREATE {0}-new PREFIX 1 {0}: SCHEMA t TEXT",
    "FT.SEARCH {0} *",
    "FT.SEARCH {0}-alias *",
    "FT.AGGREGATE {0} * LOAD *",
    "FT.HYBRID {0} SEARCH word VSIM @v $v PARAMS 2 v abcd",
    "FT.PROFILE {0} SEARCH QUERY word",
    "FT.INFO {0}",
    "FT.EXPLAIN {0} word",
    "FT.EXPLAINCLI {0} word",
    "FT.SPELLCHECK {0} ward",
    "FT.TAGVALS {0} g",
    "FT.SYNUPDATE {0} group a b",
    "FT.SYNDUMP {0}",
    "FT.ALTER {0} SCHEMA ADD n NUMERIC",
    "FT.ALIASLIST {0}",
    "FT.ALIASADD second {0}",
    "FT.ALIASUPDATE third {0}",
    "FT.ALIASUPDATE {0}-alias app-spare",
    "FT.ALIASDEL {0}-alias",
    "TS.MGET FILTER tenant={0}",
    "TS.MRANGE - + FILTER tenant={0}",
    "TS.MREVRANGE - + FILTER tenant={0}",
    "TS.MRANGE 5 9 EXCLUDEEMPTY FILTER tenant={0}",
    "FT.DROP {0}-spare KEEPDOCS",
    "FT.DROPINDEX {0} DD",
]
WITH_THEIR_OWN_TEST = (
    "FT.CONFIG FT.CURSOR FT._MERGE TS.QUERYINDEX TS.QUERYLABELS _COVERAGE _HINT _INVALIDATE _MULTI _PART"
)
SCHEMA = "t TEXT g TAG v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"


def run(client, line):
    return client.execute_command(*line.replace("|", " ").split())


@pytest.fixture(scope="module")
def node():
    with Node() as started:
        yield started


@pytest.fixture(scope="module")
def cluster():
    with Cluster(shards=3, replicas=0, proxy=True, config={"cluster-node-timeout": 15_000}) as started:
        yield started


@pytest.fixture
def admin(node):
    with redis.from_url(node.url, protocol=2, decode_responses=True) as client:
        client.response_callbacks.clear()
        yield client


@pytest.fixture(params=["node", "cluster port", "proxy port"])
def user_with(request):
    """Connects as a user with these rules. The tenants `app` and `other` have keys and indexes."""
    if request.param == "node":
        nodes = [request.getfixturevalue("node")]
        url = whole = nodes[0].url
    else:
        cluster = request.getfixturevalue("cluster")
        nodes, whole = cluster.nodes, cluster.proxy_url
        url = whole if request.param == "proxy port" else cluster.url
    with redis.from_url(whole, protocol=2) as client:
        for name in run(client, "FT._LIST"):
            client.execute_command("FT.DROPINDEX", name)
        for tenant in ("app", "other"):
            run(client, f"HSET {tenant}:doc t word g tag v abcd")
            run(client, f"TS.ADD {tenant}:series 1 1 ON_DUPLICATE LAST LABELS tenant {tenant} kind any")
            for index in (tenant, f"{tenant}-spare"):
                run(client, f"FT.CREATE {index} PREFIX 1 {tenant}: SCHEMA {SCHEMA}")
            run(client, f"FT.ALIASADD {tenant}-alias {tenant}")

    def connect(rules):
        for each in nodes:
            with redis.from_url(each.url) as client:
                client.execute_command("ACL", "SETUSER", "user", "reset", "on", ">p", *rules.split())
        return clients.enter_context(redis.from_url(url, username="user", password="p", protocol=2))

    with ExitStack() as clients:
        yield connect


def allowed(client, lines):
    """The lines that are not refused with NOPERM."""

    def is_allowed(line):
        try:
            run(client, line)
        except NoPermissionError:
            return False
        return True

    return list(filter(is_allowed, lines))


def category(admin, name):
    return {each.upper() for each in run(admin, f"ACL CAT {name}")}


@pytest.mark.quick
def test_every_command_without_keys_is_classified(admin):
    commands = [each for *entry, subcommands in run(admin, "COMMAND") for each in subcommands or [entry]]
    keyless = [each[0].upper() for each in commands if not each[8] and not each[0].endswith("|help")]
    named = (
        f"{ADMINISTRATIVE} {OF_THE_CONNECTION} {WITHOUT_USER_DATA} {LISTING} {SHARED} {WITH_THEIR_OWN_TEST}"
    )
    sampled = {line.split()[0] for line in (*OF_CHANNELS, *OF_WHOLE_DATABASES, *OF_A_TENANT)}
    assert sorted([*named.split(), *sampled]) == sorted(keyless)


@pytest.mark.quick
def test_categories_agree_with_the_classes(admin):
    read, write, dangerous = (category(admin, name) for name in ("read", "write", "dangerous"))
    assert set(ADMINISTRATIVE.split()) <= (category(admin, "admin") & dangerous) - read - write
    assert {line.split()[0] for line in OF_WHOLE_DATABASES} <= (write & dangerous) - read
    assert write.isdisjoint(f"{OF_THE_CONNECTION} {WITHOUT_USER_DATA} {LISTING}".split())
    assert read.intersection(SHARED.split()) == {"FT.DICTDUMP"}


@pytest.mark.parametrize("line", OF_CHANNELS)
def test_channel_patterns_apply(admin, line):
    run(admin, "ACL SETUSER limited reset +@all &app")
    assert run(admin, f"ACL DRYRUN limited {line}").endswith("channel")


@pytest.mark.parametrize("line", OF_WHOLE_DATABASES)
def test_emptying_a_database_needs_access_to_it(admin, line):
    run(admin, f"ACL SETUSER limited reset +@all ~* db={1 if line == 'FLUSHDB' else 0}")
    assert "no permissions to access database" in run(admin, f"ACL DRYRUN limited {line}")


def test_a_tenant_reaches_only_its_own_indexes_and_series(user_with):
    user = user_with("+@all ~app:*")
    foreign = [line.format("other") for line in OF_A_TENANT]
    assert allowed(user, [*foreign, "FT.CREATE everything SCHEMA t TEXT", "FT.CURSOR READ other 1"]) == []
    assert run(user, "TS.QUERYINDEX kind=any") == [b"app:series"]
    assert run(user, "TS.QUERYLABELS VALUES tenant") == [b"app"]
    assert run(user, "FT.SEARCH app word NOCONTENT") == [1, b"app:doc"]
    own = [line.format("app") for line in OF_A_TENANT]
    assert allowed(user, own) == own


def test_rules_apply_however_a_command_is_spelled(user_with):
    lines = [line.lower() for line in OF_A_TENANT]
    user = user_with("+@all ~app:* (+@all -@search -@timeseries ~*)")
    assert allowed(user, [line.format("other") for line in lines]) == []
    user, own = user_with("+@search +@timeseries +del ~app:*"), [line.format("app") for line in lines]
    _, cursor = run(user, "ft.aggregate app * load * withcursor")
    with pytest.raises(redis.ResponseError, match="Cursor not found"):
        run(user, f"ft.cursor read app {cursor}")
    assert allowed(user, own) == own


def test_one_pattern_must_cover_a_whole_prefix(user_with):
    for patterns in ("~app: ~app:[^d]*", "~*[^c]"):
        assert allowed(user_with(f"+@all {patterns}"), ["FT.SEARCH app *"]) == []
        assert allowed(user_with(f"+@all %R~* {patterns}"), ["FT.DROPINDEX app DD"]) == []


@pytest.mark.parametrize("user_with", ["cluster port"], indirect=True)
def test_a_request_for_one_shards_part_is_checked_like_the_query(user_with):
    user, refused = user_with("+@all ~app:*"), 0
    for shard in user.execute_command("CLUSTER", "SLOTS"):
        with redis.Redis(port=shard[2][1], username="user", password="p") as client:
            try:
                part = client.execute_command("TS.MGET", "SHOAL-PART", "", "", "FILTER", "kind=any")
                assert b"other" not in part
            except NoPermissionError:
                refused += 1
    assert refused == 1


def test_changing_a_search_directive_needs_config_set(user_with):
    lines = ["FT.CONFIG GET TIMEOUT", "FT.CONFIG SET TIMEOUT 60000"]
    for rules in ("+@read", "+@search", "+@all -@dangerous", "+@all -config"):
        assert allowed(user_with(f"{rules} ~*"), lines) == lines[:1], rules
    assert allowed(user_with("+@search +config|set"), lines) == lines


@pytest.mark.parametrize("user_with", ["node", "cluster port"], indirect=True)
def test_merging_definitions_needs_the_right_to_change_every_index(user_with):
    for rules in ("+@all ~app:*", "+@all ~* -ft.dropindex", "+@all ~* -@admin"):
        with pytest.raises(NoPermissionError):
            user_with(rules).execute_command("FT._MERGE", encode([]))
    assert user_with("+@all ~*").execute_command("FT._MERGE", encode([])) == b"OK"


@pytest.mark.parametrize("user_with", ["node"], indirect=True)
def test_hints_need_the_right_to_restore_every_key(user_with):
    for rules in ("+@all ~app:*", "+@all ~* -restore", "+@all ~* -@admin"):
        with pytest.raises(NoPermissionError):
            user_with(rules).execute_command("_HINT", "")
    assert user_with("+@all ~*").execute_command("_HINT", "") == b"OK"


@pytest.mark.parametrize("user_with", ["node"], indirect=True)
def test_scripts_and_transactions_get_no_further(user_with):
    user, line = user_with("+@all ~app:*"), "FT.ALIASUPDATE other-alias app"
    with pytest.raises(NoPermissionError):
        user.eval("return redis.call(unpack(ARGV))", 0, *line.split())
    with pytest.raises(NoPermissionError), user.pipeline() as transaction:
        run(transaction, line).execute()
