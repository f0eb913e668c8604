"""`check`, `watch` and `explain` on six nodes of ours and on six redis-servers: well, drifted, and dying; and
what `fix --forget` makes of the rest.
"""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import pytest
from redis import Redis

from ctl.core.execute.connect.fleet import Fleet
from waiting import wait_until

pytestmark = pytest.mark.costly


def ports(made: Any) -> list[int]:
    return [node.port for node in made.cluster.nodes]


@pytest.fixture
def nodes(made: Any) -> Iterator[list[Redis]]:
    clients = [Redis(port=port, decode_responses=True) for port in ports(made)]
    yield clients
    for client in clients:
        client.close()


def codes(made: Any, *options: str, status: int | None) -> dict[str, str]:
    return {each["code"]: each["text"] for each in made.json("check", *options, status=status)["findings"]}


def test_explain_leads_from_the_key_to_the_node_that_has_it(made: Any, nodes: list[Redis]) -> None:
    owner = nodes[0]  # of slots 0 to 5460
    owner.set("bar", "x", px=100_000)
    document = made.json("explain", "bar")
    assert (document["kind"], document["slot"], document["owner"]) == ("key", 5061, owner.cluster("MYID"))
    assert (document["type"], document["held_by"]) == ("string", document["owner"])
    assert 0 < document["ttl_ms"] <= 100_000
    wait_until(lambda: bool(nodes[3].execute_command("DBSIZE")))
    text = made("explain", "{bar}nothing")
    assert "has the hash tag bar" in text
    assert f"Slot 5061 is owned by 127.0.0.1:{ports(made)[0]}, with config epoch 1." in text
    assert "6 of 6 reachable nodes say so" in text
    assert "The key does not exist." in text
    assert f"127.0.0.1:{ports(made)[3]} has a copy." in made("explain", "--key", "bar")


def test_a_key_that_looks_like_a_hint_is_shown_as_it_is(made: Any, nodes: list[Redis]) -> None:
    key, address = "`ctl cluster fix`{bar}", ("--addr", f"127.0.0.1:{ports(made)[0]}")
    nodes[0].set(key, "x" * 100_000)
    try:
        assert f"The key {key} has" in made("explain", key, *address)
        assert "CRC16 of `ctl cluster fix` is" in made("explain", "{`ctl cluster fix`}", *address)
        assert key in made("memory", *address)
    finally:
        nodes[0].delete(key)


def is_shoal(made: Any) -> bool:
    return "shoal" in made.json("nodes")[0]["server"]


def test_explain_a_slot_and_a_node(made: Any, nodes: list[Redis]) -> None:
    nodes[0].set("bar", "x")
    assert "holds 1 key in it" in made("explain", "5061")
    port = ports(made)[0]
    assert "it answers ctl" in made("explain", f"127.0.0.1:{port}").lower()
    document = made.json("explain", "--node", str(port))
    assert (document["kind"], document["role"], document["failed_by"]) == ("node", "primary", 0)
    assert document["majority"] == (3 if is_shoal(made) else 2)  # of five voters, or of three primaries
    assert "Its replication link is up." in made("explain", nodes[4].cluster("MYID"))


def test_explain_takes_exactly_one_subject(made: Any) -> None:
    assert "explain takes exactly one argument" in made("explain", status=2)
    assert "explain takes exactly one argument" in made("explain", "x", "--slot", "1", status=2)
    assert made.json("explain", str(ports(made)[0]))["kind"] == "node"


def shares_users(node: Redis) -> bool:
    return "shoal_version" in node.info("server")


