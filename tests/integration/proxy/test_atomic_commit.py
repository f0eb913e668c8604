"""A write to several shards runs on all or on none, wherever a node stops (node/proxy/commit)."""

import re
import subprocess
import sys
from contextlib import ExitStack, suppress
from hashlib import sha1

import pytest
import redis

from gossip.slots import key_slot
from programs import program
from shoal.testing import Cluster, Error
from waiting import wait_until

from .durable import durable, field, stat
from .test_transactions import INCREMENTS, KEYS, ON, held_up, in_order, transaction

PATIENT = {"cluster_node_timeout": 60_000, "cluster_proxy_timeout": 600_000}
"""Only a killed node is replaced, and no reservation is given up."""
ALL, NONE = [b"1", b"1"], [None, None]


class Transfer:
    """A transaction on two shards, which a node of the third sends. `first` is reserved first."""

    def __init__(self, cluster):
        self.cluster, setup = cluster, cluster.setup
        self.first_key, self.last_key = self.keys = sorted(
            "ab", key=lambda key: setup.primary_of(key).node_id
        )
        self.first, self.last = map(setup.primary_of, self.keys)
        (self.first_replica,), (self.last_replica,) = map(setup.replicas_of, self.keys)
        (self.sender,), self.bystander = setup.replicas_of("c"), setup.primary_of("c")
        self.client = cluster.connect(self.sender)
        self.requests = transaction(*[("INCR", key) for key in self.keys])
        self.paused = []

    def pause(self, node):
        node.pause()
        self.paused.append(node)

    def kill(self, node):
        node.kill()
        self.paused = [each for each in self.paused if each != node]

    def reserved(self):
        """Only the first shard is."""
        self.last.call("CLIENT", "PAUSE", 600_000, "WRITE")
        self.client.pipeline(*self.requests[:-1])
        self.client.post(self.requests[-1])
        wait_until(lambda: stat(self.last, "blocked_clients"))
        wait_until(lambda: b"cmdstat__reserve" in self.first.call("INFO", "commandstats"))

    def half_prepared(self):
        self.reserved()
        self.pause(self.first)
        self.last.call("CLIENT", "UNPAUSE")
        wait_for_vote(self.last)

    def prepared(self):
        """The sender is paused, and so is the last shard's primary, lest the shards decide."""
        self.half_prepared()
        self.pause(self.sender)
        self.pause(self.last)
        self.resume(self.first)
        wait_for_vote(self.first)

    def half_run(self):
        """The first shard's primary is paused."""
        self.prepared()
        self.pause(self.first)
        self.resume(self.last, self.sender)
        wait_until(lambda: stat(self.last_replica, "remembered_transactions"))

    def inherited(self):
        """The last shard has run its part, and is paused. The first one's replica has taken over."""
        self.half_run()
        self.pause(self.last)
        self.kill(self.first)
        wait_until(lambda: stat(self.first_replica, "undecided_transactions"))

    def resume(self, *nodes):
        for node in nodes or self.paused.copy():
            self.paused.remove(node)
            node.resume()

    def outcome(self):
        """Ends the faults, but restarts nothing. The keys must be writable afterwards."""
        self.resume()
        with suppress(Error):  # it may be dead
            self.last.call("CLIENT", "UNPAUSE")
        client = self.cluster.connect(self.bystander)
        values = wait_until(
            lambda: (found := client.ask("MGET", *self.keys)) and isinstance(found, list) and found
        )
        wait_until(lambda: client.ask("MSET", "{a}after", 1, "{b}after", 1) == b"OK", "the slots are free")
        return values

    def reply(self):
        reply = self.client.next()
        return reply.split()[0] if isinstance(reply, str) else reply


def wait_for_vote(node):
    """A later write is confirmed later."""
    wait_until(lambda: stat(node, "prepared_transactions"))
    assert node.call("SET", f"{{{other_tag(node)}}}later", 1) == b"OK"


def has_waiter(node):
    return re.search(rb" flags=\w*b", node.call("CLIENT", "LIST"))


