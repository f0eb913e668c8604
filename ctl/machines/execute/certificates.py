"""A deployed cluster's certificates: from an authority that only the operator has, or the operator's own."""

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from ctl.core.execute.connect.tls import check_certificate
from ctl.errors import UsageError
from ctl.machines.execute.record import DeployedCluster
from ctl.machines.plan import Machine

AUTHORITY_KEY = "ca.key"
AUTHORITY_DAYS, NODE_DAYS = 7300, 730
_PEM = serialization.Encoding.PEM


def make_authority(cluster: DeployedCluster) -> None:
    key, name = ec.generate_private_key(ec.SECP256R1()), _name(f"Shoal {cluster.name} CA")
    usage = x509.KeyUsage(
        key_cert_sign=True, crl_sign=True, digital_signature=False, content_commitment=False,
        key_encipherment=False, data_encipherment=False, key_agreement=False, encipher_only=False,
        decipher_only=False,
    )  # fmt: skip
    builder = (
        _builder(name, name, key, AUTHORITY_DAYS)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(usage, critical=True)
    )
    cluster.write(AUTHORITY_KEY, _text_of(key))
    cluster.write(cluster.authority.name, builder.sign(key, hashes.SHA256()).public_bytes(_PEM))


def require_usable(certificate: str, key: str, authority: str, hosts: Iterable[str]) -> None:
    """Raises UsageError unless nodes at all these addresses can serve and connect with the certificate."""
    for host in filter(None, hosts):
        try:
            check_certificate(certificate, key, authority, host, as_client=True)
        except UsageError as error:
            hint = "It must be from the cluster's CA, for servers and clients, and name every address."
            raise UsageError(error.text, hint) from None


def use_own(cluster: DeployedCluster, certificate: str, key: str) -> None:
    cluster.write(cluster.own_identity.name, Path(key).read_bytes() + b"\n" + Path(certificate).read_bytes())


def identity_for(cluster: DeployedCluster, machine: Machine) -> bytes:
    """A key and its certificate: the operator's own, or else new ones."""
    if cluster.has_own_certificate:
        return cluster.own_identity.read_bytes()
    authority = x509.load_pem_x509_certificate(cluster.authority.read_bytes())
    signer = serialization.load_pem_private_key((cluster.directory / AUTHORITY_KEY).read_bytes(), None)
    assert isinstance(signer, ec.EllipticCurvePrivateKey)
    key = ec.generate_private_key(ec.SECP256R1())
    hosts = [_host(each) for each in (machine.ip, cluster.setup.host) if each]
    purposes = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    builder = (
        _builder(_name(machine.ip), authority.subject, key, NODE_DAYS)
        .add_extension(x509.SubjectAlternativeName(hosts), critical=False)
        .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), critical=False
        )
    )
    return _text_of(key) + builder.sign(signer, hashes.SHA256()).public_bytes(_PEM)


def _builder(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePrivateKey, days: int
) -> x509.CertificateBuilder:
    """Valid since yesterday, for machines whose clocks are behind."""
    now, public = datetime.now(UTC), key.public_key()
    builder = x509.CertificateBuilder(issuer, subject, public, x509.random_serial_number()).not_valid_before(
        now - timedelta(1)
    )
    return builder.not_valid_after(now + timedelta(days)).add_extension(
        x509.SubjectKeyIdentifier.from_public_key(public), critical=False
    )


def _host(text: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(text))
    except ValueError:
        return x509.DNSName(text)


def _name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def _text_of(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(_PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