def test_user_text_is_escaped_for_the_terminal(made: Any, nodes: list[Redis]) -> None:
    hostile = "\x1b]0;x\x07{tag}\u202e\u009b2K\n"
    node = ["--node", str(ports(made)[0])]
    nodes[0].config_set("proc-title-template", "{title} \x1b[2J\u202e")
    nodes[0].acl_setuser("$(id)\x1b[2J")
    try:
        for args in (
            ["explain", "--key", hostile],
            ["call", *node, "ECHO", hostile],
            ["call", *node, hostile],
            ["set-config", "--dry-run", "proc-title-template", hostile],
            ["reshard", "--from", hostile, "--to", "1", "--slots", "1"],
            ["check"],
            ["fix", "--dry-run", "--forget", hostile],
        ):
            for as_json in ([], ["--json"]):
                output = made(args[0], *as_json, *args[1:], status=None)
                assert output
                assert not [char for char in "\x1b\x07\u202e\u009b" if char in output], args
        if not shares_users(nodes[0]):
            assert r"ctl cluster call ACL SETUSER $'$(id)\x1b[2J' reset" in made("check", status=1)
    finally:
        nodes[0].acl_deluser("$(id)\x1b[2J")
        nodes[0].config_set("proc-title-template", "{title} {listen-addr} {server-mode}")


def test_a_directive_that_differs(made: Any, nodes: list[Redis]) -> None:
    nodes[1].config_set("maxmemory", "100mb")
    assert f"104857600 on 127.0.0.1:{ports(made)[1]}" in codes(made, status=1)["config-drift"]
    made("check", "--fail-on", "error")
    nodes[1].config_set("maxmemory", "0")
    assert set(codes(made, status=0)) == {"one-host"}


@pytest.mark.parametrize(
    ("command", "code", "undo"),
    [
        (("FUNCTION", "LOAD", "#!lua name=drift\nredis.register_function('f', function() return 1 end)"),
         "function-drift", ("FUNCTION", "DELETE", "drift")),
        (("ACL", "SETUSER", "drift", "on", ">secret", "~*", "+get"),
         "acl-drift", ("ACL", "DELUSER", "drift")),
    ],
)  # fmt: skip
def test_functions_and_users_that_differ(
    made: Any, nodes: list[Redis], command: tuple[str, ...], code: str, undo: tuple[str, ...]
) -> None:
    nodes[1].execute_command(*command)
    is_shared = code == "acl-drift" and shares_users(nodes[1])
    found = codes(made, status=None if is_shared else 1)
    assert code not in found if is_shared else "drift is missing on" in found[code]
    assert "secret" not in json.dumps(found)
    nodes[1].execute_command(*undo)
    wait_until(lambda: code not in codes_now(made))


def codes_now(made: Any) -> set[str]:
    snapshot = made.json("status")
    assert snapshot["nodes"]
    return set(codes(made, status=None))


