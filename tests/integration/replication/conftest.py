"""Servers of either make, a link that can be cut, and a workload of every type, for tests of replication."""

import contextlib
import random
import subprocess
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from forwarder import Forwarder
from programs import program
from shoal.testing.forks import Fork
from waiting import wait_until

DEADLINE_S = 60.0  # a machine may be shared by many


class Server:
    """A node (`shoal`) or a redis-server (`redis`) in a directory of its own, that may be started again."""

    def __init__(
        self,
        kind: str,
        port: int,
        directory: Path,
        arguments: tuple[str, ...],
        fork_node: Callable[..., Fork],
    ) -> None:
        self._fork_node = fork_node
        self.kind = kind
        self.port = port
        self.directory = directory
        self.arguments = arguments
        self.log = directory / "log"
        self.client = redis.Redis(port=port, socket_timeout=20, retry=Retry(NoBackoff(), 0))
        self.process: subprocess.Popen[bytes] | Fork | None = None

    def begin(self) -> None:
        """Starts the process, and waits until it answers and has loaded its data."""
        known = ["--port", str(self.port), "--bind", "127.0.0.1"]
        if self.kind != "shoal":
            known += ["--save", ""]  # this would make a node a cache
        known += ["--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0", *self.arguments]
        with self.log.open("ab") as out:
            if self.kind == "shoal":
                self.process = self._fork_node(known, output=out.fileno(), directory=self.directory)
            else:
                command = [program("redis-server"), *known]
                self.process = subprocess.Popen(command, stdout=out, stderr=out, cwd=self.directory)
        wait_until(self._answers, "the server answers")

    def _answers(self) -> bool:
        assert self.process is not None
        assert self.process.poll() is None, self.logged()
        with contextlib.suppress(redis.ConnectionError, redis.BusyLoadingError):
            return bool(self.client.ping())
        return False

    def end(self, *, save: bool | None = None) -> None:
        """SHUTDOWN, or with `save` None a kill."""
        assert self.process is not None
        if save is None:
            self.process.kill()
        else:
            with contextlib.suppress(redis.ConnectionError):
                self.client.execute_command("SHUTDOWN", "SAVE" if save else "NOSAVE", "NOW")
        self.process.wait(20)
        self.client.connection_pool.disconnect()

    def call(self, *args: object) -> Any:
        return self.client.execute_command(*args)

    def follow(self, port: int | None) -> None:
        self.call("REPLICAOF", *(("127.0.0.1", port) if port else ("NO", "ONE")))

    def is_linked(self) -> bool:
        role = self.call("ROLE")
        return role[0] == b"slave" and role[3] == b"connected"

    def offset(self) -> int:
        role = self.call("ROLE")
        return int(role[1] if role[0] == b"master" else role[4])

    def info(self, section: str) -> dict[str, Any]:
        return dict(self.client.info(section))

    def digest(self) -> bytes:
        return bytes(self.call("DEBUG", "DIGEST"))

    def logged(self) -> str:
        return self.log.read_text(errors="replace")


