"""Named voters on real nodes: `ctl cluster voters`, and the verbs that change them on the way."""

import signal
from collections.abc import Callable
from typing import Any

import pytest
from redis import Redis, RedisError

from ctl.changes.execute.change import ChangeRunner
from ctl.errors import CtlError
from ctl.local.execute.processes import send_signal
from shoal.testing import Cluster
from waiting import wait_until

pytestmark = pytest.mark.costly


def voters(ctl: Any, *where: str) -> list[int]:
    """The ports of the named voters."""
    document = ctl.json("voters", *where)
    named = document["voters"]["ids"] if document["voters"]["named"] else []
    return sorted(int(n["address"].rpartition(":")[2]) for n in document["nodes"] if n["id"] in named)


def kill(ctl: Any, *ports: int) -> None:
    for port in ports:
        [node] = [each for each in ctl.cluster.nodes if each.port == port]
        send_signal(node.process, signal.SIGKILL)
        wait_until(lambda node=node: not node.running, "the node has exited")


def accepts_writes(port: int) -> bool:
    try:
        with Redis("127.0.0.1", port) as client:
            return bool(client.set("key", "value"))
    except RedisError:
        return False


def codes(ctl: Any) -> set[str]:
    return {each["code"] for each in ctl.json("check", status=None)["findings"]}


@pytest.mark.guarantee
def test_one_shard_fails_over_by_itself(ctl: Any, free_run: Callable[[int], int]) -> None:
    port = free_run(3)
    assert "3 voters" in ctl("create", "--nodes", "3", "--replicas", "2", "--base-port", str(port))
    assert "nothing to do" in ctl("voters", "--auto")
    assert "3, 5 or 7" in ctl("voters", str(port), status=2)
    assert "no override is needed" in ctl("voters", "--force", "--yes", status=1)
    dead = ctl.cluster.node_id(ctl.cluster.nodes[0])
    kill(ctl, port)
    wait_until(lambda: accepts_writes(port + 1) or accepts_writes(port + 2), "a replica has taken over")
    wait_until(lambda: "voter-down" in codes(ctl), "check reports the dead voter")
    wait_until(
        lambda: any(n["link"] == "up" and n["primary_id"] != dead for n in ctl.json("voters")["nodes"]),
        "the other replica follows",
    )
    assert "returns to Redis's rule" in ctl("fix", "--forget", str(port), "--yes")
    assert voters(ctl) == []


@pytest.mark.quick
@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ("create --witness 127.0.0.1:1", "takes no address"),
        ("create 127.0.0.1:1 --witness", "needs an address"),
        ("add-node --witness --replica", "cannot be a replica"),
        ("voters --auto --primaries", "mutually exclusive"),
    ],
)
def test_contradictory_options(ctl: Any, arguments: str, text: str) -> None:
    assert text in ctl(*arguments.split(), status=2)


@pytest.mark.slow
def test_witnesses_come_and_go(ctl: Any) -> None:
    with Cluster(shards=2, joined=False, config={"cluster-node-timeout": 15_000}) as cluster:
        primary, replica, witness, other = cluster.nodes
        where = ("--addr", primary.address)
        assert "1 witness" in ctl(
            "create", "--witness", witness.address, primary.address, replica.address, "--yes"
        )
        assert "nothing to do" in ctl("rebalance", "--use-empty", *where)
        assert "returns to Redis's rule" in ctl("remove-node", witness.address, "--yes", *where)
        assert voters(ctl, *where) == []
        ctl("add-node", other.address, "--witness", "--yes", *where)
        assert set(voters(ctl, *where)) == {primary.port, replica.port, other.port}


@pytest.mark.guarantee
@pytest.mark.parametrize("survivor", [0, 1])
def test_a_lost_majority_is_overridden(ctl: Any, free_run: Callable[[int], int], survivor: int) -> None:
    port = free_run(3)
    ctl("create", "--nodes", "2", "--witness", "--base-port", str(port))
    kill(ctl, port + 2, port + 1 - survivor)
    wait_until(lambda: {"no-majority", "state-fail"} <= codes(ctl), "the survivor stops serving")
    override = ("failover", str(port + 1), "--takeover") if survivor else ("voters", "--force")
    assert "stopped for good" in ctl(*override, "--yes")
    assert accepts_writes(port + survivor)
    assert voters(ctl) == []
    wait_until(
        lambda: "must never run again" in ctl("check", "--json", status=1), "they are marked as failed"
    )


@pytest.mark.slow
def test_a_rollback_makes_a_voter_a_primary_again(
    ctl: Any, free_run: Callable[[int], int], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*_arguments: object, **_options: object) -> None:
        raise CtlError("stopped by the test")

    def roles() -> list[str]:
        return [node["role"] for node in ctl.json("status", status=None)["nodes"]]

    port = free_run(3)
    ctl("create", "--nodes", "2", "--replicas", "0", "--witness", "--base-port", str(port))
    with monkeypatch.context() as patch:
        patch.setattr(ChangeRunner, "_verify", fail)
        ctl("rebalance", "--weight", f"{port}=0", "--yes", status=1)
    wait_until(lambda: "replica" in roles(), "the emptied primary follows the other")
    ctl("rollback", "--yes")
    assert roles() == ["primary"] * 3
    assert voters(ctl) == [port, port + 1, port + 2]


@pytest.mark.slow
def test_redis_joins_after_a_return_to_its_rule(ctl: Any, redis_server_path: str) -> None:
    with Cluster(shards=1, witness=True, config={"cluster-node-timeout": 15_000}) as cluster:
        assert set(cluster.voters) == set(cluster.nodes)
        where = ("--addr", cluster.nodes[0].address)
        other = cluster.start_node(server=redis_server_path)
        assert "returns to Redis's rule" in ctl("add-node", other.address, "--yes", *where)
        assert cluster.voters == cluster.primaries
        assert "does not support named voters" in ctl("voters", "--auto", *where, status=1)