def other_tag(node):
    """A tag of the node that the transfer does not use."""

    def is_served(tag):
        try:
            return node.call("EXISTS", tag) == 0
        except Error:
            return False

    return next(filter(is_served, "defghijk"))


@pytest.fixture
def start_transfer(free_port):
    with ExitStack() as stack:
        yield lambda **directives: Transfer(stack.enter_context(durable(free_port, **PATIENT | directives)))


def begin_snapshots(transfer, kind):
    """Keeps both primaries in the middle of a rewrite or of a full sync."""
    for node in (transfer.first, transfer.last):
        node.call("SET", other_tag(node), 1)
        node.call("CONFIG", "SET", "rdb-key-save-delay", 600_000_000)
        if kind == "rewrite":
            node.call("BGREWRITEAOF")
            wait_until(lambda node=node: stat(node, "aof_rewrite_in_progress"))
        else:
            transfer.cluster.direct(node).post(("PSYNC", "?", -1))
            wait_until(lambda node=node: stat(node, "connected_slaves") == 2)


def kills():
    for step in ("reserved", "half_prepared", "prepared", "half_run"):
        for victim in ("sender", "first", "last"):
            for snapshot in ("", "rewrite", "full sync"):
                is_quick = not snapshot and (step, victim) in (
                    ("half_prepared", "first"),
                    ("half_run", "first"),
                )
                yield pytest.param(step, victim, snapshot, marks=() if is_quick else pytest.mark.slow)


@pytest.mark.parametrize(("step", "victim", "snapshot"), list(kills()))
def test_a_kill_leaves_all_or_nothing(start_transfer, step, victim, snapshot):
    transfer = start_transfer()
    if snapshot:
        begin_snapshots(transfer, snapshot)
    getattr(transfer, step)()
    transfer.kill(killed := getattr(transfer, victim))
    values = transfer.outcome()
    if step in ("prepared", "half_run"):
        assert values == ALL
    elif (step, victim) in (("reserved", "sender"), ("half_prepared", "first")):
        assert values == NONE
    assert values in (ALL, NONE)
    if victim != "sender":
        reply = transfer.reply()
        assert reply in ([1, 1], "-UNCONFIRMED")
        if reply == [1, 1]:
            assert transfer.outcome() == ALL
    killed.restart()
    transfer.cluster.wait_until_forgotten()


def rewrite(node):
    before = stat(node, "aof_rewrites")
    node.call("BGREWRITEAOF")
    wait_until(lambda: stat(node, "aof_rewrites") > before and not stat(node, "aof_rewrite_in_progress"))


@pytest.mark.parametrize("preamble", ["yes", "no"])
def test_a_rewritten_file_keeps_the_part_and_the_mark(start_transfer, preamble):
    transfer = start_transfer(aof_use_rdb_preamble=preamble)
    transfer.half_run()
    for node in (transfer.first_replica, transfer.last, transfer.last_replica):
        rewrite(node)
    replica, *others = nodes = transfer.first_replica, transfer.last_replica, transfer.last, transfer.first
    for node in nodes:
        transfer.kill(node)
    replica.restart()
    wait_until(lambda: stat(replica, "prepared_transactions"))
    for node in others:
        node.restart()
    assert transfer.outcome() == ALL
    transfer.cluster.wait_until_forgotten()


def test_a_full_sync_carries_the_part_and_the_mark(start_transfer):
    """Neither may hold up the commands of the sync."""
    transfer = start_transfer()
    transfer.inherited()
    setup = transfer.cluster.setup

    def new_replica(primary):
        node = setup.start_node()
        node.call("CLUSTER", "MEET", "127.0.0.1", primary.port)
        wait_until(lambda: node.call("CLUSTER", "REPLICATE", primary.node_id), not_yet=Error)
        wait_until(lambda: field(node, "master_link_status") == "up")
        return node

    assert stat(new_replica(transfer.first_replica), "prepared_transactions") == 1
    transfer.first.restart()
    transfer.cluster.wait_until_in_sync(transfer.first)
    transfer.first_replica.pause()
    transfer.resume()
    assert stat(new_replica(transfer.last), "remembered_transactions") == 1
    transfer.first_replica.kill()
    assert transfer.outcome() == ALL


