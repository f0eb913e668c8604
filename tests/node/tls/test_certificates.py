"""Certificates in files, compared with what the ssl module says; names that log a client in."""

import ssl
from pathlib import Path

import pytest
import trustme

from node.tls.certificates import names_of, read_certificate


def test_number_and_end_are_those_that_openssl_reports(tmp_path: Path):
    for _ in range(20):  # numbers are random, and some begin with a zero
        authority = trustme.CA()
        path = tmp_path / "ca.crt"
        authority.cert_pem.write_to_path(path)
        context = ssl.create_default_context(cafile=str(path))
        [reported] = context.get_ca_certs()
        found = read_certificate(str(path))
        assert (found.serial, found.expires_s) == (
            reported["serialNumber"],
            ssl.cert_time_to_seconds(str(reported["notAfter"])),
        )


def test_what_is_no_certificate(tmp_path: Path):
    path = tmp_path / "file"
    path.write_text("nothing")
    with pytest.raises(ValueError, match="has no certificate"):
        read_certificate(str(path))
    path.write_text("-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n")
    with pytest.raises(ValueError, match="truncated"):
        read_certificate(str(path))


def test_names():
    peer = {
        "subject": ((("organizationName", "o"),), (("commonName", "zed"),), (("commonName", "alice"),)),
        "subjectAltName": (("DNS", "x"), ("URI", "urn:a"), ("URI", "urn:b")),
    }
    assert names_of(peer, "CN") == [b"zed"]
    assert names_of(peer, "URI") == [b"urn:a", b"urn:b"]
    assert names_of({}, "CN") == names_of({}, "URI") == []
