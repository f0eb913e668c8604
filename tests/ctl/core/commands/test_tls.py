"""ctl over TLS: redis-cli's options, for every verb alike."""

from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
import redis
from click.testing import CliRunner

from archiving import Archiver
from ctl.cli import cli
from ctl.core.execute import bus_probe
from ctl.errors import CtlError
from programs import program

pytestmark = pytest.mark.guarantee


@pytest.fixture
def files(certificates: Path) -> Callable[[str, str], tuple[str, ...]]:
    """--tls with an authority, and with the certificate of a name."""

    def options(name: str, authority: str = "ca") -> tuple[str, ...]:
        own = ("--cert", str(certificates / f"{name}.crt"), "--key", str(certificates / f"{name}.key"))
        return ("--tls", "--cacert", str(certificates / f"{authority}.crt"), *own)

    return options


def test_a_tls_only_cluster(ctl: Any, files: Any, free_run: Callable[[int], int], certificates: Path) -> None:
    """It is made, grown and changed over TLS; the local record knows how, and others must say it."""
    base = free_run(3)
    size = ("--nodes", "2", "--replicas", "0", "--base-port", str(base))
    text = ctl("create", *size, *files("node"))
    assert "cluster ok" in text
    assert f"rediss://127.0.0.1:{base}, with a cluster client" in text
    shell = CliRunner().invoke(cli, ["shell"], input="MSET a 1 b 2\nDEL a b\n", env=ctl.environment)
    assert shell.output == "OK\n2\n"
    settings = ctl.json("call", "CONFIG", "GET", "port", "tls-port", "tls-cluster", "tls-replication")
    for port in (base, base + 1):
        items = iter(settings[f"127.0.0.1:{port}"])
        directives = dict(zip(items, items, strict=True))
        assert directives == {
            "port": "0",
            "tls-port": str(port),
            "tls-cluster": "yes",
            "tls-replication": "yes",
        }
    assert "agree" in ctl("add-node", "--yes", "--replica-of", f"127.0.0.1:{base}")
    for way in ((), ("--no-atomic",)):
        moved = ctl("reshard", "--from", str(base), "--to", str(base + 1), "--slots", "20", *way, "--yes")
        assert "20 slots moved" in moved
    assert "1 warning" in ctl("check", status=1)  # a primary without a replica, and nothing else
    elsewhere = ("--addr", f"127.0.0.1:{base}")
    _with_mistakes(ctl, files, elsewhere, certificates)


def _with_mistakes(ctl: Any, files: Any, elsewhere: tuple[str, str], certificates: Path) -> None:
    """One line that says what is wrong, one what to do."""
    assert "Then give --tls" in ctl("status", *elsewhere, status=3)
    assert "self-signed" in ctl("status", *elsewhere, "--tls", status=3)
    assert "2 primaries" in ctl("status", f"rediss://{elsewhere[1]}", *files("client")[1:])
    assert "PONG" in ctl("call", "--node", f"valkeys://{elsewhere[1]}", "PING")
    ca = str(certificates / "ca.crt")
    refused = ctl("status", *elsewhere, "--tls", "--cacert", ca, status=3)
    assert "certificate required" in refused
    assert "--cert and --key" in refused
    wrong_name = ctl("status", *elsewhere, *files("client"), "--sni", "other.example", status=3)
    assert "not valid for 'other.example'" in wrong_name
    assert "--sni" in wrong_name
    expired = ctl("status", *elsewhere, *files("expired"), status=3)
    assert "certificate expired" in expired
    foreign = files("client", "foreign")
    assert "certificate verify failed" in ctl("status", *elsewhere, *foreign, status=3)
    assert "cluster warning" in ctl("status", *elsewhere, *files("client"))
    assert "cluster warning" in ctl("status", *elsewhere, *files("client"), "--sni", "node.example")
    assert "cluster warning" in ctl("status", *elsewhere, *foreign, "--insecure")
    environment = {
        "SHOAL_TLS": "1",
        "SHOAL_CACERT": ca,
        "SHOAL_CERT": str(certificates / "client.crt"),
        "SHOAL_KEY": str(certificates / "client.key"),
    }
    assert "cluster warning" in ctl("status", *elsewhere, **environment)