@pytest.mark.slow
def test_ctl_names_an_undecided_transaction_and_warns_of_splitting_it(start_transfer):
    transfer = start_transfer()
    transfer.inherited()
    transfer.first.restart()
    transfer.kill(transfer.last_replica)
    transfer.kill(transfer.last)

    def ctl(*args):
        command = [sys.executable, "-m", "ctl.cli", "cluster", *args, "--addr", transfer.bystander.address]
        done = subprocess.run(command, capture_output=True, text=True, stdin=subprocess.DEVNULL, check=False)
        return " ".join((done.stdout + done.stderr).split())

    name = field(transfer.first_replica, "undecided_transaction0").split(",")[0].removeprefix("name=")
    report = wait_until(lambda: name in (text := ctl("check")) and text)
    assert f"wait until {transfer.last.address} tells the outcome" in report
    assert "can split a transaction" in ctl("failover", transfer.sender.address, "--force")
    forgets = [each for node in (transfer.last, transfer.last_replica) for each in ("--forget", node.address)]
    assert "can split a transaction" in ctl("fix", *forgets)


def test_an_undecided_part_holds_up_only_its_slots(start_transfer):
    transfer = start_transfer()
    owner, key = transfer.first_replica, transfer.first_key
    tag = other_tag(transfer.first)
    transfer.inherited()
    reader = transfer.cluster.direct(owner)
    reader.post(("GET", key))
    wait_until(lambda: has_waiter(owner))
    assert owner.call("CONFIG", "SET", "maxclients", 500) == b"OK"
    wait_until(lambda: owner.call("SET", f"{{{tag}}}brief", 1, "PX", 1), not_yet=Error)
    wait_until(lambda: stat(owner, "expired_keys_active"))
    assert f"slots={key_slot(key.encode())},awaits=" in field(owner, "undecided_transaction0")
    transfer.resume()
    assert reader.next() == b"1"


def test_an_inherited_part_runs_as_it_would_have(start_transfer):
    """It has its script, its user's rules, its fieldset and its time, whatever has become of them."""
    transfer = start_transfer()
    key, client = transfer.first_key, transfer.client
    script = "redis.call('SET', KEYS[1], 1) redis.pcall('APPEND', KEYS[1], 'forbidden')"
    client.ask("ACL", "SETUSER", "app", "on", "nopass", "~*", "+@all", "-append")
    client.pipeline(("SCRIPT", "LOAD", script), ("AUTH", "app", "x"), ("HIMPORT", "PREPARE", "set", "f"))
    transfer.requests = transaction(
        ("EVALSHA", sha1(script.encode()).hexdigest(), 1, key),
        ("HIMPORT", "SET", f"{{{key}}}hash", "set", "v"),
        ("SET", f"{{{key}}}timed", 1, "EX", 1000),
        ("INCR", transfer.last_key),
    )
    transfer.inherited()
    owner = transfer.first_replica
    latest_s = int(owner.call("TIME")[0])
    owner.call("SCRIPT", "FLUSH")
    wait_until(lambda: int(owner.call("TIME")[0]) > latest_s + 1)
    assert transfer.outcome() == ALL
    assert owner.call("HGETALL", f"{{{key}}}hash") == [b"f", b"v"]
    assert owner.call("EXPIRETIME", f"{{{key}}}timed") <= latest_s + 1001


def test_the_client_gets_its_replies_although_the_shards_have_decided(start_transfer):
    transfer = start_transfer()
    transfer.client.ask("HELLO", 3)
    transfer.requests.insert(-1, ("ZINCRBY", "{a}scores", 1.5, "x"))
    transfer.prepared()
    transfer.resume(transfer.last)
    assert transfer.cluster.connect(transfer.bystander).ask("MGET", "a", "b") == ALL
    transfer.resume()
    assert transfer.reply() == [1, 1, 1.5]


