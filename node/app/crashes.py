"""Sets up the crash report (node/base/crash.pyx). Its state is the process's, so one node may do this."""

import os
import sys

from node.base import crash
from node.base.version import SHOAL_VERSION
from node.config.config import Config
from node.config.table import CRASH_LOG_ENABLED, HIDE_USER_DATA_FROM_LOG
from node.dispatch import crash_commands
from node.dispatch.dispatcher import Dispatcher
from node.observe.log import Log


def report_crashes(config: Config, log: Log) -> None:
    """From now on a crash writes a report to the log, if crash-log-enabled says so."""
    crash.install(log.path, f"Shoal {SHOAL_VERSION}, Python {sys.version.split()[0]}, {os.uname().machine}")
    crash.enable(config[CRASH_LOG_ENABLED])
    config.on_change(CRASH_LOG_ENABLED, crash.enable)


def report_commands(config: Config, dispatchers: list[Dispatcher]) -> None:
    """Adds the running commands to the report; their arguments too, unless hide-user-data-from-log is on."""
    crash_commands.watch(dispatchers)
    crash_commands.hide_arguments(config[HIDE_USER_DATA_FROM_LOG])
    config.on_change(HIDE_USER_DATA_FROM_LOG, crash_commands.hide_arguments)
