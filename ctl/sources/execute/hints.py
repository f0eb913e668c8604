"""The errors of a wrong source, with hints that name its own options."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from ctl.errors import CtlError
from ctl.execute.fleet import Credentials
from ctl.execute.gather import NO_PASSWORD
from ctl.snapshot import Address

SOURCE_HINTS = {
    "NOAUTH": "Give --source-password (and --source-user), or set SHOAL_SOURCE_PASSWORD.",
    "WRONGPASS": "Check --source-user and --source-password (or SHOAL_SOURCE_USER, SHOAL_SOURCE_PASSWORD).",
    NO_PASSWORD: "The source has no password: leave --source-password out, or unset SHOAL_SOURCE_PASSWORD.",
    "connection refused": "Check the source's address, and that it is running.",
}
"""Hints, keyed by a substring of the error's text."""
SOURCE_TLS_HINTS = {"no answer": "Check the address. If this is not a TLS port, leave --source-tls out."}
SOURCE_PLAIN_HINTS = {
    "no answer": "Check the source's address, and that no firewall is in the way.",
    "closed the connection": "If this is the source's TLS port, give --source-tls.",
}


def require_data_server(node: Address, info: Mapping[str, str]) -> None:
    """Raises CtlError if INFO leaves databases out, so that they would count as empty."""
    if info.get("proxy_missing_shards", "0") != "0":
        raise CtlError(f"the proxy port {node} does not reach all its shards", "Try again later.")
    if "sentinel_masters" in info:
        raise CtlError(
            f"{node} is a sentinel, which has no data", "Name the primary: SENTINEL MASTERS lists it."
        )


@contextmanager
def at_source(credentials: Credentials) -> Iterator[None]:
    """Errors in this block come from the source, so their hints name its options, not the cluster's."""
    try:
        yield
    except CtlError as error:
        hints = SOURCE_HINTS | (SOURCE_TLS_HINTS if credentials.tls else SOURCE_PLAIN_HINTS)
        error.hint = next((hint for sign, hint in hints.items() if sign in error.text), error.hint)
        raise
