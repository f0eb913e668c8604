"""Checks that a value must pass beyond those of its kind. Each raises ConfigError."""

import ipaddress
import os
import re
from collections.abc import Callable

from node.config.directive import ConfigError

HOSTNAME_LIMIT = 256  # bytes, including the terminator that the bus's hostname extension needs
MACHINE_TIMEOUT_MS_MIN = 1500  # a keepalive period, and time for a few connection attempts

# The characters that Redis refuses, plus blanks and commas, which make it write an unreadable nodes.conf.
_NOT_IN_NODE_NAMES = re.compile(r"[!#$%&()*+:;<>?@\[\]^{|}~,\s\x00-\x1f\x7f]")
_ENDPOINT = re.compile(r"((?P<host>[\w.-]*)|\[(?P<ipv6>[\w:.%-]+)\])(:(?P<port>\d{1,5}))?", re.ASCII)


def file_name(directive: str, thing: str = "filename") -> Callable[[str], None]:
    """A name without a directory."""

    def check(value: str) -> None:
        if not value:
            raise ConfigError(f"{directive} can't be empty")
        if "/" in value or "\\" in value:
            raise ConfigError(f"{directive} can't be a path, just a {thing}")

    return check


def hostname(value: str) -> None:
    """Letters, digits, hyphens and dots."""
    if len(os.fsencode(value)) >= HOSTNAME_LIMIT:
        raise ConfigError(f"Hostnames must be less than {HOSTNAME_LIMIT} characters")
    if not re.fullmatch(r"[A-Za-z0-9.-]*", value):
        raise ConfigError("Hostnames may only contain alphanumeric characters, hyphens or dots")


def split_endpoint(value: str) -> tuple[str, int]:
    """The parts of `host:port` or `[IPv6]:port`. Either may be missing, and is then empty or 0."""
    parts = _ENDPOINT.fullmatch(value)
    if parts is None or int(parts["port"] or 0) > 65535:
        raise ConfigError("Give a host and an optional port, as in db.example.com:7379 or [fd00::1]:7379")
    return parts["host"] or parts["ipv6"] or "", int(parts["port"] or 0)


def endpoint(value: str) -> None:
    split_endpoint(value)


def node_name(value: str) -> None:
    """Checks that a name has no characters that are special in nodes.conf."""
    if _NOT_IN_NODE_NAMES.search(value):
        raise ConfigError("Announced human node name contained invalid character")


def zone(value: str) -> None:
    """Checks that an availability zone has no characters that are special in INFO or nodes.conf."""
    if _NOT_IN_NODE_NAMES.search(value):
        raise ConfigError("Availability zone contained invalid character")


def ipv4(value: str) -> None:
    """Empty, or an IPv4 address."""
    if value and not _parses(ipaddress.IPv4Address, value):
        raise ConfigError("Invalid IPv4 address")


def ipv6(value: str) -> None:
    """Empty, or an IPv6 address."""
    if value and not _parses(ipaddress.IPv6Address, value):
        raise ConfigError("Invalid IPv6 address")


def only[T](value: T, otherwise: str) -> Callable[[T], None]:
    """Accepts only `value`, the one that we support; `otherwise` explains why, and what to do."""

    def check(given: T) -> None:
        if given != value:
            raise ConfigError(otherwise)

    return check


def not_empty(directive: str) -> Callable[[str], None]:
    """Any non-empty text."""

    def check(value: str) -> None:
        if not value:
            raise ConfigError(f"{directive} can't be empty")

    return check


def _parses(parse: Callable[[str], object], value: str) -> bool:
    try:
        parse(value)
    except ValueError:
        return False
    return True


def existing_databases(numbers: frozenset[int], count: int) -> None:
    if numbers and max(numbers) >= count:
        raise ConfigError(f"there is no database {max(numbers)}: the highest is {count - 1}")


def probability(value: float) -> None:
    if not 0 < value < 1:
        raise ConfigError("argument must be greater than 0 and less than 1")


def multiple_of_8(value: int) -> None:
    if value % 8:
        raise ConfigError("argument must be a multiple of 8")


def machine_timeout(value: int) -> None:
    if 0 < value < MACHINE_TIMEOUT_MS_MIN:
        raise ConfigError(f"argument must be 0, or at least {MACHINE_TIMEOUT_MS_MIN}")


def power_of_two(directive: str) -> Callable[[int], None]:
    """Returns a check that a value is a power of two."""

    def check(value: int) -> None:
        if value & (value - 1):
            raise ConfigError(f"{directive} must be a power of two")

    return check
