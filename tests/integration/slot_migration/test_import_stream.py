"""The target of an atomic migration applies its source's commands as a replica applies its primary's."""

from collections.abc import Callable

import pytest
import redis

from connections import raw_client
from slot_moves import REDIS, SHOAL, VALKEY, Node, fill, form, moving, outcome, start_move
from waiting import standing_still, wait_until

Start = Callable[..., Node]
BOTH_PROTOCOLS = pytest.mark.parametrize("pulled", [False, True], ids=["sent", "pulled"])


def now_ms(node: Node) -> int:
    seconds, microseconds = node.client.time()
    return int(seconds * 1000 + microseconds // 1000)


@BOTH_PROTOCOLS
def test_a_slot_with_a_live_producer_moves(cluster_node: Start, pulled: bool) -> None:
    source, target = cluster_node(), cluster_node()
    form(source, target)
    with moving(source, target, pulled=pulled):
        given = source.order("XADD", "{b}s", "IDMP", "p", "1", "*", "f", "v")
        derived = source.order("XADD", "{b}s", "IDMPAUTO", "p", "*", "f", "w")
    assert outcome(source)["state"] == "success"
    assert target.order("XADD", "{b}s", "IDMP", "p", "1", "*", "f", "v") == given
    assert target.order("XADD", "{b}s", "IDMPAUTO", "p", "*", "f", "w") == derived
    assert target.client.xlen("{b}s") == 2


@pytest.mark.cache_mode
def test_a_slot_with_a_live_producer_moves_from_redis(cluster_node: Start) -> None:
    source, target = cluster_node(server=REDIS), cluster_node()
    form(source, target)
    fill(source, 10)
    given = [source.order("XADD", "{b}s", "IDMP", "p", 0, "*", "f", "v")]
    source.client.config_set("rdb-key-save-delay", 100_000)
    start_move(source, target, pulled=True)

    def has_moved() -> bool:
        try:
            given.append(source.order("XADD", "{b}s", "IDMP", "p", len(given), "*", "f", "v"))
        except redis.exceptions.MovedError:
            return True
        return False

    wait_until(has_moved, "the slot moves while the producer writes")
    assert [entry for entry, _ in target.client.xrange("{b}s")] == given
    assert target.order("XADD", "{b}s", "IDMP", "p", len(given) - 1, "*", "f", "v") == given[-1]
    assert target.task()["retries"] == 0


@BOTH_PROTOCOLS
def test_the_targets_limits_for_clients_do_not_apply(cluster_node: Start, pulled: bool) -> None:
    source, target = cluster_node(), cluster_node()
    for limit in ("proto-max-bulk-len", "client-query-buffer-limit", "maxmemory-clients"):
        target.client.config_set(limit, "1mb")
    form(source, target)
    source.client.set("{b}big", "v" * 5_000_000)
    with moving(source, target, pulled=pulled):
        source.client.append("{b}big", "w")
        source.client.set("{b}new", "v" * 2_000_000)
        source.client.setrange("{b}grown", 2_000_000, "w")
    assert outcome(source)["state"] == "success"
    assert (target.client.strlen("{b}big"), target.client.strlen("{b}grown")) == (5_000_001, 2_000_001)
    assert target.client.strlen("{b}new") == 2_000_000


def test_the_sources_limits_for_clients_do_not_apply(cluster_node: Start) -> None:
    """A target that pulls slots is a client of the source."""
    source, target = cluster_node(), cluster_node()
    form(source, target)
    fill(source, 40, 500_000)
    source.client.config_set("client-output-buffer-limit", "normal 10kb 0 0", "maxmemory-clients", "100kb")
    start_move(source, target, pulled=True)
    assert outcome(source)["state"] == "success"


def test_the_sources_user_needs_no_permissions_to_keys(cluster_node: Start) -> None:
    source = cluster_node({"masteruser": "mover", "masterauth": "secret"})
    target = cluster_node()
    target.order("ACL", "SETUSER", "mover", "on", ">secret", "+cluster")
    form(source, target)
    source.client.rpush("{b}l", 2, 1)
    with moving(source, target, pulled=False):
        source.client.mset({"{b}w1": 2, "{b}w2": 1})
        source.client.sort("{b}l", by="{b}w*", store="{b}sorted")
    assert outcome(source)["state"] == "success"
    assert target.client.lrange("{b}sorted", 0, -1) == ["2", "1"]


@BOTH_PROTOCOLS
def test_keys_and_fields_expire_only_when_the_source_says_so(cluster_node: Start, pulled: bool) -> None:
    source, target = cluster_node(), cluster_node()
    form(source, target)
    with moving(source, target, pulled=pulled), standing_still(target.server.pid):
        with source.client.pipeline() as transaction:
            transaction.set("{b}k", "v", px=50).append("{b}k", "w").persist("{b}k")
            transaction.hset("{b}h", "f", 1).hpexpire("{b}h", 50, "f").hincrby("{b}h", "f", 1)
            transaction.hpersist("{b}h", "f").execute()
        expiry_ms = now_ms(source) + 50
        wait_until(lambda: now_ms(source) > expiry_ms, "the expiry times have passed")
    assert outcome(source)["state"] == "success"
    assert (target.client.get("{b}k"), target.client.hget("{b}h", "f")) == ("vw", "2")


@BOTH_PROTOCOLS
def test_a_target_that_holds_back_writes_of_clients_imports(cluster_node: Start, pulled: bool) -> None:
    source, target = cluster_node(), cluster_node({"min-replicas-to-write": "1"})
    form(source, target)
    target.order("CLIENT", "PAUSE", 60_000, "WRITE")
    with moving(source, target, pulled=pulled):
        source.client.set("{b}k", "v")
    assert outcome(source)["state"] == "success"
    assert target.client.get("{b}k") == "v"


@pytest.mark.parametrize("server", [SHOAL, pytest.param(VALKEY, marks=pytest.mark.cache_mode)])
def test_a_target_that_is_late_for_the_handover_gets_the_slot(cluster_node: Start, server: str) -> None:
    source, target = cluster_node(), cluster_node(server=server)
    form(source, target)
    source.client.set("{b}k", "v")
    with moving(source, target, pulled=False), standing_still(target.server.pid):
        source.order("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 0)
        late_ms = now_ms(source) + 500
        wait_until(lambda: now_ms(source) > late_ms, "the target is late")
    assert outcome(source)["state"] == "success"
    assert target.client.get("{b}k") == "v"


def test_changes_are_sent_when_their_command_is_disabled_for_clients(cluster_node: Start) -> None:
    disabled = {"rename-command": ['DEL ""', 'PEXPIREAT ""']}
    source, target = cluster_node(disabled), cluster_node(disabled)
    form(source, target)
    source.client.mset({"{b}gone": "v", "{b}timed": "v"})
    with moving(source, target, pulled=False):
        source.client.getdel("{b}gone")
        source.client.expire("{b}timed", 1000)
    assert outcome(source)["state"] == "success"
    assert (target.client.exists("{b}gone"), target.client.ttl("{b}timed") > 0) == (0, True)


def test_a_silent_source_is_not_closed_as_an_idle_client(cluster_node: Start) -> None:
    source, target = (cluster_node({"cluster-node-timeout": 60_000}) for _ in range(2))
    form(source, target)
    with moving(source, target, pulled=False), standing_still(source.server.pid):
        target.client.config_set("timeout", 1)
        with pytest.raises(EOFError):
            raw_client(target.server).reply()
        target.client.config_set("timeout", 0)
    assert outcome(source)["state"] == "success"
