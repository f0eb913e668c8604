"""ctl.local.plan.new_ids: a nodes.conf under new ids."""

from random import Random

import pytest

from ctl.local.plan.new_ids import new_id, own_id, renew
from ctl.snapshot import Address
from gossip import nodes_conf

A, B, C = (digit * 40 for digit in "abc")
SHARD, OTHER_SHARD = "1" * 40, "2" * 40
CONF = "\n".join(
    (
        f"{A} 10.0.0.1:7000@17000,a.example,tls-port=7400,nodename=one,shard-id={SHARD} myself,master - 0 5 3"
        f" connected 0-99 [7->-{B}]",
        f"{B} 10.0.0.2:7000@17000,b.example,tls-port=7400,shard-id={OTHER_SHARD} master,fail - 4 5 2"
        " disconnected 100-16383",
        f"{C} 10.0.0.3:7000@17000,,tls-port=0,shard-id={SHARD} slave {A} 0 5 3 connected",
        "vars currentEpoch 9 lastVoteEpoch 8 shoal-given 200 shoal-backup 1782874800:93600",
        f"vars shoal-announced {B},client-ipv4=10.0.0.2,client-tcp-port=7400",
        f"vars shoal-slot 8:{A}:{B}:",
        "",
    )
)
ADDRESSES = {A: Address("127.0.0.1", 7100), B: Address("127.0.0.1", 7101)}


def test_slots_roles_and_epochs_stay() -> None:
    before, after = nodes_conf.parse(CONF.encode()), nodes_conf.parse(renew(CONF, "n", ADDRESSES).encode())
    assert [each.slots for each in after.records] == [each.slots for each in before.records]
    assert [each.config_epoch for each in after.records] == [3, 2, 3]
    assert (after.current_epoch, after.last_vote_epoch, after.given) == (9, 8, before.given)
    assert after.records[2].replica_of == new_id(A, "n")
    assert after.myself.migrating == {7: new_id(B, "n")}
    assert after.changes == (nodes_conf.SlotChange(8, new_id(A, "n"), new_id(B, "n"), ""),)
    assert nodes_conf.load(renew(CONF, "n", ADDRESSES).encode(), 1, Random(1)).me.node_id == new_id(A, "n")


def test_the_copies_of_voters_vote_in_a_set_of_another_origin() -> None:
    text = renew(f"vars shoal-voters {SHARD}:4:{A},{B}:{C}\n{CONF}", "n", ADDRESSES)
    origin, a, b, c = (new_id(each, "n") for each in (SHARD, A, B, C))
    assert tuple(nodes_conf.parse(text.encode()).voter_set) == (origin, 4, {a, b}, {c})


def test_nothing_refers_to_the_original() -> None:
    text = renew(CONF, "n", ADDRESSES)
    for old in (A, B, C, SHARD, "10.0.0.", "example", "7400", "nodename", "backup"):
        assert old not in text


def test_members_are_at_the_addresses_of_the_copies_and_none_has_failed() -> None:
    records = nodes_conf.parse(renew(CONF, "n", ADDRESSES).encode()).records
    assert [(each.ip, each.port, each.bus_port) for each in records] == [
        ("127.0.0.1", 7100, 17_100),
        ("127.0.0.1", 7101, 17_101),
        ("", 0, 0),
    ]
    flags = [nodes_conf.flag_names(each.flags) for each in records]
    assert flags == ["myself,master", "master", "slave,noaddr"]


def test_the_files_of_a_cluster_agree_when_they_are_renewed_by_the_same_name() -> None:
    other = CONF.replace("myself,", "").replace("master,fail", "myself,master")
    assert own_id(renew(CONF, "staging", {})) == new_id(A, "staging")
    assert own_id(renew(other, "staging", {})) == new_id(B, "staging")
    assert renew(CONF, "staging", {}) != renew(CONF, "test", {})


def test_a_file_of_redis_7_0_is_renewed_too() -> None:
    line = "myself,master - 0 0 1 connected 0-16383"
    text = f"{A} 10.0.0.1:7000@17000 {line}\nvars currentEpoch 1 lastVoteEpoch 0\n"
    assert renew(text, "n", ADDRESSES).startswith(
        f"{new_id(A, 'n')} 127.0.0.1:7100@17100 myself,master - 0 0 1 "
    )


@pytest.mark.parametrize("text", ["", "port 7000\n", CONF.partition("\n")[2]])
def test_another_file_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="no line is flagged myself"):
        own_id(text)
