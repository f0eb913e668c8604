"""The differential harness: the same requests to a node and to a judge, replies compared byte for byte.

The judge is Redis 8.8. A test that is marked `judge(program)` has another one: Valkey 9.1 for what it alone
has, an older redis-server for what such servers must be able to read.

A script is text, a request a line, arguments quoted as in a shell; an argument in single quotes may hold
escapes such as '\\x00'. A mark before a request says how far the replies may differ:

    (none)  not at all
    ~       integers in it may differ by 2000, plus the milliseconds that the script has taken so far
    *       the order of an array does not count
    =       doubles are equal, however they are written: Redis adds a digit to some that need none
    -       not compared: the reply is random, or differs by design (say why in a comment)

`#` begins a comment. Every script starts with an empty keyspace, in the protocol version under test.

What has been sent to both is counted by command; the run's last lines report it, with `-v` for each command.
"""

import os
import re
import shlex
import shutil
import socket
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from programs import program
from random_commands import shown, shrink
from recorded import recorded_commands
from shoal.testing.forks import NODE_PYTHON
from waiting import wait_until
from wire import SETTLED, SETTLED_REPLY, Wire, replies_in

START_DEADLINE_S = 20.0
CLOCKS_APART = 2000
MARKS = "~*=-"
WORKER_THREADS = ["--worker-threads", "4"]
"""Most other tests run commands in the main thread."""

OURS = "node"
REDIS, VALKEY = "redis-8/redis-server", "valkey-9/valkey-server"

Request = tuple[str, list[bytes]]
"""A mark ("" when there is none) and the arguments."""


class Counts:
    """How often each command of the reference has been sent to both servers, by lower-case name; a
    subcommand's is `container|subcommand`.
    """

    def __init__(self) -> None:
        reference = recorded_commands()
        self._containers = {command["name"] for command in reference if command.get("subcommands")}
        self._names = {command["name"] for command in reference}
        self._names |= {sub["name"] for command in reference for sub in command.get("subcommands", ())}
        self.by_name: Counter[str] = Counter()

    def add(self, args: list[bytes]) -> None:
        name = args[0].decode("latin-1").lower()
        if name in self._containers and len(args) > 1:
            name += "|" + args[1].decode("latin-1").lower()
        if name in self._names:
            self.by_name[name] += 1


_COUNTS = Counts()


@pytest.fixture(scope="session")
def counts() -> Counts:
    """Those of this run so far."""
    return _COUNTS


