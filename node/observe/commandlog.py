"""The logs of unusual calls: slow calls (the slow log), large requests and large replies.

An entry is truncated when it is created, so that the log cannot retain a gigabyte request. It keeps at most
slowlog-entry-max-argc arguments, each of at most slowlog-entry-max-string-len bytes, and notes what was left
out. The time covers running the command, but not blocking on a key or sending the reply. A lowered limit
applies from the next entry on.

Source: https://redis.io/commands/slowlog-get/, https://valkey.io/commands/commandlog-get/
"""

import time
from collections import deque
from itertools import islice
from typing import NamedTuple

from node.client.client import Client
from node.client.origin import origin_of
from node.config import table as directives
from node.config.config import Config
from node.config.directive import Directive
from node.observe.info import Of, Sources
from node.observe.redaction import redacted
from node.registry.command import Command
from node.registry.spec import Flag


class LoggedCall(NamedTuple):
    """An entry of a command log.

    `at_us` is Unix time; `cost` is in microseconds or bytes, depending on the log; `argv` is shortened.
    """

    id: int
    at_us: int
    cost: int
    argv: list[bytes]
    address: bytes
    name: bytes
    is_replicated: bool


class CallLog:
    """One of the logs. Ids are never reused."""

    def __init__(self, config: Config, max_len: Directive[int]) -> None:
        self._config = config
        self._max_len = max_len
        self._calls: deque[LoggedCall] = deque()
        self.next_id = 0

    def __len__(self) -> int:
        return len(self._calls)

    def add(self, client: Client, command: Command, argv: list[bytes], cost: int) -> None:
        """Logs a call, unless its command has SKIP_SLOWLOG."""
        config = self._config
        if command.flags & Flag.SKIP_SLOWLOG:
            return
        args = shortened(
            redacted(command, argv),
            config[directives.SLOWLOG_ENTRY_MAX_ARGC],
            config[directives.SLOWLOG_ENTRY_MAX_STRING_LEN],
        )
        at_us = time.time_ns() // 1000
        entry = LoggedCall(self.next_id, at_us, cost, args, *origin_of(client), client.from_primary)
        self._calls.appendleft(entry)
        self.next_id += 1
        while len(self._calls) > config[self._max_len]:
            self._calls.pop()

    def latest(self, count: int) -> list[LoggedCall]:
        """The newest first; all when `count` is -1."""
        return list(islice(self._calls, None if count < 0 else count))

    def share(self, count: int) -> list[LoggedCall]:
        """Like `latest`, for the log of the whole cluster. Its IDs are times, so they are ordered."""
        own = (call._replace(id=call.at_us) for call in self._calls if not call.is_replicated)
        return list(islice(own, None if count < 0 else count))

    def reset(self) -> None:
        self._calls.clear()


class CommandLog:
    """A node's three logs; `by_name` has them under their COMMANDLOG names."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self.slow = CallLog(config, directives.SLOWLOG_MAX_LEN)
        self.large_requests = CallLog(config, directives.COMMANDLOG_LARGE_REQUEST_MAX_LEN)
        self.large_replies = CallLog(config, directives.COMMANDLOG_LARGE_REPLY_MAX_LEN)
        self.by_name = {
            b"slow": self.slow,
            b"large-request": self.large_requests,
            b"large-reply": self.large_replies,
        }
        self.reset_totals()

    def reset_totals(self) -> None:
        """CONFIG RESETSTAT."""
        self._slow_count = 0
        self._slow_ms = self._slowest_ms = 0.0

    def hear_slow(self, client: Client, command: Command, argv: list[bytes], elapsed_ns: int) -> None:
        """Called for a call that may have been slow: see node.observe.commandstats."""
        threshold_us, took_us = self._config[directives.SLOWLOG_LOG_SLOWER_THAN], elapsed_ns // 1000
        if threshold_us < 0 or took_us < threshold_us:
            return
        self.slow.add(client, command, argv, took_us)
        if not command.flags & Flag.SKIP_SLOWLOG:
            self._slow_count += 1
            self._slow_ms += took_us / 1000
            self._slowest_ms = max(self._slowest_ms, took_us / 1000)

    def hear_large(
        self, client: Client, command: Command, argv: list[bytes], request_bytes: int, reply_bytes: int
    ) -> None:
        """Called for a call with a large request, reply or both: see node.observe.call_costs."""
        limit_bytes = self._config[directives.COMMANDLOG_REQUEST_LARGER_THAN]
        if 0 <= limit_bytes <= request_bytes:
            self.large_requests.add(client, command, argv, request_bytes)
        limit_bytes = self._config[directives.COMMANDLOG_REPLY_LARGER_THAN]
        if 0 <= limit_bytes <= reply_bytes:
            self.large_replies.add(client, command, argv, reply_bytes)

    def info(self) -> Sources:
        """Fields of INFO stats, as Redis 8.8 has them."""
        return {
            "slowlog_commands_count": Of(self, "_slow_count"),
            "slowlog_commands_time_ms_max": Of(self, "_slowest_ms"),
            "slowlog_commands_time_ms_sum": Of(self, "_slow_ms"),
        }


def shortened(argv: list[bytes], args_max: int, arg_bytes_max: int) -> list[bytes]:
    """Shortens a request to `args_max` arguments; if some are cut, the last one says how many."""
    if len(argv) <= args_max:
        return [_short(arg, arg_bytes_max) for arg in argv]
    kept = [_short(arg, arg_bytes_max) for arg in argv[: args_max - 1]]
    return [*kept, b"... (%d more arguments)" % (len(argv) - args_max + 1)]


def _short(arg: bytes, bytes_max: int) -> bytes:
    """Copies and truncates an argument, which may be a view of the request."""
    if len(arg) <= bytes_max:
        return bytes(arg)
    return b"%b... (%d more bytes)" % (arg[:bytes_max], len(arg) - bytes_max)
