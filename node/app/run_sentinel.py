"""Runs a sentinel: it has no data and no replication, only its sockets and the sentinel task."""

import trio

from node.app import banner
from node.app.process import CannotStartError, PidFile, ServiceManager, fit_open_files
from node.app.services import Services
from node.app.signals import shutdown_signals
from node.base.garbage_collection import short_pauses
from node.sentinel.service import SentinelService
from node.tls.contexts import TlsError

ROUND_MS = 500  # the cron's period; it can be long because no keys expire here


class SentinelRunner:
    """Runs a sentinel, from its start to its shutdown."""

    def __init__(self, services: Services, sentinels: SentinelService) -> None:
        self._services = services
        self._sentinels = sentinels
        self._manager = ServiceManager(services.config, services.log)

    async def run(self, pid_file: PidFile) -> int:
        """Runs until shutdown; returns the exit status. Raises ListenError, CannotStartError."""
        services = self._services
        config, log = services.config, services.log
        services.cron.round_ms = ROUND_MS
        with shutdown_signals(config, services.lifecycle, log), short_pauses(services.loop.before_sleep):
            fit_open_files(config, log)
            try:
                services.tls.configure()
            except TlsError as error:
                raise CannotStartError(f"Failed to configure TLS: {error}") from None
            pid_file.write()
            banner.say_mode(log, config, services.identity)
            services.server.listen()
            services.memory.started()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(services.loop.run)
                nursery.start_soon(services.timers.run)
                nursery.start_soon(services.cron.run)
                nursery.start_soon(self._sentinels.run)
                self._manager.say_ready()
                await services.lifecycle.wait()
                self._manager.say_stopping()
                self._sentinels.stop()
                pid_file.remove()
                services.loop.end_last_turn()
                services.server.stop_listening()
                nursery.cancel_scope.cancel()
        log.warning("Sentinel is now ready to exit, bye bye...")
        return services.lifecycle.exit_status