def test_watch_prints_one_document_per_sample_up_to_the_count(
    made: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    # At this interval, a node that answers 0.2 s late would have no rate.
    monkeypatch.setattr("ctl.watch.execute.Fleet", lambda credentials, **_: Fleet(credentials))
    lines = made("watch", "--json", "--count", "3", "--interval", "0.1").splitlines()
    samples = [json.loads(line) for line in lines]
    assert [len(sample["nodes"]) for sample in samples] == [6, 6, 6]
    assert samples[0]["nodes"][0]["ops_per_s"] is None
    assert samples[2]["nodes"][0]["ops_per_s"] >= 0
    assert samples[0]["events"] == []
    twice = ("--count", "2", "--interval", "0.1")
    # On a busy machine a node may be suspected for a moment.
    wait_until(lambda: not json.loads(made("watch", "--json", *twice).splitlines()[1])["events"])
    wait_until(lambda: "watching     cluster ok" in made("watch", "--count", "1"))


class Watching:
    """`ctl cluster watch` in a pipe; it ends by itself, so that a test cannot wait for ever."""

    def __init__(self, made: Any) -> None:
        command = [sys.executable, "-m", "ctl.cli", "cluster", "watch", "--interval", "0.2", "--count", "300"]
        env = {**os.environ, "SHOAL_DIR": str(made.directory)}
        self.process = subprocess.Popen(
            command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, env=env
        )
        assert self.process.stdout is not None
        self.lines = [self.process.stdout.readline()]

    def until(self, *fragments: str) -> str:
        """The first line with all of `fragments`."""
        assert self.process.stdout is not None
        while not all(fragment in self.lines[-1] for fragment in fragments):
            line = self.process.stdout.readline()
            assert line, self.lines
            self.lines.append(line)
        return self.lines[-1]

    def end(self) -> int:
        self.process.send_signal(signal.SIGINT)
        _, errors = self.process.communicate(timeout=60)
        assert errors == ""
        return self.process.returncode


@pytest.fixture
def watching(made: Any) -> Iterator[Watching]:
    watching = Watching(made)
    yield watching
    watching.process.kill()
    watching.process.communicate()


@pytest.mark.slow
def test_ctrl_c_ends_watch_cleanly(watching: Watching) -> None:
    assert "watching" in watching.lines[0]
    assert watching.end() == 0


@pytest.mark.slow
def test_a_migrating_slot_is_reported(made: Any, nodes: list[Redis], watching: Watching) -> None:
    source, target = nodes[0].cluster("MYID"), nodes[1].cluster("MYID")
    nodes[1].execute_command("CLUSTER", "SETSLOT", 100, "IMPORTING", source)
    nodes[0].execute_command("CLUSTER", "SETSLOT", 100, "MIGRATING", target)
    watching.until("1 slot open", f"127.0.0.1:{ports(made)[0]} → 127.0.0.1:{ports(made)[1]}: 100")
    assert "It is open" in made("explain", "--slot", "100")
    made("fix", "--yes")
    watching.until("1 slot moved from", ": 100")
    assert watching.end() == 0


def kill(made: Any, index: int) -> None:
    process = made.cluster.nodes[index].process
    os.kill(process.pid, signal.SIGKILL)
    wait_until(lambda: not made.cluster.nodes[index].running)


@pytest.mark.slow
def test_a_dying_primary_is_watched_explained_and_at_last_forgotten(
    made: Any, nodes: list[Redis], watching: Watching
) -> None:
    """No replica may be elected in this cluster, which is what explain is to find out."""
    made("call", "CONFIG", "SET", "cluster-replica-no-failover", "yes")
    for node in nodes:
        node.config_set("cluster-node-timeout", "1000")
    is_ours = is_shoal(made)
    dead, successor = (f"127.0.0.1:{ports(made)[index]}" for index in (1, 4))
    kill(made, 1)
    watching.until("unreachable", f"{dead} does not answer")
    watching.until("failed", f"{dead} is FAIL according to")
    assert watching.end() == 0
    wait_until(lambda: made.json("explain", "--node", dead)["failed_by"] == 5)
    text = made("explain", "--node", dead)
    assert "It is FAIL: 5 of 5 nodes consider it failed." in text
    if is_ours:
        assert "5 nodes are voters, so a majority is 3" in text
        assert f"{successor} is not elected. It says: cluster-replica-no-failover is set." in text
    else:
        assert "3 primaries have slots, so a majority is 2" in text
        assert f"{successor} is not elected: it is configured never to fail over." in text
        assert "cluster-replica-no-failover yes" in text
    assert "has a replica with its data" in made("fix", "--forget", dead, status=1)
    kill(made, 4)
    wait_until(lambda: made.json("explain", "--node", successor)["failed_by"] == 4)
    left = made.json("fix", "--yes", "--patience", "0", status=1)
    assert (left["done"], left["steps"]) == (False, [])
    done = made.json(
        "fix", "--yes", "--forget", dead, "--forget", successor, "--cover-uncovered", "--patience", "1"
    )
    first_steps = ["voters", "leave", "leave"] if is_ours else ["leave", "leave"]
    assert [step["kind"] for step in done["steps"]][: len(first_steps)] == first_steps
    wait_until(lambda: codes_now(made) <= {"one-host", "few-primaries", "not-a-member", "no-failover"})
    assert len(made.json("status")["nodes"]) == 4
    assert made.json("status")["slots_covered"] == 16384
    advice = " ".join(made("check", status=None).split())
    for port in (address.rpartition(":")[2] for address in (dead, successor)):
        assert f"move the folder {port} out" in advice
        (made.directory / port).rename(made.directory.with_name(port))
    made("start")
    assert "not-a-member" not in codes_now(made)
