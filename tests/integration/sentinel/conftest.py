"""One primary, replicas and sentinels as real processes, ours and redis-server's in any mixture."""

import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
import redis
from redis.sentinel import Sentinel

import programs
from shoal.testing.forks import Fork
from waiting import wait_until

DEADLINE_S = 60.0
NAME = "mymaster"


@dataclass
class Program:
    """A process that was started, and a client of it."""

    port: int
    process: subprocess.Popen[bytes] | Fork
    log: Path
    client: redis.Redis
    file: Path | None = None

    def ask(self, *args: str) -> Any:
        """The reply as it came; an error as its text."""
        client = redis.Redis(port=self.port, decode_responses=True, protocol=2, retry=None)
        client.response_callbacks.clear()
        try:
            return client.execute_command(*args)
        except (redis.ResponseError, redis.AuthenticationError) as refused:
            return f"error: {refused}"
        finally:
            client.close()

    def logged(self) -> str:
        return self.log.read_text()

    def end(self, by: int = signal.SIGKILL) -> None:
        self.process.send_signal(by)
        if by == signal.SIGKILL:
            self.process.wait()


def until(condition: Callable[[], Any], what: str, deadline_s: float = DEADLINE_S) -> Any:
    """What the condition gives once it is true; errors of connections count as not yet."""
    return wait_until(condition, what, timeout_s=deadline_s, not_yet=redis.RedisError)


@dataclass
class Site:
    """`kind` is "shoal" or "redis" for whoever is started."""

    directory: Path
    free_port: Callable[[], int]
    fork_node: Callable[..., Fork]
    down_after_ms: int = 5000
    quorum: int = 2
    servers: list[Program] = field(default_factory=list)
    sentinels: list[Program] = field(default_factory=list)
    started: list[Program] = field(default_factory=list)

    def until(self, condition: Callable[[], Any], what: str) -> Any:
        """See above."""
        return until(condition, what)

    def _begin(self, kind: str, args: tuple[str, ...], output: int) -> subprocess.Popen[bytes] | Fork:
        if kind == "shoal":
            return self.fork_node(args, output=output, directory=self.directory)
        command = [programs.program("redis-server"), *args]
        return subprocess.Popen(command, stdout=output, stderr=output, cwd=self.directory)

    def run(self, kind: str, port: int, *arguments: str, **client: Any) -> Program:
        """Starts a process, and waits until it answers. `client` is for redis-py."""
        log = self.directory / f"{kind}-{port}-{len(self.started)}.log"
        with log.open("wb") as output:
            process = self._begin(kind, arguments, output.fileno())
        program = Program(port, process, log, redis.Redis(port=port, decode_responses=True, **client))
        self.started.append(program)

        def answers() -> bool:
            assert process.poll() is None, program.logged()
            return bool(program.client.ping())

        until(answers, f"{kind} on port {port} answers")
        return program

    def server(
        self,
        kind: str,
        *arguments: str,
        port: int | None = None,
        file: Path | None = None,
        tls: Path | None = None,
        **client: Any,
    ) -> Program:
        """The first is the primary, all others are its replicas. With its port it is started again. `tls` is
        where certificates are.
        """
        port = port or self.free_port()
        path = self.directory / f"data-{port}"
        path.mkdir(exist_ok=True)
        options = ["--port", str(port), "--bind", "127.0.0.1", "--dir", str(path)]
        options += ["--repl-diskless-sync-delay", "0"]
        if self.servers and port != self.servers[0].port:
            options += ["--replicaof", f"127.0.0.1 {self.servers[0].port}"]
        if file is not None:
            options.insert(0, str(file))
        if tls is not None:
            options[options.index("--port")] = "--tls-port"
            options += ["--port", "0"]
            client |= {
                "ssl": True,
                "ssl_ca_certs": str(tls / "ca.crt"),
                "ssl_certfile": str(tls / "node.crt"),
            }
            client |= {"ssl_keyfile": str(tls / "node.key"), "host": "127.0.0.1"}
        server = self.run(kind, port, *options, *arguments, **client)
        self.servers.append(server)
        return server

    def sentinel(self, kind: str, *lines: str, port: int | None = None) -> Program:
        port = port or self.free_port()
        file = self.directory / f"sentinel-{port}.conf"
        file.write_text(
            "\n".join(
                [
                    f"port {port}",
                    "bind 127.0.0.1",
                    f"sentinel monitor {NAME} 127.0.0.1 {self.servers[0].port} {self.quorum}",
                    f"sentinel down-after-milliseconds {NAME} {self.down_after_ms}",
                    *lines,
                    "",
                ]
            )
        )
        sentinel = self.run(kind, port, str(file), "--sentinel")
        sentinel.file = file
        self.sentinels.append(sentinel)
        return sentinel

    def settle(self) -> None:
        """Waits until all sentinels know all others and all replicas, and these are in step."""
        replicas, others = len(self.servers) - 1, len(self.sentinels) - 1

        def is_known(sentinel: Program) -> bool:
            linked = [
                each for each in sentinel.client.sentinel_sentinels(NAME) if not each["is_disconnected"]
            ]
            up = [
                each for each in sentinel.client.sentinel_slaves(NAME)
                if each["master-link-status"] == "ok" and not each["is_disconnected"]
            ]  # fmt: skip
            return len(up) == replicas and len(linked) == others

        for sentinel in self.sentinels:
            until(lambda sentinel=sentinel: is_known(sentinel), f"{sentinel.port} knows everybody")

    @contextmanager
    def finder(self) -> Iterator[Sentinel]:
        """redis-py's client of all sentinels."""
        finder = Sentinel([("127.0.0.1", each.port) for each in self.sentinels], socket_timeout=DEADLINE_S)
        try:
            yield finder
        finally:
            for client in finder.sentinels:
                client.close()

    def stop(self) -> None:
        for program in self.started:
            program.client.close()
            program.process.kill()
            program.process.wait()


@pytest.fixture
def site(tmp_path: Path, free_port: Callable[[], int], fork_node: Callable[..., Fork]) -> Iterator[Site]:
    site = Site(tmp_path, free_port, fork_node)
    yield site
    site.stop()


@pytest.fixture(scope="module")
def module_site(
    tmp_path_factory: pytest.TempPathFactory,
    free_port: Callable[[], int],
    fork_node: Callable[..., Fork],
) -> Iterator[Site]:
    """For tests that share one."""
    site = Site(tmp_path_factory.mktemp("site"), free_port, fork_node)
    yield site
    site.stop()