class Workload:
    """Random writes of every type, from a seed, by one client in two databases; `count` is how many."""

    def __init__(self, port: int, seed: int) -> None:
        self._port = port
        self._random = random.Random(seed)
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self.count = 0
        self.failure: BaseException | None = None

    def __enter__(self) -> Workload:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._thread.join(30)
        assert self.failure is None, self.failure

    def _run(self) -> None:
        try:
            clients = [redis.Redis(port=self._port, db=index, socket_timeout=20) for index in (0, 3)]
            while not self._ended.is_set():
                pipe = clients[self._random.randrange(2)].pipeline(transaction=self._random.random() < 0.2)
                for _ in range(self._random.randrange(1, 40)):
                    pipe.execute_command(*self._args())
                    self.count += 1
                pipe.execute(raise_on_error=False)
                self._ended.wait(0.002)
            for client in clients:
                client.close()
        except BaseException as failed:  # noqa: BLE001  passed to the test's thread
            self.failure = failed

    def _args(self) -> list[object]:
        rng = self._random
        kind = rng.choice("slhzxbgptev")
        key = f"{kind}:{rng.randrange(60)}"
        other = f"{kind}:{rng.randrange(60)}"
        arg = rng.choice(["a", "b", "field", "long" * 30, str(rng.randrange(1000)), "\x00\r\n\xff"])
        number = rng.randrange(-5, 50)
        if rng.random() < 0.15:
            return rng.choice(
                [
                    ["DEL", key], ["UNLINK", key, other], ["RENAME", key, other],
                    ["COPY", key, other, "REPLACE"],
                    ["PEXPIRE", key, rng.choice([1, 20, 10**7])], ["PERSIST", key], ["MOVE", key, 3],
                    ["EXPIREAT", key, 1], ["GETDEL", key],
                ]
            )  # fmt: skip
        return rng.choice(self._of_kind(kind, key, other, arg, number))

    @staticmethod
    def _of_kind(kind: str, key: str, other: str, arg: str, number: int) -> list[list[object]]:
        one = abs(number) + 1
        return {
            "s": [
                ["SET", key, arg], ["SET", key, arg, "PX", 30], ["SETEX", key, 9999, arg],
                ["APPEND", key, arg],
                ["GETEX", key, "EX", 8888], ["SETRANGE", key, one, arg], ["MSET", key, arg, other, number],
                ["SETNX", key, arg], ["GETSET", key, arg], ["SET", key, number, "KEEPTTL"],
            ],
            "t": [["INCR", key], ["INCRBYFLOAT", key, "0.1"], ["DECRBY", key, number], ["SET", key, number]],
            "l": [
                ["RPUSH", key, arg, number], ["LPUSH", key, arg], ["LPOP", key], ["RPOP", key, 2],
                ["LMOVE", key, other, "LEFT", "RIGHT"], ["LTRIM", key, 0, 30], ["LSET", key, 0, arg],
                ["LINSERT", key, "BEFORE", arg, number], ["LREM", key, 1, arg], ["LMPOP", 1, key, "LEFT"],
                ["SORT", key, "ALPHA", "STORE", other],
            ],
            "h": [
                ["HSET", key, arg, number, "f", arg], ["HDEL", key, arg], ["HINCRBY", key, "n", number],
                ["HINCRBYFLOAT", key, "x", "1.5"], ["HSETNX", key, arg, arg],
            ],
            "z": [
                ["ZADD", key, number, arg], ["ZINCRBY", key, "0.3", arg], ["ZREM", key, arg],
                ["ZPOPMIN", key],
                ["ZUNIONSTORE", other, 2, key, other], ["ZREMRANGEBYRANK", key, 20, -1],
                ["ZRANGESTORE", other, key, 0, 5],
            ],
            "x": [
                ["XADD", key, "*", arg, number], ["XADD", key, "MAXLEN", "~", 50, "*", "f", arg],
                ["XTRIM", key, "MAXLEN", 40], ["XGROUP", "CREATE", key, "g", "0", "MKSTREAM"],
                ["XREADGROUP", "GROUP", "g", "c", "COUNT", 3, "STREAMS", key, ">"],
                ["XGROUP", "DELCONSUMER", key, "g", "c"], ["XAUTOCLAIM", key, "g", "d", 0, 0],
            ],
            "b": [["SETBIT", key, one * 7, number & 1], ["BITFIELD", key, "INCRBY", "u8", one, number],
                  ["BITOP", "XOR", other, key, other]],
            "g": [["GEOADD", key, "13.4", "52.5", arg], ["GEOADD", key, number, "38.1", number],
                  ["GEOSEARCHSTORE", other, key, "FROMLONLAT", 13, 52, "BYRADIUS", 500, "km"]],
            "v": [
                ["EVAL", "return redis.call('APPEND', KEYS[1], ARGV[1])", 1, key, arg],
                ["EVAL", "redis.call('DEL', KEYS[1], KEYS[2]) redis.call('INCR', KEYS[1])", 2, key, other],
                ["EVAL", "return redis.call('SET', KEYS[1], redis.call('TIME')[2])", 1, key],
            ],
            "p": [["PFADD", key, arg, number], ["PFMERGE", other, key]],
            "e": [
                ["SADD", key, arg, number], ["SREM", key, arg], ["SPOP", key, 2],
                ["SMOVE", key, other, arg],
                ["SINTERSTORE", other, key, other], ["SUNIONSTORE", other, key, other],
            ],
        }[kind]  # fmt: skip


class Lab:
    """Starts what a test needs, and ends it."""

    def __init__(self, free_port: Callable[[], int], directory: Path, fork_node: Callable[..., Fork]) -> None:
        self._free_port = free_port
        self._fork_node = fork_node
        self._directory = directory
        self._servers: list[Server] = []
        self._proxies: list[Forwarder] = []
        self.wait_until = wait_until
        self.deadline_s = DEADLINE_S
        self.workload = Workload

    def server(self, kind: str, *arguments: str) -> Server:
        port = self._free_port()
        directory = self._directory / str(port)
        directory.mkdir()
        server = Server(kind, port, directory, arguments, self._fork_node)
        self._servers.append(server)
        server.begin()
        return server

    def proxy(self, server: Server) -> Forwarder:
        proxy = Forwarder(server.port)
        self._proxies.append(proxy)
        return proxy

    def pair(self, kinds: str, *arguments: str) -> tuple[Server, Server, Forwarder]:
        """`primary→replica`: both, and the proxy through which the second follows the first, in step."""
        first, _, second = kinds.partition("→")
        primary, replica = self.server(first, *arguments), self.server(second, *arguments)
        proxy = self.proxy(primary)
        replica.follow(proxy.port)
        wait_until(replica.is_linked, "the replica is connected")
        return primary, replica, proxy

    def in_step(self, primary: Server, *replicas: Server) -> None:
        """Until every replica is at the primary's offset, and then the same in every key."""
        for replica in replicas:
            wait_until(replica.is_linked, f"{replica.kind} is connected")

        def equal() -> bool:
            if any(replica.offset() != primary.offset() for replica in replicas):
                return False
            return len({server.digest() for server in (primary, *replicas)}) == 1

        wait_until(equal, "the same data everywhere")

    def end(self) -> None:
        for proxy in self._proxies:
            proxy.close()
        for server in self._servers:
            server.client.close()
            if server.process is not None:  # else it is not installed
                server.process.kill()
                server.process.wait()


@pytest.fixture
def lab(free_port: Callable[[], int], tmp_path: Path, fork_node: Callable[..., Fork]) -> Iterator[Lab]:
    made = Lab(free_port, tmp_path, fork_node)
    yield made
    made.end()
