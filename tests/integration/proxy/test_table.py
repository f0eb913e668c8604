"""Every command without keys gives a single server's reply on a proxy port, or an error with a remedy."""

import shlex
from hashlib import sha1

import pytest

from gossip.slots import key_slot
from node.commands import load_all
from node.registry.spec import DECLARED, Route

pytestmark = pytest.mark.costly

load_all()
KEYLESS = {spec.name.decode(): spec for spec in DECLARED if spec.handler and not spec.derived.has_keys}
SHA = sha1(b"return 1").hexdigest()
LIBRARY = '"#!lua name={0}\nredis.register_function([[{0}]], function() return 1 end)"'
SETUP = [
    "FT.CREATE index SCHEMA t TEXT g TAG n NUMERIC",
    "FT.DICTADD words one two",
    *[f"HSET {tag} t word g {tag} n {ord(tag)}" for tag in "abc"],
    *[f"TS.ADD {{{tag}}}series 1 1 LABELS kind any" for tag in "abc"],
    "EVAL 'return 1' 1 a",
    "FUNCTION LOAD " + LIBRARY.format("first"),
]
# These run last, in this order. All others get as many arguments "1" as they need.
ARGUMENTS = {
    "KEYS": "*",
    "SCRIPT|EXISTS": f"{SHA} {'0' * 40}",
    "SCRIPT|SHOW": SHA,
    "SCRIPT|LOAD": "'return 2'",
    "FUNCTION|LOAD": LIBRARY.format("second"),
    "FUNCTION|DELETE": "first",
    "COMMAND|DOCS": "get",
    "COMMAND|INFO": "get",
    "COMMAND|GETKEYS": "MGET a b",
    "CONFIG|GET": "maxmemory-policy",
    "CONFIG|SET": "notify-keyspace-events ''",
    "ACL|SETUSER": "passing",
    "ACL|DELUSER": "passing",
    "ACL|GETUSER": "default",
    "ACL|DRYRUN": "default MGET a b",
    "WAIT": "0 1",
    "WAITAOF": "0 0 1",
    "TS.QUERYINDEX": "kind=any",
    "TS.QUERYLABELS": "VALUES kind",
    "TS.MGET": "FILTER kind=any",
    "TS.MRANGE": "- + FILTER kind=any",
    "TS.MREVRANGE": "- + FILTER kind=any",
    "FT.SEARCH": "index word SORTBY n",
    "FT.AGGREGATE": "index * GROUPBY 0 REDUCE SUM 1 @n",
    "FT.TAGVALS": "index g",
    "FT.SPELLCHECK": "index 'wurd @t:ward'",
    "FT.EXPLAIN": "index word",
    "FT.EXPLAINCLI": "index word",
    "FT.CONFIG": "GET TIMEOUT",
    "FT.DICTDEL": "words one",
    "FT.DICTDUMP": "words",
    "FT.SYNUPDATE": "index group one two",
    "FT.SYNDUMP": "index",
    "FT.ALTER": "index SCHEMA ADD m NUMERIC",
    "FT.ALIASADD": "alias index",
    "FT.ALIASUPDATE": "alias index",
    "FT.ALIASLIST": "index",
    "FT.ALIASDEL": "alias",
    "FT.DROPINDEX": "index",
    **dict.fromkeys(("SCRIPT|FLUSH", "FUNCTION|FLUSH", "FLUSHDB", "FLUSHALL"), ""),
}
FOR_CLUSTER_CLIENTS = {"CLUSTER|INFO", "CLUSTER|SHARDS", "CLUSTER|SLOTS", "READONLY", "READWRITE"}
FOR_ONE_SHARD = {"SAVE", "BGSAVE", "BGREWRITEAOF"}
UNORDERED = {"KEYS", "TS.QUERYINDEX", "TS.MGET", "TS.MRANGE", "TS.MREVRANGE"}
# Two single servers would differ too, so only the types of the replies are compared.
OF_ONE_SERVER = (
    "ACL|GENPASS", "CLIENT|ID", "CLIENT|INFO", "CLIENT|LIST", "HELLO", "INFO", "LASTSAVE", "LATENCY|",
    "LOLWUT", "MEMORY|", "RANDOMKEY", "SCAN", "SLOWLOG|", "TIME",
)  # fmt: skip


def request_of(name):
    words = name.split("|")
    if name in ARGUMENTS:
        return words + shlex.split(ARGUMENTS[name])
    return words + ["1"] * (abs(KEYLESS[name].arity) - len(words))


def comparable(name, reply):
    if name.startswith(OF_ONE_SERVER):
        return type(reply)
    return sorted(reply) if name in UNORDERED else reply


def alone(connection, request):
    return connection.ask(*request)


def in_transaction(connection, request):
    _, queued, replies = connection.pipeline(("MULTI",), request, ("EXEC",))
    return replies[0] if queued == b"QUEUED" and isinstance(replies, list) else queued


