"""The image's small programs: start-node, node-health."""

import os
import shlex
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from internal_errors import reporting
from node.config.file import load, parse_arguments
from node.config.table import PROTECTED_MODE
from waiting import TIMEOUT_S, wait_until

BIN = Path(__file__).parents[2] / "deploy" / "bin"
PRIMARY = f"{'a' * 40} 172.30.77.131:7000@17000,127.0.0.1 myself,master - 0 0 1 connected 0-5460\n"
PLAIN_PRIMARY = f"{'a' * 40} 172.30.77.131:7000@17000 myself,master - 0 0 1 connected 7\n"
REPLICA = f"{'a' * 40} 172.30.77.131:7000@17000 myself,slave {'b' * 40} 0 0 1 connected\n"
OTHER = f"{'b' * 40} 172.30.77.132:7001@17001 master - 0 0 2 connected 5461-10922\n"
NEW = f"{'a' * 40} :0@0 myself,master - 0 0 0 connected\n"
VARS = "vars currentEpoch 6 lastVoteEpoch 0\n"


@pytest.fixture
def program(tmp_path: Path) -> Callable[[str, str], None]:
    """Puts a shell script on the path, before all others: `program(name, script)`."""
    (tmp_path / "bin").mkdir()

    def write(name: str, script: str) -> None:
        path = tmp_path / "bin" / name
        path.write_text(f"#!/bin/sh\n{script}\n")
        path.chmod(0o755)

    return write


def start(tmp_path: Path, *words: str, **environment: str) -> subprocess.Popen[str]:
    path = f"{tmp_path / 'bin'}:/usr/bin:/bin"
    return subprocess.Popen(
        [str(BIN / words[0]), *words[1:]],
        cwd=tmp_path, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
        env={"PATH": path, **reporting(), **environment},
    )  # fmt: skip


def finished(process: subprocess.Popen[str]) -> tuple[int, str, str]:
    """Exit status, standard output, standard error."""
    output, errors = process.communicate(timeout=TIMEOUT_S)
    return process.returncode, output, errors


