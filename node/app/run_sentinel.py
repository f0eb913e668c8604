"""Runs a sentinel: it has no data and no replication, only its sockets and the sentinel task."""

from __future__ import annotations

import trio

from node.app import banner
from node.app.parts import Parts
from node.app.process import CannotStartError, PidFile, ServiceManager, fit_open_files
from node.app.signals import shutdown_signals
from node.base.garbage_collection import short_pauses
from node.sentinel.service import Sentinels
from node.tls.contexts import TlsError

ROUND_MS = 500  # the cron's period; it can be long because no keys expire here


class SentinelLife:
    """One run of a process in sentinel mode."""

    def __init__(self, parts: Parts, sentinels: Sentinels) -> None:
        self._parts = parts
        self._sentinels = sentinels
        self._manager = ServiceManager(parts.config, parts.log)

    async def run(self, pid_file: PidFile) -> int:
        """Runs until shutdown; returns the exit status. Raises ListenError, CannotStartError."""
        parts = self._parts
        config, log = parts.config, parts.log
        parts.cron.round_ms = ROUND_MS
        with shutdown_signals(config, parts.lifecycle, log), short_pauses(parts.loop.before_sleep):
            fit_open_files(config, log)
            try:
                parts.tls.configure()
            except TlsError as wrong:
                raise CannotStartError(f"Failed to configure TLS: {wrong}") from None
            pid_file.write()
            banner.say_mode(log, config, parts.identity)
            parts.server.listen()
            parts.memory.started()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(parts.loop.run)
                nursery.start_soon(parts.timers.run)
                nursery.start_soon(parts.cron.run)
                nursery.start_soon(self._sentinels.run)
                self._manager.say_ready()
                await parts.lifecycle.wait()
                self._manager.say_stopping()
                self._sentinels.stop()
                pid_file.remove()
                parts.loop.end_turn()
                parts.server.stop_listening()
                nursery.cancel_scope.cancel()
        log.warning("Sentinel is now ready to exit, bye bye...")
        return parts.lifecycle.exit_status