@pytest.mark.quick
def test_conflicting_tls_options_are_rejected(ctl: Any, certificates: Path) -> None:
    node = ("--addr", "127.0.0.1:1", "--tls")
    own = str(certificates / "node.crt")
    assert "--cert and --key must be given together" in ctl("status", *node, "--cert", own, status=2)
    assert "does not exist" in ctl("status", *node, "--cacert", "nowhere", status=2)
    other_key = str(certificates / "other.key")
    assert "key values mismatch" in ctl("status", *node, "--cert", own, "--key", other_key, status=2)
    assert "cannot use the CA certificates in" in ctl("status", *node, "--cacert", other_key, status=2)


@pytest.mark.costly
def test_nodes_without_a_certificate_do_not_start(ctl: Any, free_run: Callable[[int], int]) -> None:
    size = ("--nodes", "1", "--replicas", "0", "--base-port", str(free_run(1)))
    assert "No tls-cert-file configured!" in ctl("create", *size, "--tls", status=1)


def test_a_refused_rotation_leaves_the_trusted_authorities_alone(
    ctl: Any, files: Any, free_run: Callable[[int], int], certificates: Path, tmp_path: Path
) -> None:
    ctl("create", "--nodes=1", "--replicas=0", f"--base-port={free_run(1)}", *files("node"))
    pair = (f"--new-cert={certificates}/node.crt", f"--new-key={certificates}/node.key", "--yes")
    ctl("rotate-certificates", *pair, f"--new-cacert={certificates}/ca.crt")
    foreign, more = (certificates / "foreign.crt").read_text().strip(), tmp_path / "more.crt"
    more.write_text((certificates / "ca.crt").read_text() + foreign)
    assert "was not finished" in ctl("rotate-certificates", *pair, f"--new-cacert={more}", status=1)
    assert foreign not in (ctl.directory / "authorities.crt").read_text()


@pytest.mark.costly
def test_a_declined_rotation_rewrites_no_bundle_of_a_plan_or_the_operator(
    ctl: Any, files: Any, free_run: Callable[[int], int], certificates: Path, tmp_path: Path
) -> None:
    ctl("create", "--nodes=1", "--replicas=0", f"--base-port={free_run(1)}", *files("node"))
    rotate = (
        "rotate-certificates",
        f"--new-cert={certificates}/node.crt",
        f"--new-key={certificates}/node.key",
    )
    foreign, more = (certificates / "foreign.crt").read_text().strip(), tmp_path / "more.crt"
    more.write_text((certificates / "ca.crt").read_text() + foreign)
    ctl(*rotate, f"--new-cacert={more}", f"--out={tmp_path}/plan.json")
    [planned] = ctl.directory.glob("*.crt")
    for both in ((), (f"--both={more}",)):
        assert "lacks" not in ctl(*rotate, f"--new-cacert={certificates}/ca.crt", *both, status=2)
    assert all(foreign in each.read_text() for each in (planned, more))
    more.write_text(foreign)
    assert "lacks" in ctl(*rotate, f"--new-cacert={certificates}/ca.crt", f"--both={more}", status=2)


def test_a_plan_from_before_a_renewal_is_refused(
    ctl: Any, files: Any, free_run: Callable[[int], int], certificates: Path, tmp_path: Path
) -> None:
    ctl("create", "--nodes=1", "--replicas=0", f"--base-port={free_run(1)}", *files("node"))
    (renewed := tmp_path / "new.crt").write_text((certificates / "node.crt").read_text())
    rotate = ("rotate-certificates", f"--new-cert={renewed}", f"--new-key={certificates}/node.key")
    ctl(*rotate, f"--new-cacert={certificates}/ca.crt", f"--out={tmp_path}/plan.json")
    ctl(*rotate, "--yes")
    assert "has changed since" in ctl("apply", f"{tmp_path}/plan.json", "--yes", status=1)


def _renew(link: Path, version: Path) -> None:
    """Points `link` at files of a new authority, as a kubelet updates a Secret."""
    import trustme  # slow to import

    version.mkdir()
    authority = trustme.CA()
    authority.cert_pem.write_to_path(version / "ca.crt")
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(version / "tls.pem")
    (version / "link").symlink_to(version)
    (version / "link").replace(link)


@pytest.mark.slow
def test_the_archiver_follows_a_link_to_renewed_certificates(
    ctl: Any, free_run: Callable[[int], int], tmp_path: Path
) -> None:
    port, link = free_run(1), tmp_path / "secret"
    ca, own = f"{link}/ca.crt", f"{link}/tls.pem"
    tls = ("--tls", "--cacert", ca, "--cert", own, "--key", own)
    _renew(link, tmp_path / "old")
    ctl("create", "--nodes=1", "--replicas=0", f"--base-port={port}", *tls)
    with (
        Archiver(tmp_path / "backups", "--addr", port, *tls) as archiver,
        redis.Redis("127.0.0.1", port, ssl=True, ssl_ca_certs=ca, ssl_certfile=own) as client,
    ):
        client.ping()
        _renew(link, tmp_path / "new")
        client.config_set("tls-ca-cert-file", ca, "tls-cert-file", own, "tls-key-file", own)
        client.client_kill_filter(user="default")
        client.set("key", "value")
        archiver.moment()
    assert "SET key value" in ctl("history", str(archiver.folder), "--key", "key")
    assert "value" in ctl("call", "GET", "key")