class TestStartNode:
    @pytest.fixture(autouse=True)
    def programs(self, program: Callable[[str, str], None]) -> None:
        program("shoal-node", 'echo "node $$ $*"')
        program("sleep", 'echo "sleep $1"')

    def test_becomes_the_node_with_its_arguments(self, tmp_path: Path) -> None:
        """The same process, so that signals reach it."""
        process = start(tmp_path, "start-node", "--port", "7000", SHOAL_RESTART_DELAY="10")
        assert finished(process) == (0, f"node {process.pid} --port 7000\n", "")

    @pytest.mark.parametrize(
        ("variables", "is_protected"),
        [
            ({}, True),
            ({"SHOAL_BIND": "127.0.0.1"}, True),
            ({"SHOAL_PUBLISHED_ON": "127.0.0.1"}, False),
            ({"SHOAL_PUBLISHED_ON": "[::1]"}, False),
            ({"SHOAL_PUBLISHED_ON": "0.0.0.0", "SHOAL_PASSWORD": "secret"}, True),
            ({"SHOAL_PUBLISHED_ON": "0.0.0.0", "SHOAL_ALLOW_EMPTY_PASSWORD": "yes"}, False),
        ],
    )
    def test_protected_mode_is_off_only_behind_a_local_port_or_by_choice(
        self, tmp_path: Path, variables: dict[str, str], is_protected: bool
    ) -> None:
        status, output, _ = finished(start(tmp_path, "start-node", "--port", "7000", **variables))
        config = load(parse_arguments(output.split()[2:])).config
        assert (status, config[PROTECTED_MODE]) == (0, is_protected)

    @pytest.mark.parametrize("arguments", ["--version", "-v", "--help", "check-rdb dump.rdb"])
    def test_tools_get_only_their_arguments(self, tmp_path: Path, arguments: str) -> None:
        process = start(tmp_path, "start-node", *arguments.split())
        assert finished(process) == (0, f"node {process.pid} {arguments}\n", "")

    @pytest.mark.parametrize("file", ["nodes.conf", "nodes-6379.conf", "7000/nodes.conf"])
    @pytest.mark.parametrize("line", [PRIMARY, PLAIN_PRIMARY])
    def test_a_primary_that_comes_back_waits(self, tmp_path: Path, line: str, file: str) -> None:
        (tmp_path / file).parent.mkdir(exist_ok=True)
        (tmp_path / file).write_text(OTHER + line + VARS)
        process = start(tmp_path, "start-node", SHOAL_RESTART_DELAY="10")
        status, output, errors = finished(process)
        assert (status, output) == (0, f"sleep 10\nnode {process.pid} \n")
        assert "it starts in 10 s" in errors

    @pytest.mark.parametrize("line", [REPLICA, NEW])
    def test_others_do_not_wait(self, tmp_path: Path, line: str) -> None:
        (tmp_path / "nodes.conf").write_text(OTHER + line + VARS)
        assert "sleep" not in finished(start(tmp_path, "start-node", SHOAL_RESTART_DELAY="10"))[1]

    def test_a_watched_replica_starts_without_its_primary(
        self, tmp_path: Path, free_port: Callable[[], int]
    ) -> None:
        (tmp_path / "server.conf").write_text(f"replicaof 127.0.0.1 {free_port()}\n")
        process = start(tmp_path, "start-node", SHOAL_RESTART_DELAY="0.01")
        assert finished(process)[:2] == (0, f"node {process.pid} \n")

    def test_without_a_delay_nobody_waits(self, tmp_path: Path) -> None:
        (tmp_path / "nodes.conf").write_text(PRIMARY)
        assert "sleep" not in finished(start(tmp_path, "start-node"))[1]

    def test_a_stop_ends_the_wait(self, tmp_path: Path, program: Callable[[str, str], None]) -> None:
        (tmp_path / "nodes.conf").write_text(PRIMARY)
        # Started in the background, with SIGINT ignored by the shell as in all such processes; it says so.
        program("sleep", f"echo waiting; : > {tmp_path}/empty; exec tail -f {tmp_path}/empty")
        process = start(tmp_path, "start-node", SHOAL_RESTART_DELAY="10")
        assert process.stdout is not None
        assert process.stdout.readline() == "waiting\n"
        process.send_signal(signal.SIGTERM)
        assert finished(process)[:2] == (0, "")


