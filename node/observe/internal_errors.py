"""Internal errors: exceptions that no code expected, and that are therefore bugs in the node.

Each is logged with its traceback and counted in INFO. `node.app.containment` decides what else happens.

If the environment names a file in SHOAL_ERROR_REPORTS, each report is also appended to it. The test suite
sets it, so that a bug fails a test even though the node survives.
"""

import os
import traceback
from collections.abc import Callable

from node.client.client import Client
from node.observe.log import Log
from node.observe.stats import Stats

REPORTS_VARIABLE = "SHOAL_ERROR_REPORTS"


def log_internal_error(log: Log, error: BaseException, circumstances: str) -> None:
    """Logs `error` with its traceback. `circumstances` completes a sentence that starts "Internal error"."""
    report = f"Internal error {circumstances}\n{''.join(traceback.format_exception(error)).rstrip()}"
    log.warning(report)
    if path := os.environ.get(REPORTS_VARIABLE):
        Log(path=path).warning(report)


class InternalErrors:
    """Logs and counts unexpected exceptions. `die` ends the process at once.

    A MemoryError is not a bug, so both methods raise it again: the node then saves and exits (node.app.run).
    """

    def __init__(self, log: Log, stats: Stats, die: Callable[[str], None]) -> None:
        self._log = log
        self._stats = stats
        self._die = die

    def report(self, error: BaseException, client: Client | None = None) -> None:
        """Logs and counts an error that the node survives."""
        if isinstance(error, MemoryError):
            raise error
        self._stats.internal_errors += 1
        whom = "a client"
        if client is not None:
            command = b"NULL" if client.last_command is None else client.last_command.title
            described = b"client id=%d addr=%b cmd=%b" % (client.id, client.address, command)
            whom = described.decode("utf-8", "backslashreplace")
        log_internal_error(self._log, error, f"while serving {whom}; the node keeps running")

    def stop(self, error: BaseException, circumstances: str) -> None:
        """Logs an error after which memory, the AOF and replicas may disagree, and exits without saving."""
        if isinstance(error, MemoryError):
            raise error
        log_internal_error(self._log, error, circumstances)
        self._die("Exiting, because the data may be inconsistent")
