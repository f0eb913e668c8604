"""examples/modules/cas.py keeps its word: on a node, on its replica without the module, after a restart."""

import re
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
import pytest
import redis

from connections import shut_down
from shoal.testing.forks import Fork
from waiting import wait_until

ROOT = Path(__file__).parents[2]
CAS = str(ROOT / "examples" / "modules" / "cas.py")
PAGE = (ROOT / "docs" / "modules.md").read_text()
STOCK, TAGS = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)
DEADLINE_S = 60.0
Start = Callable[..., redis.Redis]


@pytest.fixture
def start(tmp_path: Path, free_port: Callable[[], int], fork_node: Callable[..., Fork]) -> Iterator[Start]:
    processes: list[Fork] = []
    clients: list[redis.Redis] = []

    def start(*arguments: str, port: int = 0) -> redis.Redis:
        port = port or free_port()
        directory = tmp_path / str(port)
        directory.mkdir(exist_ok=True)
        args = ["--port", str(port), "--bind", "127.0.0.1", "--dir", ".", *arguments]
        with (directory / "log").open("ab") as log:
            processes.append(fork_node(args, output=log.fileno(), directory=directory))
        client = redis.Redis(port=port, socket_timeout=DEADLINE_S)
        clients.append(client)
        wait_until(lambda: _answers(client))
        return client

    yield start
    for client in clients:
        client.close()
    for process in processes:
        process.kill()
        process.wait()


def _answers(client: redis.Redis) -> bool:
    try:
        return bool(client.ping())
    except redis.ConnectionError:
        return False


def test_a_configuration_may_name_the_place_where_it_was(start: Start) -> None:
    client = start("--loadmodule", str(ROOT / "deploy" / "modules" / "cas.py"))
    assert client.execute_command("CAS.SET", "job", "waiting", "running") == 0


def test_the_example_that_changes_a_set_directly(start: Start, tmp_path: Path) -> None:
    path = tmp_path / "tags.py"
    path.write_text(TAGS)
    client = start("--loadmodule", str(path))
    assert [client.execute_command("TAG.ADD", "tags", tag) for tag in "aba"] == [1, 2, 2]
    assert client.smembers("tags") == {b"a", b"b"}


def test_compare_and_set(start: Start) -> None:
    client = start("--loadmodule", CAS, "--cas.digest-bytes", "4")
    client.set("job", "waiting")
    assert client.execute_command("CAS.SET", "job", "waiting", "running", "PX", 60_000) == 1
    assert 0 < client.pttl("job") <= 60_000
    assert client.execute_command("CAS.SET", "job", "waiting", "running") == 0
    assert client.get("job") == b"running"
    value, digest = client.execute_command("CAS.GET", "job")
    assert (value, len(digest)) == (b"running", 8)
    assert client.execute_command("CAS.SETD", "job", "00000000", "x") == 0
    assert client.execute_command("CAS.SETD", "job", digest, "done") == 1
    assert client.execute_command("CAS.DEL", "job", "running") == 0
    assert client.execute_command("CAS.DEL", "job", "done") == 1
    assert client.execute_command("CAS.GET", "job") is None
    client.rpush("list", "x")
    with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
        client.execute_command("CAS.SET", "list", "x", "y")
    with pytest.raises(redis.ResponseError, match="syntax error"):
        client.execute_command("CAS.SET", "k", "x", "y", "EX", "1")
    assert client.eval("return redis.call('CAS.SET', KEYS[1], 'a', 'b')", 1, "k") == 0
    info = client.info("modules")
    assert "cas" in str(info)


def test_a_replica_and_a_restart_need_no_module(start: Start) -> None:
    """They are told the effects."""
    primary = start("--loadmodule", CAS)
    port = primary.connection_pool.connection_kwargs["port"]
    replica = start("--replicaof", "127.0.0.1", str(port))
    wait_until(lambda: replica.info("replication")["master_link_status"] == "up")
    primary.set("k", "a")
    assert primary.execute_command("CAS.SET", "k", "a", "b") == 1
    wait_until(lambda: replica.get("k") == b"b")
    process = psutil.Process(primary.info("server")["process_id"])
    shut_down(primary, nosave=True)
    process.wait(DEADLINE_S)
    again = start(port=port)
    wait_until(lambda: not int(again.info("persistence")["loading"]))
    assert again.get("k") == b"b"


def test_settings_that_make_no_sense_end_the_start(tmp_path: Path, fork_node: Callable[..., Fork]) -> None:
    args = ["--port", "0", "--loadmodule", CAS, "--cas.digest-bytes", "99"]
    with (tmp_path / "log").open("wb") as log:
        node = fork_node(args, output=log.fileno(), directory=tmp_path)
    assert node.wait(DEADLINE_S) == 1
    reported = (tmp_path / "log").read_text()
    assert "on_load raised ValueError: cas.digest-bytes must be between 1 and 64" in reported


def test_the_example_of_the_page_works(start: Start, tmp_path: Path) -> None:
    file = tmp_path / "example.py"
    file.write_text(STOCK)
    client = start("--enable-module-command", "local")
    assert client.execute_command("MODULE", "LOAD", str(file)) == b"OK"
    client.set("pens", 5)
    assert client.execute_command("STOCK.TAKE", "pens", 3) == 2
    assert client.execute_command("STOCK.TAKE", "pens", 3) == -1
    with pytest.raises(redis.ResponseError, match=r"module 'stock' failed in STOCK\.TAKE: ValueError"):
        client.execute_command("STOCK.TAKE", "pens", "many")
    assert client.execute_command("MODULE", "UNLOAD", "stock") == b"OK"