@pytest.mark.parametrize(
    ("node", "protocol", "run"),
    [(0, 2, alone), pytest.param(3, 3, alone, marks=pytest.mark.slow), (2, 2, in_transaction)],
)
def test_every_command_is_whole_or_refused(cluster, start_single, node, protocol, run):
    connect_single, wrong = start_single(), {}
    for client in (cluster.connect(node, ("FUNCTION", "FLUSH")), connect_single()):
        assert not [reply for reply in client.pipeline(*map(shlex.split, SETUP)) if isinstance(reply, str)]

    def ask(connection, name):
        with connection.socket:
            connection.ask("HELLO", protocol)
            if name == "QUIT":
                return connection.ask(name)
            reply = run(connection, request_of(name))
            connection.ask("RESET")
            return reply

    for name in [*sorted(KEYLESS.keys() - ARGUMENTS.keys()), *ARGUMENTS]:
        reply, route = ask(cluster.connect(node), name), KEYLESS[name].route
        if reply == "-ERR Command not allowed inside a transaction":
            is_right = ask(connect_single(), name) == reply
        elif name == "SWAPDB":
            is_right = "use a server with cluster-enabled no" in reply
        elif route == Route.ONE_NODE or (name in FOR_ONE_SHARD and run is alone):
            is_right = "Use ctl, or the node's own port" in reply
        elif route == Route.CLUSTER_ONLY:
            is_right = reply == "-ERR This instance has cluster support disabled"
        elif run is in_transaction and isinstance(reply, str) and "Send it outside MULTI" in reply:
            is_right = route not in (Route.AT_ONCE, Route.ANYWHERE)
        elif name in FOR_CLUSTER_CLIENTS:
            is_right = not isinstance(reply, str)
        elif name in ("ACL|SAVE", "CONFIG|REWRITE"):  # the single server has no files
            is_right = reply == b"OK"
        else:
            is_right = comparable(name, reply) == comparable(name, ask(connect_single(), name))
        if not is_right:
            wrong[name] = reply
    assert not wrong


# Otherwise they would fail before they use a link.
OF_ONE_USER = {
    "SCAN": "0 COUNT 100000",
    "CLIENT|KILL": "127.0.0.1:1",
    "CLIENT|TRACKING": "ON BCAST",
    "CONFIG|GET": "max*",
    "INFO": "everything",
    "SLOWLOG|GET": "",
    "COMMANDLOG|GET": "1 slow",
    "COMMANDLOG|LEN": "slow",
    "COMMANDLOG|RESET": "slow",
    "SUBSCRIBE": "__keyspace@0__:c",
    "PSUBSCRIBE": "*",
    "SSUBSCRIBE": "c",
    "FT.CREATE": "other SCHEMA t TEXT",
    "FT.HYBRID": "vectors SEARCH word VSIM @v $v PARAMS 2 v abcd",
    "FT.INFO": "index",
    "FT.PROFILE": "index AGGREGATE QUERY word",
    "FT.DROP": "vectors KEEPDOCS",
    **dict.fromkeys(("MGET", "EXISTS", "TOUCH"), "a b c"),
    **dict.fromkeys(("DEL", "UNLINK", "WATCH"), "{a}1 {b}1 {c}1"),
    "MSET": "{a}1 1 {b}1 1 {c}1 1",
    "JSON.MGET": "{a}2 {b}2 {c}2 $",
}


@pytest.mark.slow
def test_every_command_needs_only_its_own_permission(start_cluster, start_single):
    """No node logs a denial that one server does not, so none is hidden in a partial reply either."""
    cluster, connect_single = start_cluster(), start_single()
    specs = {spec.name.decode(): spec for spec in DECLARED if spec.handler}
    names = [*sorted(specs.keys() - ARGUMENTS.keys()), *ARGUMENTS]
    names = [name for name in names if specs[name].route not in (Route.ONE_NODE, Route.CLUSTER_ONLY)]
    vectors = "FT.CREATE vectors SCHEMA t TEXT v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"

    def request(name):
        if name in OF_ONE_USER:
            return name.split("|") + OF_ONE_USER[name].split()
        if name in KEYLESS:
            return request_of(name)
        return name.split("|") + ["0.001"] * (abs(specs[name].arity) - len(name.split("|")))

    def denials(connect, admins):
        connect().pipeline(*map(shlex.split, [*SETUP, vectors]))
        for admin in admins:
            admin.pipeline(
                *[("ACL", "SETUSER", name, "on", "nopass", "~*", "&*", f"+{name}") for name in names]
            )
        refused = set()
        for name in names:
            client = connect()
            with client.socket:
                logged_in, reply = client.pipeline(("HELLO", 3, "AUTH", name, ""), request(name))
            assert isinstance(logged_in, dict)
            if isinstance(reply, str) and "NOPERM" in reply:
                refused.add(name)
        return refused, {(entry[9], entry[7]) for admin in admins for entry in admin.ask("ACL", "LOG", 128)}

    assert key_slot(b"0.001") > 5461  # not at node 0
    assert denials(lambda: cluster.connect(0), cluster.admins) == denials(connect_single, [connect_single()])
