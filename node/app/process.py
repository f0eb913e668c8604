"""The node as a process: daemonizing, the pid file, the service manager, and the limit on open files.

Source: redis.conf's chapters on daemonize, pidfile, supervised and maxclients.
"""

import os
import resource
import signal
import socket

from node.base.folder import PathIn
from node.base.platform import DESCRIPTORS_MAX, IS_LINUX
from node.config.config import Config
from node.config.directive import ConfigError
from node.config.table import CLUSTER_ENABLED, MAXCLIENTS, PIDFILE, SUPERVISED
from node.observe.log import Log

RESERVED_DESCRIPTORS = 32
"""Descriptors needed besides the clients': listeners, files, epolls and replication."""
WORKER_DESCRIPTORS = 2 if IS_LINUX else 4  # its poller and its alarm; the portable ones are pipes
BUS_DESCRIPTORS = 4_000
"""Two links to each of 2,000 other nodes. Asked for in cluster mode, but never taken from maxclients."""
RESERVE_CLIENTS_MAX = 64


class CannotStartError(Exception):
    """The system lacks something that the node needs; the message is the line to log."""


def daemonize() -> None:
    """Continues in a new process without a terminal; the original process exits.

    Call this before creating threads, an event loop, or descriptors that must survive.
    """
    if os.fork():
        os._exit(0)
    os.setsid()
    if os.fork():
        os._exit(0)
    null = os.open(os.devnull, os.O_RDWR)
    for standard in (0, 1, 2):
        os.dup2(null, standard)
    if null > 2:
        os.close(null)


class PidFile:
    """Written at the start, removed at the end; a failure to write it is only logged."""

    def __init__(self, config: Config, log: Log) -> None:
        self._path = PathIn(config.folder, config[PIDFILE]) if config[PIDFILE] else None
        self._log = log
        self._written = False

    def write(self) -> None:
        if not self._path:
            return
        try:
            with open(self._path, "w", encoding="ascii") as file:
                file.write(f"{os.getpid()}\n")
            self._written = os.path.isfile(self._path)  # a device, such as /dev/null, must not be removed
        except OSError as error:
            self._log.warning(f"Failed to write PID file: {error.strerror}")

    def remove(self) -> None:
        if not self._path or not self._written:
            return
        self._log.notice("Removing the pid file.")
        try:
            os.unlink(self._path)
        except OSError as error:
            self._log.warning(f"Error removing the pid file: {error.strerror}")


class ServiceManager:
    """Reports the node's state to systemd or upstart, if `supervised` says so."""

    def __init__(self, config: Config, log: Log) -> None:
        self._log = log
        self.kind = config[SUPERVISED]
        if self.kind == "auto":
            upstart, systemd = "UPSTART_JOB" in os.environ, "NOTIFY_SOCKET" in os.environ
            self.kind = "upstart" if upstart else "systemd" if systemd else "no"

    def say_ready(self) -> None:
        if self.kind == "systemd":
            self._notify("STATUS=Ready to accept connections\nREADY=1\n")
        elif self.kind == "upstart":
            self._log.notice("supervised by upstart, will stop to signal readiness")
            os.kill(os.getpid(), signal.SIGSTOP)

    def say_stopping(self) -> None:
        if self.kind == "systemd":
            self._notify("STATUS=Stopping\nSTOPPING=1\n")

    def _notify(self, message: str) -> None:
        address = os.environ.get("NOTIFY_SOCKET", "")
        if not address:
            self._log.warning("systemd supervision error: NOTIFY_SOCKET not found!")
            return
        if address[0] == "@":
            address = "\0" + address[1:]
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notifier:
                notifier.sendto(message.encode(), address)
        except OSError as error:
            self._log.warning(f"systemd supervision error: {error.strerror}")


def reserve_size() -> int:
    """How many clients may exceed maxclients (node.app.admission); as many connections may wait for that.

    Together they take at most an eighth of the limit on open files.
    """
    return min(RESERVE_CLIENTS_MAX, _soft_limit() // 16)


def fit_open_files(config: Config, log: Log, workers: int = 0) -> None:
    """Raises the limit on open files to what maxclients needs, or lowers maxclients to what it allows.

    CONFIG SET maxclients is checked against the same limit. Raises CannotStartError if the limit leaves no
    descriptor for a client.
    """
    bus = BUS_DESCRIPTORS if config[CLUSTER_ENABLED] else 0
    reserved = RESERVED_DESCRIPTORS + WORKER_DESCRIPTORS * workers
    _fit_at_start(config, log, reserved)
    _make_room(config[MAXCLIENTS], reserved, bus)

    def follow(wanted: int) -> None:
        possible = _make_room(wanted, reserved, bus)
        if possible < wanted:
            raise ConfigError(
                "The operating system is not able to handle the specified number of clients, "
                f"try with {possible}"
            )

    config.on_change(MAXCLIENTS, follow)


def _make_room(clients: int, reserved: int, optional: int = 0) -> int:
    """Raises the limit on open files for these clients; returns how many clients it then allows."""
    limit = raise_open_files(clients + reserved + 2 * RESERVE_CLIENTS_MAX + optional)
    return limit - reserved - 2 * reserve_size()


def _fit_at_start(config: Config, log: Log, reserved: int) -> None:
    wanted = config[MAXCLIENTS] + reserved + 2 * RESERVE_CLIENTS_MAX
    before = _soft_limit()
    possible = _make_room(config[MAXCLIENTS], reserved)
    limit = _soft_limit()
    if possible >= config[MAXCLIENTS]:
        if before < limit:
            log.notice(
                f"Increased maximum number of open files to {limit} (it was originally set to {before})."
            )
        return
    if possible < 1:
        raise CannotStartError(
            f"Your current 'ulimit -n' of {limit} is not enough for the server to start. "
            f"Please increase your open file limit to at least {wanted}. Exiting."
        )
    log.warning(
        f"You requested maxclients of {config[MAXCLIENTS]} requiring at least {wanted} max file descriptors."
    )
    log.warning(
        f"Current maximum open files is {limit}. maxclients has been reduced to {possible} to compensate "
        "for low ulimit. If you need higher maxclients increase 'ulimit -n'."
    )
    config.store(MAXCLIENTS, possible)


def _soft_limit() -> int:
    soft = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return DESCRIPTORS_MAX if soft == resource.RLIM_INFINITY else min(soft, DESCRIPTORS_MAX)


def raise_open_files(wanted: int) -> int:
    """Raises the soft limit towards `wanted`, and the hard limit if permitted; returns the new soft limit."""
    before, wanted = _soft_limit(), min(wanted, DESCRIPTORS_MAX)
    if before >= wanted:
        return before
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    for limit in (wanted, hard):
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (min(limit, wanted), max(limit, hard)))
        except ValueError, OSError:
            continue
        return min(limit, wanted)
    return before