def test_a_shard_below_its_minimum_still_answers(start_transfer):
    transfer = start_transfer(min_replicas_to_acknowledge=1, min_replicas_policy="refuse")
    transfer.half_prepared()
    transfer.kill(transfer.first)
    assert transfer.reply() == "-UNCONFIRMED"
    assert transfer.last.call("INCR", transfer.last_key) == 1
    assert "NOREPLICAS" in transfer.cluster.direct(transfer.first_replica).ask("INCR", transfer.first_key)


def test_the_last_slots_stay_until_no_shard_needs_a_mark(start_transfer):
    transfer = start_transfer()
    transfer.half_run()
    source, ranges = transfer.last, (0, 5460) if transfer.last_key == "b" else (10923, 16383)
    source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *ranges, "NODE", transfer.bystander.node_id)
    wait_until(lambda: transfer.bystander.call("CLUSTER", "GETSLOTMIGRATIONS"))
    reader, read = transfer.cluster.connect(transfer.bystander), ("MGET", transfer.last_key, "c")
    wait_until(lambda: reader.post(read) or has_waiter(source), "the move keeps new reservations out")
    assert source.call("GET", transfer.last_key) == b"1"
    transfer.kill(transfer.first)
    wait_until(lambda: stat(transfer.bystander, "slot_migrations_succeeded"))
    assert transfer.outcome() == ALL


def test_a_slot_is_not_removed_by_hand_while_its_part_is_undecided(start_transfer):
    transfer = start_transfer()
    transfer.inherited()
    owner, slot = transfer.first_replica, key_slot(transfer.first_key.encode())
    operator = transfer.cluster.direct(owner)
    for order in (
        ("DELSLOTS", slot),
        ("DELSLOTSRANGE", slot, slot),
        ("FLUSHSLOTS",),
        ("SETSLOT", slot, "NODE", transfer.bystander.node_id),
        ("RESET",),
    ):
        refusal = operator.pipeline(*transaction(("CLUSTER", *order)))[-1]
        assert refusal == ["-TRYAGAIN A transaction across shards is undecided"], order
    operator.post(("CLUSTER", "DELSLOTS", slot))
    wait_until(lambda: has_waiter(owner))
    transfer.resume()
    assert operator.next() == b"OK"
    owner.call("CLUSTER", "ADDSLOTS", slot)
    assert transfer.outcome() == ALL


def test_a_shard_keeps_its_record_while_a_part_is_undecided(start_transfer):
    transfer = start_transfer()
    transfer.inherited()
    for node in (transfer.first_replica, transfer.bystander):
        node.call("CONFIG", "SET", "cache", "yes")
    wait_until(lambda: field(transfer.bystander, "cluster_shard_record") == "off")
    assert field(transfer.first_replica, "shard_is_in_sync") == "1"
    assert transfer.outcome() == ALL
    wait_until(lambda: not field(transfer.first_replica, "shard_is_in_sync"))


def test_a_shard_without_a_replica_finds_its_part_after_a_restart(start_cluster):
    cluster = start_cluster(*ON)
    first = cluster.nodes[in_order(cluster)[0]]
    with held_up(cluster, cluster.connect(3), INCREMENTS):
        first.pause()
    alone = next(node for node in (cluster.nodes[0], cluster.nodes[2]) if node != first)
    for node in {*cluster.nodes[:3]} - {first}:
        wait_for_vote(node)
    alone.kill()
    alone.restart()
    wait_until(lambda: stat(alone, "undecided_transactions"))
    first.resume()
    assert cluster.connect(0).ask("MGET", *KEYS) in ([b"1"] * 3, [None] * 3)
    wait_until(lambda: not any(stat(node, "remembered_transactions") for node in cluster.nodes))


@pytest.mark.cache_mode
@pytest.mark.parametrize("workers", ["1", "3"])
def test_a_cache_decides_without_the_clients_node(start_cluster, workers):
    cluster = start_cluster(*ON, "--worker-threads", workers)
    first, _, last = in_order(cluster)
    with held_up(cluster, cluster.connect(3), INCREMENTS):
        cluster.nodes[first].pause()
    wait_until(lambda: stat(cluster.nodes[last], "prepared_transactions"))
    cluster.nodes[3].pause()
    cluster.nodes[first].resume()
    assert cluster.connect(0).ask("MGET", *KEYS) in ([b"1"] * 3, [None] * 3)
    cluster.nodes[3].kill()
    assert len(set(cluster.connect(0).pipeline(*INCREMENTS)[-1])) == 1


