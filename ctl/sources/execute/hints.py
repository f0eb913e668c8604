"""The errors of a wrong source, with hints that name its own options."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from ctl.core.execute.connect.fleet import Credentials
from ctl.core.execute.connect.tls import Side, TlsOptions, tls_hint
from ctl.core.execute.read.gather import NO_PASSWORD
from ctl.errors import CtlError
from ctl.snapshot import Address

SOURCE = Side("source", "--source-")
SOURCE_HINTS = {
    "NOAUTH": "Give --source-password (and --source-user), or set SHOAL_SOURCE_PASSWORD.",
    "WRONGPASS": "Check --source-user and --source-password (or SHOAL_SOURCE_USER, SHOAL_SOURCE_PASSWORD).",
    NO_PASSWORD: "The source has no password: leave --source-password out, or unset SHOAL_SOURCE_PASSWORD.",
    "connection refused": "Check the source's address, and that it is running.",
}
"""Hints, keyed by a substring of the error's text."""
# With TLS 1.3, a server checks the client after the handshake, and its alert may be lost when it hangs up.
_HUNG_UP = ("closed the connection", "connection reset", "broken pipe")
SOURCE_TLS_HINTS = {
    "no answer": "Check the source's address. If it has no TLS, leave --source-tls and its options out.",
    **dict.fromkeys(
        _HUNG_UP, "If the source wants a client certificate, give --source-cert and --source-key."
    ),
}
SOURCE_PLAIN_HINTS = {
    "no answer": "Check the source's address and firewall. If this is its TLS port, give --source-tls.",
    **dict.fromkeys(_HUNG_UP, "Is this the source's TLS port? Then give --source-tls."),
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
        error.hint = _hint_for(error.text, credentials.tls) or error.hint
        raise


def _hint_for(text: str, tls: TlsOptions | None) -> str:
    has_authority = tls is not None and bool(tls.ca_file or tls.ca_directory)
    hints = SOURCE_HINTS | (SOURCE_TLS_HINTS if tls else SOURCE_PLAIN_HINTS)
    known = (hint for sign, hint in hints.items() if sign in text)
    return tls_hint(text, SOURCE, offers_system=has_authority) or next(known, "")
