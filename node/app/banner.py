"""The startup log lines. They match redis-server's, because users' scripts wait for them.

In order: starting, version, configuration. Then the banner with the PID, on a terminal or with
always-show-logo; otherwise one line with mode and port. Then warnings and `Server initialized`. Finally, when
the data is loaded, `Ready to accept connections`, once for each kind of listener.
"""

import os

from node.base.free_memory import container_bytes
from node.base.version import REDIS_VERSION, SHOAL_VERSION
from node.config.config import Config
from node.config.table import (
    ALWAYS_SHOW_LOGO,
    LOGFILE,
    MAXMEMORY,
    PORT,
    SYSLOG_ENABLED,
    TCP_BACKLOG,
    TLS_PORT,
    UNIXSOCKET,
)
from node.observe.identity import Identity
from node.observe.log import Log
from node.observe.memory import human

_LOGO = r"""
         .  o       .            Shoal {version} (speaks Redis {redis_version}) 64 bit
    ><(((o>    o  .
        .   ><(((o>              Running in {mode} mode
  ><(((o>  o    .                Port: {port}
     o   ><(((o>                 PID: {pid}
   .   .      o

"""
_SMALL_MAXMEMORY_BYTES = 1 << 20


def say_starting(log: Log, given: bool) -> None:
    """`given` is true if the command line had any argument (a file or an option)."""
    log.notice("oO0OoO0OoO0Oo Shoal is starting oO0OoO0OoO0Oo")
    log.notice(
        f"Shoal version={SHOAL_VERSION}, Redis version={REDIS_VERSION}, bits=64, pid={os.getpid()}, "
        "just started"
    )
    if os.environ.get("SHOAL_COMPILED") == "no":
        log.notice("SHOAL_COMPILED has no effect: everything that touches data is compiled")
    if given:
        log.notice("Configuration loaded")
    else:
        log.warning(
            "Warning: no config file specified, using the default config. In order to specify a config file "
            "use shoal-node /path/to/node.conf"
        )


def say_without_effect(log: Log, config: Config) -> None:
    """Warns of each configured directive that has no effect here."""
    for warning in config.without_effect.values():
        log.warning(warning)


def say_mode(log: Log, config: Config, identity: Identity) -> None:
    """Logs the banner, or the one line that replaces it. Parsers of structured logs get no banner."""
    to_terminal = not config[SYSLOG_ENABLED] and not config[LOGFILE] and os.isatty(1)
    if (to_terminal or config[ALWAYS_SHOW_LOGO]) and log.format == "legacy":
        log.raw(
            _LOGO.format(
                version=SHOAL_VERSION,
                redis_version=REDIS_VERSION,
                mode=identity.mode,
                port=config[PORT] or config[TLS_PORT],
                pid=os.getpid(),
            )
        )
    else:
        log.notice(f"Running mode={identity.mode}, port={config[PORT] or config[TLS_PORT]}.")


def say_warnings(log: Log, config: Config) -> None:
    """Warns about settings that are valid but will not work well."""
    somaxconn = _somaxconn()
    if somaxconn is not None and somaxconn < config[TCP_BACKLOG]:
        log.warning(
            f"WARNING: The TCP backlog setting of {config[TCP_BACKLOG]} cannot be enforced because "
            f"/proc/sys/net/core/somaxconn is set to the lower value of {somaxconn}."
        )
    if 0 < config[MAXMEMORY] < _SMALL_MAXMEMORY_BYTES:
        log.warning(
            "WARNING: You specified a maxmemory value that is less than 1MB (current value is "
            f"{config[MAXMEMORY]} bytes). Are you sure this is what you really want?"
        )
    limit_bytes = container_bytes()
    if limit_bytes and not 0 < config[MAXMEMORY] < limit_bytes:
        log.warning(
            f"WARNING: This container is limited to {human(limit_bytes)} of memory, and maxmemory is not set "
            "below that. At the limit the kernel kills or stalls the node: no key is evicted and nothing is "
            "saved. Set maxmemory 80%, or less in a container below 1 GB (docs/memory.md)."
        )


def say_ready(log: Log, config: Config) -> None:
    """Logs that the data is loaded and clients are served."""
    if config[PORT]:
        log.notice("Ready to accept connections tcp")
    if config[TLS_PORT]:
        log.notice("Ready to accept connections tls")
    if config[UNIXSOCKET]:
        log.notice("Ready to accept connections unix")


def _somaxconn() -> int | None:
    try:
        with open("/proc/sys/net/core/somaxconn", "rb") as file:
            return int(file.read())
    except OSError, ValueError:
        return None
