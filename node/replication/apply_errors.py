"""Handles commands from our primary that fail here.

A stream contains only commands that succeeded on the primary (the test suites of Redis and Valkey run with
replicas that die on an error). So an error means that this node does not understand its primary, or that its
data differs from the primary's. Later commands then assume data that is not here, and after a refused SELECT
they are meant for another database. So the stream ends there; `node.replication.follower` describes recovery.

Two kinds of error are logged and skipped. One is CLUSTER SETSLOT, since a slot's owner also arrives over the
cluster bus. An open slot does not, so a shard with a record skips nothing. The other occurs on a
writable replica (replica-read-only no), where clients may have changed the data that a command finds.

With propagation-error-behavior panic or panic-on-replicas, an error exits the process, except on a writable
replica, as in redis-server.

Source: redis.conf on propagation-error-behavior; the first log line is Redis 7.2's.
"""

from collections.abc import Callable

from node.config import table as directives
from node.context import NodeContext
from node.registry.command import Command
from node.registry.foreign import is_foreign
from node.replication.handshake import shown


class StreamError(Exception):
    """The primary's stream cannot be applied; the one-line message says what failed and why. `is_half_done`
    means that a part may have been applied, as with a transaction.
    """

    is_half_done = False


class ApplyErrorHandler:
    """Handles the primary's commands that fail on this replica.

    `die` ends the process at once, with the reason.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        is_read_only: Callable[[], bool],
        die: Callable[[str], None],
        has_record: Callable[[], bool],
    ) -> None:
        self._config = context.config
        self._log = context.log
        self._stats = context.stats
        self._is_read_only = is_read_only
        self._die = die
        self._has_record = has_record

    def judge(self, command: Command | None, name: bytes, text: bytes) -> None:
        """Handles the error reply `text` to the primary's command `name`. Raises StreamError if the stream
        cannot continue after it.
        """
        title = shown(command.title if command is not None else name)
        self._stats.unexpected_error_replies += 1
        self._log.warning(
            "== CRITICAL == This replica is sending an error to its primary: "
            f"'{text.decode('utf-8', 'backslashreplace')}' after processing the command '{title}'"
        )
        is_copy = self._is_read_only()
        if is_copy and self._config[directives.PROPAGATION_ERROR_BEHAVIOR] != "ignore":
            self._die(
                f"This replica is exiting because it could not apply the command '{title}' from its primary "
                "(propagation-error-behavior)"
            )
        is_setslot = command is not None and command.name == b"CLUSTER|SETSLOT"
        if is_setslot and not self._has_record():
            return
        if is_copy or is_foreign(command, text):
            called = title.upper().replace("|", " ")
            raise StreamError(f"{called}: {shown(text.partition(b', with args')[0])}")
