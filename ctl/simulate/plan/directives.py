"""The directives that a simulation obeys, and the core's settings for their values."""

from collections.abc import Callable, Iterable, Mapping

from ctl.core.plan.steps import ArgumentError
from gossip.settings import Settings

NODE_TIMEOUT = "cluster-node-timeout"
PERIOD_MS_MAX = 600_000  # a run lasts several periods


def _number(least: int, unit: int = 1) -> Callable[[str], int]:
    def parse(text: str) -> int:
        if not text.isdecimal() or int(text) < least:
            raise ValueError(f"a whole number of at least {least}")
        return int(text) * unit

    return parse


def _machine_timeout(text: str) -> int:
    return 0 if text == "0" else _number(Settings().machine_timeout_ms)(text)


def _either(true: str, *false: str) -> Callable[[str], bool]:
    def parse(text: str) -> bool:
        if text.lower() not in (true, *false):
            raise ValueError(" or ".join((true, *false)))
        return text.lower() == true

    return parse


_FIELDS: Mapping[str, tuple[str, Callable[[str], int]]] = {
    NODE_TIMEOUT: ("node_timeout_ms", _number(100)),
    "cluster-machine-timeout": ("machine_timeout_ms", _machine_timeout),
    "cluster-ping-interval": ("ping_interval_ms", _number(0)),
    "cluster-require-full-coverage": ("require_full_coverage", _either("yes", "no")),
    "cluster-replica-no-failover": ("replica_no_failover", _either("yes", "no")),
    "cluster-replica-validity-factor": ("replica_validity_factor", _number(0)),
    "cluster-allow-replica-migration": ("allow_replica_migration", _either("yes", "no")),
    "cluster-migration-barrier": ("migration_barrier", _number(0)),
    "repl-ping-replica-period": ("repl_ping_period_ms", _number(1, unit=1000)),
    "cache": ("is_durable", _either("no", "yes")),
    "min-replicas-to-acknowledge": ("must_acknowledge", _number(0)),
    "min-replicas-policy": ("may_degrade", _either("degrade", "refuse", "shrink")),
}


def parse_directives(options: Iterable[str]) -> dict[str, str]:
    """Parses `NAME=VALUE`. Raises ArgumentError for a directive that a simulation would ignore."""
    directives = {}
    for option in options:
        name, equals, value = option.partition("=")
        if not equals:
            raise ArgumentError(
                f"--node-option {option!r} is not name=value",
                "Such as: --node-option cluster-require-full-coverage=no",
            )
        if name.lower() not in _FIELDS:
            raise ArgumentError(f"{name} is not simulated", f"These are: {', '.join(_FIELDS)}.")
        is_period = name.lower() in (NODE_TIMEOUT, "cluster-ping-interval")
        if is_period and value.isdecimal() and float(value) > PERIOD_MS_MAX:
            raise ArgumentError(f"{name} can be at most {PERIOD_MS_MAX}")
        directives[name.lower()] = value
    return directives


def settings_of(config: Mapping[str, str]) -> Settings:
    """Missing directives have their defaults; others are ignored. Raises ArgumentError for a bad value."""
    fields = {}
    for name, (field, parse) in _FIELDS.items():
        if name in config:
            try:
                fields[field] = parse(config[name])
            except ValueError as error:
                raise ArgumentError(f"{name} needs {error}, not {config[name]!r}") from None
    return Settings().replace(**fields, may_shrink=config.get("min-replicas-policy", "").lower() == "shrink")
