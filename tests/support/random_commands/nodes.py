"""A node under test, and the connection through which the test controls and reads it."""

from collections.abc import Callable, Iterable
from contextlib import ExitStack, closing
from typing import Any

import hiredis
import psutil

from ctl.snapshot import keys_by_database, parse_info
from random_commands.generator import Request
from shoal import testing
from shoal.testing.options import Config
from waiting import wait_until
from wire import Wire

CONFIG = {
    "repl-timeout": 3600, "replica-refuse-empty-primary": "no",
    "stream-idmp-duration": 86_400, "busy-reply-threshold": 3_600_000, "cluster-node-timeout": 3_600_000,
}  # fmt: skip
"""No timeout ends anything, however loaded the machine is."""
_STANDALONE = {**CONFIG, "cache": "yes", "appendfsync": "no"}
"""These nodes replicate asynchronously, and some switch their AOF on and off."""
_ERROR_COUNTERS = ("internal_errors", "unexpected_error_replies")


class Inspector:
    """Reads a node through `ask`, which gives the replies to a pipeline and fails at any error."""

    def __init__(self, name: str, ask: Callable[[Any], list[Any]]) -> None:
        self.name, self.ask = name, ask

    def call(self, *arguments: bytes | str | int) -> Any:
        return self.ask([list(arguments)])[0]

    def info(self, *sections: bytes | str) -> dict[str, str]:
        return parse_info(self.call(b"INFO", *sections).decode())

    def key_counts(self) -> dict[int, int]:
        """By database, for those that have keys."""
        return keys_by_database(self.info(b"keyspace"))

    def offset(self) -> int:
        return int(self.info(b"replication")["master_repl_offset"])

    def freeze(self) -> None:
        """Until `thaw`, nothing expires or is evicted, and the control connection sees expired keys too."""
        self.ask([[b"CONFIG", b"SET", b"import-mode", b"yes"], [b"CLIENT", b"IMPORT-SOURCE", b"ON"]])

    def thaw(self) -> None:
        self.ask([[b"CLIENT", b"IMPORT-SOURCE", b"OFF"], [b"CONFIG", b"SET", b"import-mode", b"no"]])


class Node(Inspector):
    """Connects to a running server. Any error reply on this control connection fails."""

    def __init__(self, name: str, server: testing.Server) -> None:
        super().__init__(name, self._ask_checked)
        self.server = server
        self.port, self.pid = server.port, server.pid
        self.address = [b"127.0.0.1", b"%d" % self.port]
        self.log = server.directory / "node.log"
        self._wire = Wire(self.port, self.log)
        self._reader = hiredis.Reader()

    def close(self) -> None:
        self._wire.socket.close()

    def has_ended(self) -> bool:
        return not psutil.pid_exists(self.pid)

    def _ask_checked(self, requests: Iterable[Request]) -> list[Any]:
        requests = list(requests)
        replies = self.ask_unchecked(requests)
        for request, reply in zip(requests, replies, strict=True):
            assert not isinstance(reply, hiredis.ReplyError), f"{self.name}: {request!r:.200} gets {reply}"
        return replies

    def ask_unchecked(self, requests: list[Request]) -> list[Any]:
        """Like `ask`, but a reply may be an error."""
        self._wire.send(requests)
        return [self._next_reply(self._wire) for _ in requests]

    def _next_reply(self, wire: Wire) -> Any:
        while (reply := self._reader.gets()) is False:
            data = wire.socket.recv(1 << 17)
            assert data, f"{self.name} has closed the connection:\n{self.log_end()}"
            self._reader.feed(data)
        return reply

    def configure(self, settings: Iterable[tuple[bytes, bytes]]) -> None:
        self.ask([b"CONFIG", b"SET", *setting] for setting in settings)

    def wait_until(self, condition: Callable[[], object], what: str) -> None:
        """Fails at once if the node ends."""

        def holds() -> object:
            assert not self.has_ended(), f"{self.name} has ended"
            return condition()

        try:
            wait_until(holds, f"{self.name}: {what}")
        except AssertionError as failed:
            raise AssertionError(f"{failed}\n{self.log_end()}") from failed

    def check_health(self) -> None:
        """No request raised an exception, and no command of a primary or of a file failed."""
        stats = self.info(b"stats")
        counted = {name: stats[name] for name in _ERROR_COUNTERS if stats[name] != "0"}
        assert not counted, f"{self.name} counts {counted}:\n{self.log_end()}"

    def log_end(self) -> str:
        return self.log.read_text(errors="replace")[-3000:]


class Servers(ExitStack):
    """Starts nodes with CONFIG. Closing it stops them and closes the connections."""

    def node(self, name: str, config: Config) -> Node:
        return self.control(name, self.enter_context(testing.Node(config={**_STANDALONE, **config})))

    def cluster(self, config: Config, replicas: int = 0) -> testing.Cluster:
        """It has one shard, and the default mode even if `config` asks for an AOF."""
        config = {**CONFIG, "cache": "no", **config}
        return self.enter_context(testing.Cluster(shards=1, replicas=replicas, config=config))

    def control(self, name: str, server: testing.Server) -> Node:
        return self.enter_context(closing(Node(name, server)))

    def wire(self, server: testing.Server, port: int | None = None) -> Wire:
        wire = Wire(port or server.port, server.directory / "node.log")
        self.enter_context(wire.socket)
        return wire