def test_ctl_follows_a_certificate_that_shared_its_file_with_its_key(
    ctl: Any, free_run: Callable[[int], int], certificates: Path, tmp_path: Path
) -> None:
    certificate, key, own = certificates / "node.crt", certificates / "node.key", tmp_path / "tls.pem"
    own.write_text(certificate.read_text() + key.read_text())
    tls = ("--tls", f"--cacert={certificates}/ca.crt", f"--cert={own}", f"--key={own}")
    ctl("create", "--nodes=1", "--replicas=0", f"--base-port={free_run(1)}", *tls)
    ctl("rotate-certificates", f"--new-cert={certificate}", f"--new-key={key}", "--yes")
    own.unlink()
    ctl("call", "PING")


@pytest.mark.costly
def test_other_tls_settings_leave_the_files_of_ctl_alone(
    ctl: Any, free_run: Callable[[int], int], certificates: Path, tls_arguments: list[str]
) -> None:
    tls = ("--tls", f"--cacert={certificates}/ca.crt", "--", *tls_arguments, "--tls-auth-clients", "no")
    ctl("create", "--nodes=1", "--replicas=0", f"--base-port={free_run(1)}", *tls)
    ctl("set-config", "tls-protocols", "TLSv1.3", "--yes")
    ctl("call", "PING")


def test_remote_nodes_keep_no_certificate_that_ctl_would_refuse(
    ctl: Any, files: Any, free_run: Callable[[int], int], certificates: Path
) -> None:
    port = free_run(1)
    ctl("create", "--nodes=1", "--replicas=0", f"--base-port={port}", *files("node"))
    for name, status in (("foreign", 1), ("other", 1), ("node", 0)):
        pair = (f"--new-cert={certificates}/{name}.crt", f"--new-key={certificates}/{name}.key")
        ctl("rotate-certificates", f"--addr={port}", *files("client"), *pair, "--yes", status=status)
        ctl("call", "PING")


def test_remote_nodes_keep_no_authority_that_locks_clients_out(
    ctl: Any, files: Any, free_run: Callable[[int], int], certificates: Path
) -> None:
    port = free_run(1)
    ctl("create", "--nodes=1", "--replicas=0", f"--base-port={port}", *files("node"))
    rotate = ("rotate-certificates", f"--addr={port}", *files("client"), "--yes")
    rotate += (f"--new-cert={certificates}/node.crt", f"--new-key={certificates}/node.key")
    both = f"--both={certificates}/foreign.crt"
    assert "cannot connect" in ctl(*rotate, f"--new-cacert={certificates}/ca.crt", both, status=1)
    ctl("call", "PING")


def _write_server_only(authority: Any, path: Path) -> None:
    """Writes a key, and a certificate that is not valid for clients."""
    from cryptography import x509  # slow to import
    from cryptography.hazmat.primitives import hashes, serialization

    leaf = authority.issue_cert("127.0.0.1")
    usual = x509.load_pem_x509_certificate(leaf.cert_chain_pems[0].bytes())
    kept = [each for each in usual.extensions if not isinstance(each.value, x509.ExtendedKeyUsage)]
    times = usual.not_valid_before_utc, usual.not_valid_after_utc
    builder = x509.CertificateBuilder(usual.issuer, usual.subject, usual.public_key(), 1, *times, kept)
    builder = builder.add_extension(x509.ExtendedKeyUsage([x509.OID_SERVER_AUTH]), critical=False)
    key: Any = serialization.load_pem_private_key(authority.private_key_pem.bytes(), None)
    signed = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    path.write_bytes(leaf.private_key_pem.bytes() + signed)