def test_a_stalled_node_holds_slots_only_for_its_patience(start_cluster):
    cluster = start_cluster(*ON, "--cluster-proxy-timeout", "10000", "--cluster-node-timeout", "600000")
    client, first = cluster.connect(3), in_order(cluster)[0]
    with held_up(cluster, client, INCREMENTS):
        cluster.nodes[3].pause()
    assert cluster.admins[first].ask("INCRBY", KEYS[first], 10) == 10
    cluster.nodes[3].resume()
    assert sorted(client.next()) == [1, 1, 11]


def test_a_part_is_dropped_once_its_other_shard_is_forgotten(start_cluster):
    cluster = start_cluster(*ON, "--cluster-require-full-coverage", "no")
    first, second, last = in_order(cluster)
    with held_up(cluster, cluster.connect(last), INCREMENTS):
        cluster.nodes[first].pause()
    wait_until(lambda: all(stat(cluster.nodes[each], "undecided_transactions") for each in (second, last)))
    lost = {first, 3} if first == 1 else {first}
    for number in sorted(lost, reverse=True):
        cluster.nodes[number].kill()
    for number in {0, 1, 2, 3} - lost:
        cluster.admins[number].ask("CONFIG", "SET", "cluster-node-timeout", 1000)
        for each in lost:
            cluster.admins[number].ask("CLUSTER", "FORGET", cluster.ids[each])
    assert [cluster.admins[each].ask("GET", KEYS[each]) for each in (second, last)] == NONE


def test_a_request_within_one_shard_prepares_nothing(start_cluster):
    """The keys a and d have the same owner."""
    cluster = start_cluster(*ON)
    client = cluster.connect(0, ("MSET", "a", 1, "d", 1), *transaction("INCR a", "INCR d"), ("MGET", *KEYS))

    def logged():
        return b"".join(path.read_bytes() for path in cluster.nodes[2].directory.glob("*/*.incr.aof"))

    assert b"INCR" in logged()
    assert b"shoal-commit" not in logged()
    assert client.ask("DEL", "a", "b") == 1
    assert b"shoal-commit done" in logged()


@pytest.mark.cache_mode
def test_transactions_are_refused_while_valkey_is_a_member():
    """It could take over, and would know nothing of a prepared part."""
    with Cluster(shards=2, replicas=0, proxy=True) as cluster, redis.Redis(port=cluster.proxy_port) as client:

        def transact():
            try:
                return client.pipeline().set("a", 1).set("b", 1).execute()
            except redis.RedisError as error:
                return str(error)

        assert transact() == [True, True]
        valkey = cluster.join(
            cluster.start_node(server=program("valkey-9/valkey-server")), replica_of=cluster.nodes[0]
        )
        wait_until(lambda: "Run Shoal on all nodes" in transact())
        assert client.mset({"a": 2, "b": 2})
        valkey.kill()
        for node in cluster.nodes[:2]:
            node.call("CLUSTER", "FORGET", valkey.node_id)
        wait_until(lambda: transact() == [True, True])


def test_requests_for_the_slots_of_an_undecided_part_do_not_wait_for_ever(start_transfer):
    transfer = start_transfer()
    transfer.inherited()
    owner, key = transfer.cluster.direct(transfer.first_replica), transfer.first_key
    proxied = transfer.cluster.connect(transfer.first_replica)
    proxied.post(("GET", key))
    wait_until(lambda: has_waiter(transfer.first_replica))
    owner.ask("CONFIG", "SET", "cluster-proxy-timeout", 1000)
    undecided = "TRYAGAIN A transaction across shards is undecided"
    assert undecided in proxied.next()
    assert undecided in owner.ask("SET", key, 5)
    assert undecided in owner.pipeline(*transaction(("INCR", key)))[-1]
    assert undecided in owner.ask("FLUSHALL")
    assert owner.ask("PING") == b"PONG"
    assert transfer.outcome() == ALL
