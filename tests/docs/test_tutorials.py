"""The tutorials are typed into a terminal, which must print what they show. choosing.md is run too."""

import os
import re
import select
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from archiving import ArchiveFolder
from programs import program
from waiting import wait_until

pytestmark = pytest.mark.costly

TUTORIALS = Path(__file__).parents[2] / "docs" / "tutorials"
DEADLINE_S = 300.0
BLOCK = re.compile(r"^```\w*\n(.*?)^```$", re.MULTILINE | re.DOTALL)
TIME = r"\d{4}-\d\d-\d\dT[\d:.]+Z"
VARYING = (TIME, r"epoch \d+", r"\b\d[\d.,]*(?:[KM]| MB/s| m?s)\b", r"\S+(?=/data/shoal)")
# With these, a reader watches something that happens in the background. All other commands run once.
WATCHING = re.compile(r"ctl cluster status|(grep|tail) .*|redis-cli .* (PING|DBSIZE)")


def matches(shown: str, printed: str, *varying: str) -> bool:
    """Compares word by word, except what the patterns match. A line `...` stands for any output."""

    def words(text: str) -> str:
        masked = re.sub("|".join((*VARYING, *varying)), "*", text, flags=re.MULTILINE)
        return "".join(f" {word} " for word in masked.split())

    parts = re.split(r"^\.\.\.$", shown, flags=re.MULTILINE)
    return re.fullmatch(".*".join(re.escape(words(part)) for part in parts), words(printed)) is not None


def steps(page: str) -> Iterator[tuple[str, str]]:
    """Each command of a tutorial, with the output that it shows."""
    for block in BLOCK.findall((TUTORIALS / page).read_text()):
        assert block.startswith("$ "), block
        for step in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]:
            command, _, shown = step.partition("\n")
            yield command, shown


@dataclass
class Terminal:
    """The input and output descriptors of a bash. ctl and redis-cli would print differently to a pipe."""

    keyboard: int
    screen: int

    def expect(self, command: str, shown: str, *varying: str) -> str:
        """Returns what the command printed. It must fail if an error reply is shown, and only then."""

        def run() -> re.Match[str]:
            os.write(self.keyboard, f'{{ {command}\n}} </dev/null; echo "[exit $?]"\n'.encode())
            result = self._read_result()
            printed, has_failed = result["printed"], result["status"] != "0"
            assert matches(shown, printed, *varying), f"$ {command}\n{printed}\nThe page shows:\n{shown}"
            assert has_failed == shown.startswith("(error)"), f"$ {command}\n{result[0]}"
            return result

        return wait_until(run, not_yet=AssertionError if WATCHING.fullmatch(command) else ())["printed"]

    def _read_result(self) -> re.Match[str]:
        received = b""
        while True:
            text = received.decode(errors="replace").replace("\r", "")
            if result := re.fullmatch(r"(?s)(?P<printed>.*)\[exit (?P<status>\d+)\]\n", text):
                return result
            if not select.select([self.screen], [], [], DEADLINE_S)[0]:
                pytest.fail(f"the command hangs after printing:\n{text}")
            received += os.read(self.screen, 65536)


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    (tmp_path / "tutorial").mkdir()
    return tmp_path / "tutorial"


@pytest.fixture
def terminal(directory: Path, private_network: list[str]) -> Iterator[Terminal]:
    environment = os.environ | {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "XDG_STATE_HOME": str(directory.parent),
        "TERM": "dumb",
        "COLUMNS": "200",
        "LINES": "50",
    }
    command = [*private_network, program("bash"), "-uo", "pipefail"]
    screen, output = os.openpty()
    with subprocess.Popen(
        command, cwd=directory, env=environment, stdin=subprocess.PIPE, stdout=output, stderr=output
    ) as bash:
        os.close(output)
        assert bash.stdin
        try:
            opened = Terminal(bash.stdin.fileno(), screen)
            opened.expect("ip link set lo up", "")
            yield opened
        finally:
            bash.kill()
            os.close(screen)


def assert_cleaned_up(terminal: Terminal) -> None:
    terminal.expect("wait; find . -type f", "")


@pytest.mark.slow
def test_losing_a_node(terminal: Terminal) -> None:
    either_replica = r":700[12]\b"
    for command, shown in steps("losing-a-node.md"):
        terminal.expect(command, shown, either_replica)
    assert_cleaned_up(terminal)


@pytest.mark.slow
@pytest.mark.needs("redis-server")
def test_moving_in(terminal: Terminal) -> None:
    visits = r'^"?(\d+)"?$'
    printed = "".join(terminal.expect(command, shown, visits) for command, shown in steps("moving-in.md"))
    acknowledged, imported = re.findall(visits, printed, re.MULTILINE)
    assert acknowledged == imported
    assert_cleaned_up(terminal)


@pytest.mark.slow
def test_undoing_a_deletion(terminal: Terminal, directory: Path) -> None:
    """As the page asks, times are copied from earlier output, and the archive catches up between commands."""
    archive = ArchiveFolder(directory / "data" / "archive")
    times: dict[str, str] = {}
    for command, shown in steps("undoing-a-deletion.md"):
        printed = terminal.expect(re.sub(TIME, lambda time: times[time[0]], command), shown)
        times.update(zip(re.findall(TIME, shown), re.findall(TIME, printed), strict=False))
        if command.startswith("ctl shell"):
            archive.moment()
    assert_cleaned_up(terminal)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("heading", "shape", "directives"),
    [
        ("A cache", "3 primaries, 3 replicas", {"maxmemory-policy": "allkeys-lru", "appendonly": "no"}),
        (
            "The default",
            "3 primaries, 3 replicas",
            {"maxmemory-policy": "noeviction", "appendfsync": "always", "cache": "no"},
        ),
    ],
    ids=["cache", "durable"],
)
def test_a_set_up_is_as_described(
    terminal: Terminal, typed: Callable[..., str], heading: str, shape: str, directives: dict[str, str]
) -> None:
    assert shape in terminal.expect(typed("docs/choosing.md", heading), "...")
    for name, value in {"maxmemory": str(2**30), "maxmemory-clients": "25%", **directives}.items():
        terminal.expect(f"redis-cli -p 7000 --raw CONFIG GET {name}", f"{name} {value}")
    terminal.expect("redis-cli -u redis://127.0.0.1:7379/1 MSETNX a 1 b 2", "(integer) 1")


@pytest.mark.parametrize(
    ("printed", "is_accepted"),
    [
        ("2 keys in 5 ms\nequal\n", True),
        ("2  keys\nin 1.5 s\na note\nequal\n", True),
        ("3 keys in 5 ms\nequal\n", False),
        ("12 keys in 5 ms\nequal\n", False),
        ("2 keys in 5 ms\nunequal\n", False),
        ("2 keys in 5 ms\n", False),
        ("2 keys in 5 ms\nequal\na warning\n", False),
        ("a warning\n2 keys in 5 ms\nequal\n", False),
        ("equal\n2 keys in 5 ms\n", False),
        ("", False),
    ],
)
def test_only_measurements_and_omitted_output_may_differ(printed: str, is_accepted: bool) -> None:
    assert matches("2 keys in 5 ms\n...\nequal\n", printed) == is_accepted


@pytest.mark.parametrize(("command", "shown"), [("echo 1", "2"), ("echo 1", ""), ("false", "...")])
def test_wrong_output_or_a_failed_command_is_rejected(terminal: Terminal, command: str, shown: str) -> None:
    with pytest.raises(AssertionError, match=command):
        terminal.expect(command, shown)