@pytest.mark.parametrize(("nodes", "status"), [(1, 0), (2, 1)])
def test_remote_nodes_keep_no_certificate_that_their_peers_would_refuse(
    ctl: Any, free_run: Callable[[int], int], tmp_path: Path, nodes: int, status: int
) -> None:
    import trustme  # slow to import

    port, authority = free_run(nodes), trustme.CA()
    ca, old, new = (tmp_path / f"{name}.pem" for name in ("ca", "old", "new"))
    authority.cert_pem.write_to_path(ca)
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(old)
    _write_server_only(authority, new)
    tls = ("--tls", f"--cacert={ca}", f"--cert={old}", f"--key={old}")
    ctl("create", f"--nodes={nodes}", "--replicas=0", f"--base-port={port}", *tls)
    pair = f"--new-cert={new}", f"--new-key={new}"
    ctl("rotate-certificates", f"--addr={port}", *tls, *pair, "--yes", status=status)
    assert (new if status else old).name not in ctl("call", "CONFIG", "GET", "tls-cert-file")


@pytest.mark.slow
@pytest.mark.parametrize("is_local", [pytest.param(True, marks=pytest.mark.slow), False])
def test_a_separate_client_certificate_stays(
    ctl: Any, free_run: Callable[[int], int], tmp_path: Path, is_local: bool
) -> None:
    import trustme  # slow to import

    port, authority = free_run(2), trustme.CA()
    ca, own, old, new = (tmp_path / f"{name}.pem" for name in ("ca", "own", "old", "new"))
    authority.cert_pem.write_to_path(ca)
    for path in (own, old):
        authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(path)
    _write_server_only(authority, new)
    tls = ("--tls", f"--cacert={ca}", f"--cert={own}", f"--key={own}")
    ctl("create", "--nodes=2", "--replicas=0", f"--base-port={port}", *tls)
    for prefix, path in (("tls-client", own), ("tls", old)):
        ctl("call", "CONFIG", "SET", f"{prefix}-cert-file", str(path), f"{prefix}-key-file", str(path))
    rotate = ("rotate-certificates", *(() if is_local else (f"--addr={port}", *tls)), "--yes")
    for path in (old, new):
        pair = f"--new-cert={path}", f"--new-key={path}"
        said = ctl(*rotate, *pair)
        assert path.name not in ctl("call", "CONFIG", "GET", "tls-client-*")
        assert "tls-client-cert-file" in said
    with_ca = f"--new-cert={old}", f"--new-key={old}", f"--new-cacert={ca}", f"--both={ca}"
    assert "also replaces" in ctl(*rotate, *with_ca, "--dry-run")
    ctl("stop")
    ctl("start")


@pytest.mark.parametrize(
    ("is_trusted", "is_resumed", "server"),
    [
        (True, False, "shoal"),
        (False, True, "shoal"),
        pytest.param(True, False, "redis-server", marks=pytest.mark.slow),
        pytest.param(False, False, "redis-server", marks=pytest.mark.slow),
    ],
)
def test_remote_nodes_keep_no_certificate_that_only_ctl_trusts(
    ctl: Any,
    free_run: Callable[[int], int],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    server: str,
    is_trusted: bool,
    is_resumed: bool,
) -> None:
    import trustme  # slow to import

    port, first, second = free_run(2), trustme.CA(), trustme.CA()
    ca, both, old, new = (tmp_path / f"{name}.pem" for name in ("ca", "both", "old", "new"))
    both.write_bytes(first.cert_pem.bytes() + second.cert_pem.bytes())
    ca.write_bytes(both.read_bytes() if is_trusted else first.cert_pem.bytes())
    for authority, path in ((first, old), (second, new)):
        authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(path)
    tls = "--tls", f"--cert={old}", f"--key={old}"
    shape = "--nodes=2", "--replicas=0", f"--base-port={port}"
    ctl(
        "create", *shape, "--server", server if server == "shoal" else program(server), *tls, f"--cacert={ca}"
    )
    probe = bus_probe.connects_over_tls

    async def probe_then_hurry(*arguments: Any) -> bool:
        connects = await probe(*arguments)
        monkeypatch.setattr(bus_probe, "PATIENCE_S", 1 if connects and not is_trusted else 60)
        return connects

    monkeypatch.setattr("ctl.settings.execute.connects_over_tls", probe_then_hurry)
    options = f"--addr={port}", f"--cacert={both}", f"--new-cert={new}", f"--new-key={new}", "--yes"
    request = "rotate-certificates", *tls, *options
    if is_resumed:
        with patch(
            "ctl.settings.execute._try_certificate",
            side_effect=CtlError("stopped after one node"),
        ):
            ctl(*request, status=1)
        request = "resume", *tls, *options[:2]
    assert "cannot test" not in ctl(*request, status=0 if is_trusted else 1)
    assert (old if is_trusted else new).name not in ctl("call", "CONFIG", "GET", "tls-cert-file")
