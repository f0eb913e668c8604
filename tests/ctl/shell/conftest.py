"""Ways to run the shell: in the test's process, on pipes, and on a pseudo-terminal."""

import json
import os
import pty
import re
import select
import subprocess
import sys
import termios
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from ctl.cli import cli
from programs import program
from waiting import TIMEOUT_S, wait_until

SHELL = (sys.executable, "-m", "ctl.cli", "shell")
ESCAPE = re.compile(r"\x1b\[[0-9;?]*[a-zA-Z]|\r")
EDITING = b"\x1b[?2004h"
"""The editor turns on bracketed paste each time that it starts to read a line."""


class Shell:
    def __call__(self, url: str, *args: str, typed: str | bytes = "", status: int = 0) -> Result:
        result = CliRunner().invoke(cli, ["shell", "--addr", url, *args], input=typed, catch_exceptions=False)
        assert result.exit_code == status, result.output
        return result

    def replies(self, url: str, script: str, *args: str, status: int = 0) -> list[Any]:
        """The replies to commands that are separated by semicolons. An error is `-` and its code."""
        printed = self(url, "--json", *args, typed=script.replace(";", "\n"), status=status).stdout
        return [_reply(line) for line in printed.splitlines()]


def _reply(line: str | bytes) -> Any:
    reply = json.loads(line)
    return f"-{reply['error'].split()[0]}" if isinstance(reply, dict) and "error" in reply else reply


@pytest.fixture
def shell() -> Shell:
    return Shell()


class Piped:
    """A shell that gets its commands one at a time."""

    def __init__(self, process: Any) -> None:
        self.process = process

    def send(self, line: str) -> None:
        self.process.stdin.write(f"{line}\n".encode())

    def read(self) -> Any:
        assert select.select([self.process.stdout], [], [], TIMEOUT_S)[0], "no reply"
        return _reply(self.process.stdout.readline())

    def __call__(self, script: str) -> list[Any]:
        self.send(script.replace(";", "\n"))
        return [self.read() for _ in script.split(";")]


@pytest.fixture
def piped() -> Iterator[Callable[..., Piped]]:
    def start(url: str, *args: str) -> Piped:
        pipes: dict[str, Any] = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        process = subprocess.Popen([*SHELL, "--json", "--addr", url, *args], bufsize=0, **pipes)
        stack.enter_context(process)
        stack.callback(process.kill)
        return Piped(process)

    with ExitStack() as stack:
        yield start


class Terminal:
    def __init__(self, process: subprocess.Popen[bytes], descriptor: int) -> None:
        self.process = process
        self.received = b""
        self._descriptor = descriptor

    def type(self, keys: str) -> None:
        self.received = b""
        os.write(self._descriptor, keys.encode())

    def expect(self, text: str) -> None:
        """Waits for `text` in what was printed since the last keys."""
        try:
            wait_until(lambda: text in self._read(), text)
        finally:
            print(self.received)  # pytest shows it after a failure

    def ready(self) -> str:
        """Waits for the next prompt, and returns what was printed since the last keys."""
        wait_until(
            lambda: self._read() and re.search(rb">|N]", self.received.partition(EDITING)[2]), "a prompt"
        )
        return self._read()

    def enter(self, line: str) -> str:
        self.type(f"{line}\r")
        return self.ready()

    def status(self) -> int:
        wait_until(lambda: self._read() is not None and self.process.poll() is not None, "the exit")
        return self.process.returncode

    def _read(self) -> str:
        with suppress(OSError):  # EIO once the shell has exited
            while select.select([self._descriptor], [], [], 0)[0]:
                self.received += os.read(self._descriptor, 65536)
        return ESCAPE.sub("", self.received.decode(errors="replace"))


@pytest.fixture
def terminal(tmp_path: Path) -> Iterator[Callable[..., Terminal]]:
    """Starts a shell with a controlling terminal, and waits for its first prompt."""

    def start(url: str, *args: str, **variables: str) -> Terminal:
        ours, theirs = pty.openpty()
        stack.callback(os.close, ours)
        termios.tcsetwinsize(theirs, (40, 160))
        variables |= {"TERM": "xterm", "PROMPT_TOOLKIT_NO_CPR": "1", "XDG_STATE_HOME": str(tmp_path)}
        command = [program("setsid"), "--ctty", *SHELL, "--addr", url, *args]
        process = subprocess.Popen(
            command, stdin=theirs, stdout=theirs, stderr=theirs, env=os.environ | variables
        )
        os.close(theirs)
        stack.enter_context(process)
        stack.callback(process.kill)
        started = Terminal(process, ours)
        started.ready()
        return started

    with ExitStack() as stack:
        yield start
