"""Settings: global periods (SENTINEL DEBUG), and the options of each primary (SENTINEL SET)."""

from dataclasses import dataclass, field


@dataclass(slots=True)
class Periods:
    """Periods in milliseconds, in the order in which SENTINEL DEBUG lists them."""

    info_period: int = 10_000
    ping_period: int = 1_000
    ask_period: int = 1_000
    publish_period: int = 2_000
    default_down_after: int = 30_000
    default_failover_timeout: int = 180_000
    tilt_trigger: int = 2_000
    tilt_period: int = 2_000
    slave_reconf_timeout: int = 10_000
    min_link_reconnect_period: int = 15_000
    election_timeout: int = 10_000
    script_max_runtime: int = 60_000
    script_retry_delay: int = 30_000


@dataclass(slots=True)
class MasterSettings:
    """The settings of one primary, named as in sentinel.conf."""

    quorum: int = 2
    down_after_ms: int = 30_000
    failover_timeout_ms: int = 180_000
    parallel_syncs: int = 1
    reboot_down_after_ms: int = 0
    auth_user: str = ""
    auth_pass: str = ""
    notification_script: str = ""
    client_reconfig_script: str = ""
    renamed_commands: dict[str, str] = field(default_factory=dict)  # by upper-case name


@dataclass(slots=True)
class GlobalSettings:
    """The sentinel's own settings. It listens on `port`, and others reach it at `announce_ip` and
    `announce_port`. Without `announce_ip`, it announces the local address of its connection to them.
    """

    port: int = 26379
    announce_ip: str = ""
    announce_port: int = 0
    announce_hostnames: bool = False
    resolve_hostnames: bool = False
    sentinel_user: str = ""
    sentinel_pass: str = ""
    deny_scripts_reconfig: bool = True
