"""Reads a certificate's serial number and expiry for INFO, and its names for tls-auth-clients-user.

Python's ssl module exposes these only for a peer's certificate, so we parse just enough of a file ourselves:

    Certificate ::= SEQUENCE { SEQUENCE { [0] version, INTEGER serial, SEQUENCE, SEQUENCE issuer,
                                          SEQUENCE { Time notBefore, Time notAfter }, … }, … }

Source: RFC 5280, section 4.1; X.690 for lengths.
"""

import re
import ssl
from datetime import UTC, datetime
from typing import Any, NamedTuple

_VERSION, _UTC_TIME = 0xA0, 0x17
_CERTIFICATE = re.compile("-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", re.DOTALL)


class Certificate(NamedTuple):
    """The identity and expiry of a certificate.

    `serial` is hexadecimal, as OpenSSL prints it; `expires_s` is Unix time.
    """

    serial: str
    expires_s: float


def read_certificate(path: str) -> Certificate:
    """The first certificate of a PEM file. Raises OSError, ValueError."""
    with open(path, encoding="latin-1") as file:
        found = _CERTIFICATE.search(file.read())
    if found is None:
        raise ValueError(f"{path} has no certificate")
    try:
        return _read(ssl.PEM_cert_to_DER_cert(found[0]))
    except IndexError:
        raise ValueError(f"{path} has a truncated certificate") from None


def _read(data: bytes) -> Certificate:
    _, offset, _ = _element(data, 0)
    _, offset, _ = _element(data, offset)
    kind, start, end = _element(data, offset)
    if kind == _VERSION:
        _, start, end = _element(data, end)
    serial = int.from_bytes(data[start:end], "big")
    for _ in range(2):  # the algorithm, the issuer
        _, _, end = _element(data, end)
    _, offset, _ = _element(data, end)
    _, _, end = _element(data, offset)
    kind, start, end = _element(data, end)
    text = data[start:end].decode("ascii")
    if kind == _UTC_TIME:  # a two-digit year, starting at 1950
        text = ("19" if text[0] >= "5" else "20") + text
    expires = datetime.strptime(text, "%Y%m%d%H%M%SZ").replace(tzinfo=UTC)
    digits = f"{serial:X}"
    return Certificate(digits.zfill(len(digits) + len(digits) % 2), expires.timestamp())


def _element(data: bytes, offset: int) -> tuple[int, int, int]:
    """The tag of the element at offset `offset`, and the start and end of its content."""
    kind, size = data[offset], data[offset + 1]
    start = offset + 2
    if size & 0x80:
        start += size & 0x7F
        size = int.from_bytes(data[offset + 2 : start], "big")
    if start + size > len(data):
        raise IndexError
    return kind, start, start + size


def names_of(peer: dict[str, Any], what: str) -> list[bytes]:
    """The first common name (CN) or the URIs (URI) of a peer's certificate, as parsed by the ssl module."""
    if what == "URI":
        return [str(value).encode() for kind, value in peer.get("subjectAltName", ()) if kind == "URI"]
    parts = [part for group in peer.get("subject", ()) for part in group]
    return [str(value).encode() for kind, value in parts if kind == "commonName"][:1]