def pytest_itemcollected(item: pytest.Item) -> None:
    """test_coverage.py needs all comparisons in one run."""
    item.add_marker("quick")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """What looks at the counts comes behind all that is counted."""
    items.sort(key=lambda item: item.path == Path(__file__).with_name("test_coverage.py"))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    by_name = _COUNTS.by_name
    if not by_name:
        return
    write = terminalreporter.write_line
    write(f"{by_name.total():,} commands of {len(by_name)} names compared with other servers")
    if terminalreporter.config.get_verbosity() >= 0:
        cells = [f"{name} {count:,}" for name, count in sorted(by_name.items())]
        width = max(map(len, cells)) + 2
        columns = max(shutil.get_terminal_size().columns // width, 1)
        for start in range(0, len(cells), columns):
            write("".join(cell.ljust(width) for cell in cells[start : start + columns]).rstrip())


def parse_script(text: str) -> list[Request]:
    requests = []
    for line in text.splitlines():
        args = shlex.split(line, comments=True)
        if not args:
            continue
        mark = ""
        if args[0] in MARKS:
            mark, *args = args
        requests.append((mark, [arg.encode().decode("unicode_escape").encode("latin-1") for arg in args]))
    return requests


def agree(mark: str, ours: bytes, theirs: bytes, start_s: float) -> bool:
    """Whether two replies are the same as far as the mark demands it. The script began at `start_s`."""
    if ours == theirs or mark == "-":
        return True
    if mark == "*":
        return sorted(ours.split(b"\r\n")) == sorted(theirs.split(b"\r\n"))
    if mark == "~":
        numbers = re.compile(rb"(?<=:)-?\d+")
        pairs = zip(numbers.findall(ours), numbers.findall(theirs), strict=False)
        apart = CLOCKS_APART + (time.monotonic() - start_s) * 1000
        close = all(abs(int(a) - int(b)) <= apart for a, b in pairs)
        return close and numbers.sub(b"", ours) == numbers.sub(b"", theirs)
    return mark == "=" and _with_doubles(ours) == _with_doubles(theirs)


def _with_doubles(reply: bytes) -> list[bytes | float]:
    """The lines of a reply, doubles as such; without the lengths of strings, which go with their digits."""
    double = re.compile(rb",?(-?\d+\.\d+(e[+-]?\d+)?)")
    lines = [line for line in reply.split(b"\r\n") if not re.fullmatch(rb"\$\d+", line)]
    return [float(match[1]) if (match := double.fullmatch(line)) else line for line in lines]


@dataclass
class Pair:
    """A node and the server that judges it, a connection to each."""

    ours: Wire
    theirs: Wire

    def start(self, protocol: int) -> None:
        """Empties both keyspaces and sets the protocol version."""
        for wire in (self.ours, self.theirs):
            wire.send([[b"HELLO", b"%d" % protocol], [b"SELECT", b"0"], [b"FLUSHALL"]])
            replies = [wire.receive() for _ in range(3)]
            assert replies[1:] == [b"+OK\r\n", b"+OK\r\n"], replies

    def run(self, requests: list[Request]) -> None:
        """Sends each request to both servers and compares; a failure shows what led to it."""
        start_s = time.monotonic()
        for done, (mark, args) in enumerate(requests):
            self.ours.send([args])
            self.theirs.send([args])
            ours, theirs = self.ours.receive(), self.theirs.receive()
            if not agree(mark, ours, theirs, start_s):
                pytest.fail(_report(requests[: done + 1], ours, theirs), pytrace=False)

    def run_script(self, text: str, protocol: int) -> None:
        self.start(protocol)
        self.run(parse_script(text))

    def run_at_once(self, requests: list[Request], protocol: int) -> str | None:
        """The same as one pipeline to each server, which is quicker; returns the first difference."""
        self.start(protocol)
        start_s = time.monotonic()
        sent = [*(args for _, args in requests), [b"PING", SETTLED]]
        self.ours.send(sent)
        self.theirs.send(sent)
        all_ours, all_theirs = (wire.receive_until(SETTLED_REPLY) for wire in (self.ours, self.theirs))
        if all_ours == all_theirs:
            return None
        replies = zip(requests, replies_in(all_ours), replies_in(all_theirs), strict=True)
        for done, ((mark, _), ours, theirs) in enumerate(replies):
            if not agree(mark, ours, theirs, start_s):
                return _report(requests[: done + 1], ours, theirs)
        return None

    def check_sequences(self, make: Callable[[int], list[Request]], seeds: Iterable[int]) -> None:
        """Runs the sequence of each seed in both; one that tells them apart is cut down and shown."""
        for seed in seeds:
            protocol = 2 + seed % 2

            def differs(requests: list[Request], protocol: int = protocol) -> str | None:
                return self.run_at_once(requests, protocol)

            requests = make(seed)
            if (first := differs(requests)) is not None:
                report = differs(shrink(requests, differs)) or f"{first}\n(it did not come again)"
                pytest.fail(f"seed {seed}, RESP{protocol}:\n{report}", pytrace=False)


def _report(requests: list[Request], ours: bytes, theirs: bytes) -> str:
    lines = [shown(args) for _, args in requests[-12:]]
    return "\n".join([*lines, f"  ours:   {ours!r}", f"  theirs: {theirs!r}"])


def _wait_accepting(port: int, process: subprocess.Popen[bytes], log: Path) -> None:
    def connected() -> socket.socket:
        assert process.poll() is None, f"{process.args!r} did not start:\n{log.read_text()}"
        return socket.create_connection(("127.0.0.1", port), timeout=1)

    wait_until(connected, f"{process.args!r} answers", not_yet=OSError).close()


@dataclass(frozen=True)
class Server:
    """One that runs for all tests of this directory."""

    port: int
    log: Path
    process: subprocess.Popen[bytes]


StartOnce = Callable[[str], Server]


@pytest.fixture(scope="session")
def server(free_port: Callable[[], int], tmp_path_factory: pytest.TempPathFactory) -> Iterator[StartOnce]:
    """Finds a server by its program, "node" for ours; the first who asks for one starts it."""
    started: dict[str, Server] = {}

    def find(name: str) -> Server:
        if name not in started:
            python = os.environ.get(NODE_PYTHON, sys.executable)
            command = [python, "-m", "node", *WORKER_THREADS] if name == OURS else [program(name)]
            directory = tmp_path_factory.mktemp("compat")
            port, log = free_port(), directory / "server.log"
            options = ["--port", str(port), "--bind", "127.0.0.1", "--save", "", "--dir", str(directory)]
            options += ["--cache", "yes"] if name == OURS else []  # its judges have no AOF either
            with log.open("wb") as output:
                process = subprocess.Popen([*command, *options], stdout=output, stderr=output)
            started[name] = Server(port, log, process)
            _wait_accepting(port, process, log)
        return started[name]

    yield find
    for each in started.values():
        each.process.terminate()
    for each in started.values():
        each.process.wait(START_DEADLINE_S)


@pytest.fixture
def pair(request: pytest.FixtureRequest, server: StartOnce) -> Iterator[Pair]:
    """Connections to a node and to the test's judge; requests to ours are counted."""
    mark = request.node.get_closest_marker("judge")
    judge = server(mark.args[0] if mark else REDIS)
    ours = server(OURS)
    wires = [Wire(ours.port, ours.log, _COUNTS.add), Wire(judge.port, judge.log)]
    yield Pair(*wires)
    for wire in wires:
        wire.socket.close()


@pytest.fixture
def run_script(pair: Pair) -> Callable[[str, int], None]:
    return pair.run_script


class Side:
    """The clients of one server. After each request all ask for an echo, so what came before is known."""

    def __init__(self, wire: Wire, protocols: list[int]) -> None:
        self._wire = wire
        self.clients = [wire.again() for _ in protocols]
        wire.call(b"FLUSHALL")
        self._ids = [client.call(b"CLIENT", b"ID")[1:-2] for client in self.clients]
        for client, protocol in zip(self.clients, protocols, strict=True):
            client.call(b"HELLO", b"%d" % protocol)

    def step(self, number: int, *requests: list[bytes]) -> list[list[bytes]]:
        """Sends requests, in which `ID0` is the number of the first client; what it got for that, and what
        each client got because of it.
        """
        for nth, id in enumerate(self._ids):
            requests = tuple([id if arg == b"ID%d" % nth else arg for arg in each] for each in requests)
        self.clients[number].send(requests)
        received = []
        for client in [self.clients[number], *self.clients]:
            client.send([[b"PING", SETTLED]])
            got = []
            while SETTLED not in (reply := client.receive()):
                got.append(reply)
            received.append(got)
        return [received[0] + received[1 + number], *received[1:]]

    def close(self) -> None:
        """A worker may notice a closed socket late, and the next test counts subscribers and trackers."""
        for client in self.clients:
            client.socket.close()
        for id in self._ids:
            self._wire.call(b"CLIENT", b"KILL", b"ID", id)


@pytest.fixture
def sides(pair: Pair) -> Iterator[Callable[[list[int]], tuple[Side, Side]]]:
    """Several clients of each server, by their versions of the protocol."""
    made: list[Side] = []

    def make(protocols: list[int]) -> tuple[Side, Side]:
        made.extend(Side(wire, protocols) for wire in (pair.ours, pair.theirs))
        return made[0], made[1]

    yield make
    for side in made:
        side.close()


@pytest.fixture
def changing_commands() -> list[str]:
    """Requests that change keys in every way, and some that only read; each rests on those before."""
    return Path(__file__).with_name("changing_commands.txt").read_text().splitlines()
