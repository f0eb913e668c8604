"""A node under test, and the connection through which the test controls and reads it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

import hiredis

from random_commands.generator import Request
from shoal.testing.forks import Fork
from waiting import wait_until
from wire import Wire

_ARGUMENTS = (
    *("--bind", "127.0.0.1", "--save", "", "--enable-debug-command", "yes", "--appendfsync", "no"),
    *("--repl-diskless-sync-delay", "0", "--repl-timeout", "3600", "--replica-refuse-empty-primary", "no"),
    *("--stream-idmp-duration", "86400", "--busy-reply-threshold", "3600000"),
)
"""No time-out ends anything, however loaded the machine is."""
_ERROR_COUNTERS = ("internal_errors", "unexpected_error_replies")


class Node:
    """Starts the process; `connect` waits for it. Any error reply on the control connection fails."""

    def __init__(
        self, name: str, fork: Callable[..., Fork], port: int, directory: Path, arguments: Sequence[str]
    ) -> None:
        self.name = name
        self.port = port
        self.address = [b"127.0.0.1", b"%d" % port]
        self.log = directory / "output.log"
        with self.log.open("wb") as output:
            arguments = [*_ARGUMENTS, "--port", str(port), "--dir", str(directory), *arguments]
            self.process = fork(arguments, output=output.fileno(), directory=directory)
        self._wire: Wire | None = None
        self._reader = hiredis.Reader()

    def connect(self) -> None:
        self.wait_until(lambda: "Ready to accept connections" in self.log.read_text(), "it is ready")
        self._wire = Wire(self.port, self.log)

    def stop(self) -> None:
        if self._wire is not None:
            self._wire.socket.close()
        self.process.kill()
        self.process.wait()

    def ask(self, requests: Iterable[Request]) -> list[Any]:
        """The replies to a pipeline."""
        requests = list(requests)
        replies = self.ask_unchecked(requests)
        for request, reply in zip(requests, replies, strict=True):
            assert not isinstance(reply, hiredis.ReplyError), f"{self.name}: {request!r:.200} gets {reply}"
        return replies

    def ask_unchecked(self, requests: list[Request]) -> list[Any]:
        """Like `ask`, but a reply may be an error."""
        assert self._wire is not None
        self._wire.send(requests)
        return [self._next_reply(self._wire) for _ in requests]

    def _next_reply(self, wire: Wire) -> Any:
        while (reply := self._reader.gets()) is False:
            data = wire.socket.recv(1 << 17)
            assert data, f"{self.name} has closed the connection:\n{self.log_end()}"
            self._reader.feed(data)
        return reply

    def call(self, *arguments: bytes) -> Any:
        return self.ask([list(arguments)])[0]

    def configure(self, settings: Iterable[tuple[bytes, bytes]]) -> None:
        self.ask([b"CONFIG", b"SET", *setting] for setting in settings)

    def info(self, section: bytes) -> dict[str, str]:
        lines = self.call(b"INFO", section).decode().splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)

    def key_counts(self) -> dict[int, int]:
        """By database, for those that have keys."""
        lines = self.info(b"keyspace").items()
        return {int(name[2:]): int(text.split(",")[0].removeprefix("keys=")) for name, text in lines}

    def wait_until(self, condition: Callable[[], object], what: str) -> None:
        """Fails at once if the node ends."""

        def holds() -> object:
            assert self.process.poll() is None, f"{self.name} has ended"
            return condition()

        try:
            wait_until(holds, f"{self.name}: {what}")
        except AssertionError as failed:
            raise AssertionError(f"{failed}\n{self.log_end()}") from failed

    def freeze(self) -> None:
        """Until `thaw`, nothing expires or is evicted, and the control connection sees expired keys too."""
        self.ask([[b"CONFIG", b"SET", b"import-mode", b"yes"], [b"CLIENT", b"IMPORT-SOURCE", b"ON"]])

    def thaw(self) -> None:
        self.ask([[b"CLIENT", b"IMPORT-SOURCE", b"OFF"], [b"CONFIG", b"SET", b"import-mode", b"no"]])

    def check_health(self) -> None:
        """No request raised an exception, and no command of a primary or of a file failed."""
        stats = self.info(b"stats")
        counted = {name: stats[name] for name in _ERROR_COUNTERS if stats[name] != "0"}
        assert not counted, f"{self.name} counts {counted}:\n{self.log_end()}"

    def log_end(self) -> str:
        return self.log.read_text(errors="replace")[-3000:]