class TestNodeHealth:
    @pytest.fixture
    def node(self) -> Iterator[tuple[socket.socket, list[bytes]]]:
        """A listening socket, and what it was sent; `answer` serves one connection."""
        with socket.create_server(("127.0.0.1", 0)) as listener:
            listener.settimeout(TIMEOUT_S)
            yield listener, []

    def ask(
        self, tmp_path: Path, node: tuple[socket.socket, list[bytes]], answer: bytes, **environment: str
    ) -> tuple[int, str, str]:
        listener, received = node

        def serve() -> None:
            connection, _ = listener.accept()
            with connection:
                received.append(connection.recv(4096))
                for byte in answer:
                    connection.sendall(bytes([byte]))

        server = threading.Thread(target=serve)
        server.start()
        variables = {"SHOAL_PORT": str(listener.getsockname()[1]), **environment}
        result = finished(start(tmp_path, "node-health", **variables))
        server.join()
        return result

    def test_a_node_that_answers_is_healthy(
        self, tmp_path: Path, node: tuple[socket.socket, list[bytes]]
    ) -> None:
        assert self.ask(tmp_path, node, b"+PONG\r\n") == (0, "", "")
        assert node[1] == [b"*1\r\n$4\r\nPING\r\n"]

    def test_a_password_is_given_when_there_is_one(
        self, tmp_path: Path, node: tuple[socket.socket, list[bytes]]
    ) -> None:
        assert self.ask(tmp_path, node, b"+OK\r\n+PONG\r\n", SHOAL_PASSWORD="pass word")[0] == 0
        assert node[1] == [b"*2\r\n$4\r\nAUTH\r\n$9\r\npass word\r\n*1\r\n$4\r\nPING\r\n"]

    @pytest.mark.parametrize(
        ("answer", "reason"),
        [
            (b"-LOADING Shoal is loading the dataset in memory\r\n", "LOADING"),
            (b"-NOAUTH Authentication required.\r\n", "NOAUTH"),
            (b"", "closed"),
            (b"+PO", "closed"),
        ],
    )
    def test_anything_else_is_not(
        self, tmp_path: Path, node: tuple[socket.socket, list[bytes]], answer: bytes, reason: str
    ) -> None:
        status, output, errors = self.ask(tmp_path, node, answer)
        assert (status, output) == (1, "")
        assert reason in errors

    @pytest.mark.parametrize("password", ["", "pass word"])
    def test_a_replica_is_in_step_once_it_has_its_primarys_data(
        self,
        tmp_path: Path,
        free_port: Callable[[], int],
        fork_node: Callable[..., Any],
        password: str,
        request: pytest.FixtureRequest,
    ) -> None:
        def health(port: int) -> tuple[int, str, str]:
            return finished(start(tmp_path, "node-health", "--in-step", str(port), SHOAL_PASSWORD=password))

        def begin(port: int, *words: str) -> None:
            secrets = ["--requirepass", password, "--masterauth", password] if password else []
            with (tmp_path / f"{port}.log").open("wb") as log:
                node = fork_node(
                    ["--port", str(port), "--save", "", *secrets, *words],
                    output=log.fileno(),
                    directory=tmp_path,
                )
            request.addfinalizer(node.wait)
            request.addfinalizer(node.kill)

        primary, replica = free_port(), free_port()
        begin(replica, "--replicaof", f"127.0.0.1 {primary}")

        def verdict() -> tuple[int, str] | None:
            status, _, errors = health(replica)
            is_starting = any(text in errors for text in ("Connection refused", "timed out", "LOADING"))
            return None if is_starting else (status, errors)

        status, errors = wait_until(verdict, "the replica answers")
        assert (status, errors.partition(" 127.")[0]) == (1, f"port {replica}: replica of")
        begin(primary)
        wait_until(lambda: health(primary)[0] == 0, "the primary is in step with itself")
        wait_until(lambda: health(replica)[0] == 0, "the replica has all")

    @pytest.mark.parametrize(
        ("me", "fields", "role", "reason"),
        [
            (PRIMARY, {}, "master", ""),
            (REPLICA, {}, "connected", ""),
            (NEW, {"cluster_voters": f"{'b' * 40},{'a' * 40}"}, "master", ""),
            (REPLICA, {}, "sync", "replica of"),
            (NEW, {"cluster_slots_assigned": "0"}, "", "not in a cluster"),
            (NEW, {}, "", "has no slots"),
            (PRIMARY, {"cluster_state": "fail"}, "", "cut off"),
            (PRIMARY, {"cluster_proxy_port": "CLOSED"}, "", "proxy port"),
        ],
        ids=["primary", "replica", "witness", "syncing", "new", "joining", "isolated", "no proxy"],
    )
    def test_only_a_node_that_can_serve_is_ready(
        self,
        tmp_path: Path,
        node: tuple[socket.socket, list[bytes]],
        free_port: Callable[[], int],
        me: str,
        fields: dict[str, str],
        role: str,
        reason: str,
    ) -> None:
        def bulk(text: str) -> str:
            return f"${len(text)}\r\n{text}\r\n"

        fields = {"cluster_state": "ok", "cluster_slots_assigned": "16384"} | fields
        info = "".join(f"{name}:{value}\r\n" for name, value in fields.items())
        replies = (
            "+PONG\r\n" + bulk(info.replace("CLOSED", str(free_port()))) * 2 + bulk(OTHER + me) + "*5\r\n"
        )
        replies += bulk(role) if role == "master" else f"{bulk('slave')}{bulk('host')}:1\r\n{bulk(role)}"
        listener, _ = node
        # The test's process may be slower than the probe allows a node to be.
        patient = (BIN / "node-health").read_text().replace("TIMEOUT_S = 2.0", f"TIMEOUT_S = {TIMEOUT_S}")
        process = start(tmp_path, sys.executable, "-ISc", patient, "--ready", str(listener.getsockname()[1]))
        with listener.accept()[0] as connection:
            connection.sendall(replies.encode())
            status, _, errors = finished(process)
        assert status == bool(reason), errors
        assert reason in errors

    @pytest.mark.parametrize(
        "arguments",
        [
            "--port {port} --requirepass 'two words'",
            "node.conf",
            "node.conf '--bind 127.0.0.2' --requirepass ''",
            "--port 0 --tls-port {port} {tls}",
        ],
    )
    def test_finds_the_node_by_the_arguments_of_process_1(
        self,
        tmp_path: Path,
        free_port: Callable[[], int],
        fork_node: Callable[..., Any],
        tls_arguments: list[str],
        request: pytest.FixtureRequest,
        arguments: str,
    ) -> None:
        port = free_port()
        (tmp_path / "node.conf").write_text(f"port 1\n  PORT {port}\n# port 2\ninclude secret*.conf\n")
        (tmp_path / "secret.conf").write_text(r'requirepass "a \"b\" \xc3\xa4"')
        words = shlex.split(arguments.format(port=port, tls=shlex.join(tls_arguments)))
        words += [] if "--bind" in arguments else ["--bind", "127.0.0.1"]
        with (tmp_path / "log").open("wb") as log:
            node = fork_node(words, output=log.fileno(), directory=tmp_path)
        request.addfinalizer(node.wait)
        request.addfinalizer(node.kill)
        (tmp_path / "cmdline").write_text("\0".join(["python", "/opt/shoal/bin/shoal-node", *words, ""]))
        script = (BIN / "node-health").read_text().replace("/proc/1/", "")
        wait_until(
            lambda: finished(start(tmp_path, sys.executable, "-ISc", script)) == (0, "", ""), "healthy"
        )

    @pytest.mark.parametrize("script", ["node-health", "node-hook"])
    def test_a_node_at_maxclients_is_alive_although_it_ends_tls_handshakes(
        self, tmp_path: Path, node: tuple[socket.socket, list[bytes]], certificates: Path, script: str
    ) -> None:
        listener, _ = node
        port = str(listener.getsockname()[1])
        words = ["shoal-node", "--port", "0", "--tls-port", port, f"--tls-cert-file {certificates}/node.crt"]
        (tmp_path / "cmdline").write_text("\0".join([*words, f"--tls-key-file {certificates}/node.key", ""]))
        text = (BIN / script).read_text().replace("/proc/1/", "")
        text = text.replace("\nTIMEOUT_S = 2.0", f"\nTIMEOUT_S = {TIMEOUT_S}")
        mode = "--alive" if script == "node-health" else "hand-over"
        variables = {"SHOAL_PORT": port, "SHOAL_TLS": "1", "SHOAL_CACERT": str(certificates / "ca.crt")}
        process = start(tmp_path, sys.executable, "-ISc", text, mode, **variables)
        with listener, listener.accept()[0] as connection:
            connection.recv(1 << 16)
        status, output, _ = finished(process)
        assert (status, "trying again" in output) == (0, script == "node-hook")

    def test_nobody_there(self, tmp_path: Path, free_port: Callable[[], int]) -> None:
        port = free_port()
        process = start(tmp_path, "node-health", str(port))
        assert finished(process) == (1, "", f"port {port}: Connection refused\n")


def test_the_programs_can_run_in_the_image() -> None:
    """Debian's sh is dash: nothing that only bash knows."""
    assert (BIN / "start-node").read_text().startswith("#!/bin/sh\n")
    checked = subprocess.run(["sh", "-n", str(BIN / "start-node")], capture_output=True, check=False)
    assert (checked.returncode, checked.stderr) == (0, b"")
    assert os.access(BIN / "node-health", os.X_OK)
