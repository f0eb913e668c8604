"""ctl's TLS connections to nodes, with the same options as redis-cli.

Unlike redis-cli, ctl also checks that a certificate is for the host it connects to, or for the --sni name:
holding some certificate from the authority does not prove that a peer is that node.
"""

import os
import re
import ssl
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from ctl.errors import CtlError, UsageError
from node.resp.client import TlsClient, reason_of

HANDSHAKE_TURNS = 3
UNVERIFIED = "certificate verify failed"


class Side(NamedTuple):
    """What messages call the servers that ctl connects to, and how the names of their TLS options start."""

    name: str
    prefix: str = "--"


CLUSTER = Side("cluster")


@dataclass(frozen=True, slots=True)
class TlsOptions:
    """The settings of ctl's TLS connections.

    Paths are absolute. `name`, if set, is the name that certificates must match instead of the host.
    """

    ca_file: str | None = None
    ca_directory: str | None = None
    certificate: str | None = None
    key: str | None = None
    name: str | None = None
    insecure: bool = False


def require_pair(options: TlsOptions, side: Side = CLUSTER) -> None:
    """Raises UsageError for a certificate without a key, or the reverse."""
    if bool(options.certificate) != bool(options.key):
        raise UsageError(
            f"{side.prefix}cert and {side.prefix}key must be given together", "A certificate needs its key."
        )


def tls_hint(reason: str, side: Side, *, offers_system: bool = False) -> str:
    """The option that mends a connection which has failed for this reason; empty if TLS is not the cause."""
    name, prefix = side
    if UNVERIFIED in reason:
        if "mismatch" in reason:
            return f"Give the name in the {name}'s certificate with {prefix}sni."
        if "has expired" in reason or "not yet valid" in reason:
            return f"Renew the {name}'s certificate, or check the clock. {prefix}insecure skips all checks."
        public = f", or {prefix}cacert system for a public one" if offers_system else ""
        return f"Give the {name}'s CA with {prefix}cacert FILE{public}."
    if re.search("alert (.*certificate|unknown ca|handshake failure)", reason):
        return f"Give a client certificate that the {name} accepts: {prefix}cert and {prefix}key."
    if "TLS handshake failed" in reason:
        return f"If the {name} has no TLS there, leave {prefix}tls and its options out, and any rediss URL."
    return ""


def tls_client(options: TlsOptions, side: Side = CLUSTER) -> TlsClient:
    """Builds the TLS client. Raises UsageError for unusable files."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if options.insecure:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    elif options.ca_file or options.ca_directory:
        authorities = options.ca_file or options.ca_directory or ""
        try:
            _look_at(options.ca_file, options.ca_directory)
            context.load_verify_locations(options.ca_file, options.ca_directory)
        except OSError as error:
            raise UsageError(
                f"cannot use the CA certificates in {authorities}: {reason_of(error)}",
                f"{side.prefix}cacert takes PEM files.",
            ) from None
    else:
        context.load_default_certs()
    if options.certificate:
        try:
            _look_at(options.certificate, options.key)
            context.load_cert_chain(options.certificate, options.key, password=lambda: "")
        except OSError as error:
            raise UsageError(
                f"cannot use {options.certificate} with key {options.key}: {reason_of(error)}",
                f"{side.prefix}cert and {side.prefix}key take PEM files; the key must not have a passphrase.",
            ) from None
    return TlsClient(context, options.name)


def tls_server(certificate: str, key: str) -> ssl.SSLContext:
    """The TLS context for ctl's own server. Raises UsageError for unusable files."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        _look_at(certificate, key)
        context.load_cert_chain(certificate, key, password=lambda: "")
    except OSError as error:
        raise UsageError(
            f"cannot use {certificate} with key {key}: {reason_of(error)}",
            "Both are PEM files; the key must not have a passphrase.",
        ) from None
    return context


def check_certificate(certificate: str, key: str, authorities: str, host: str, *, as_client: bool) -> None:
    """Raises UsageError for a certificate that nodes would refuse from each other, or that is not for `host`.

    A connection is tried in memory. With `as_client`, both sides present the certificate.
    """
    server, client = tls_server(certificate, key), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        for context in (server, client):
            _look_at(authorities)
            context.load_verify_locations(authorities)
        server.verify_mode = ssl.CERT_REQUIRED if as_client else ssl.CERT_NONE
        client.load_cert_chain(certificate, key, password=lambda: "")
        there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
        sides = [
            client.wrap_bio(back, there, server_hostname=host),
            server.wrap_bio(there, back, server_side=True),
        ]
        for side in sides * HANDSHAKE_TURNS:
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
    except OSError as error:
        raise UsageError(
            f"{certificate} cannot be verified with {authorities}: {reason_of(error)}",
            "Nodes would refuse each other. --new-cacert names another CA.",
        ) from None


def bundle(authorities: Sequence[str], into: Path, *, overwrite: bool) -> None:
    """Concatenates the authorities' certificates into one file. Raises CtlError."""
    try:
        text = "\n".join(Path(path).read_text().strip() for path in authorities) + "\n"
        if overwrite or not (into.exists() and into.stat().st_size):
            into.write_text(text)
        elif not _certificates_in(text) <= _certificates_in(into.read_text()):
            raise UsageError(f"{into} lacks the current or the new CA", "Add it there, or name a new file.")
    except (OSError, UnicodeDecodeError) as error:
        raise CtlError(
            f"cannot write the CA certificates to {into}: {error}", "Nothing was changed."
        ) from error


def _certificates_in(pem: str) -> set[str]:
    return set(re.findall("CERTIFICATE-----([^-]+)-----END", "".join(pem.split())))


def _look_at(*paths: str | None) -> None:
    """Checks that the files exist, because OpenSSL's own error names no missing one. Raises OSError."""
    for path in filter(None, paths):
        os.stat(path)
