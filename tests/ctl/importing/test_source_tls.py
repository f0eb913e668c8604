"""The source has its own TLS options: it shares neither an authority nor a name with the cluster."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from ctl.verify.execute.side import ClusterReader
from live_imports import SYNC_AT_ONCE
from shoal.testing import Cluster, Node, Tls

pytestmark = pytest.mark.costly


@pytest.fixture(scope="module")
def provider(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with another authority's ca.pem, and its client.pem, server.pem and named.pem.

    Only server.pem is valid for 127.0.0.1, and neither server's for the cluster's name.
    """
    import trustme  # slow to import

    directory, authority = tmp_path_factory.mktemp("provider"), trustme.CA()
    authority.cert_pem.write_to_path(directory / "ca.pem")
    for file, name in (("client", "customer.example"), ("server", "127.0.0.1"), ("named", "localhost")):
        authority.issue_cert(name).private_key_and_cert_chain_pem.write_to_path(directory / f"{file}.pem")
    return directory


def _tls_of(provider: Path) -> Tls:
    return Tls(provider / "ca.pem", provider / "server.pem", provider / "server.pem")


@pytest.fixture(scope="module")
def hosted(provider: Path) -> Iterator[Node]:
    with Node(tls=_tls_of(provider), config={**SYNC_AT_ONCE, "notify-keyspace-events": "EA"}) as node:
        yield node


@pytest.fixture
def source(hosted: Node) -> Node:
    """It wants no client certificate, and refuses one from another authority."""
    hosted.call("CONFIG", "SET", "tls-auth-clients", "optional")
    hosted.call("SET", "key", "hosted")
    return hosted


@pytest.fixture(scope="module")
def private(certificates: Path) -> Iterator[Cluster]:
    tls = Tls(*(certificates / name for name in ("ca.crt", "node.crt", "node.key")))
    with Cluster(shards=1, replicas=0, tls=tls) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def plain() -> Iterator[Cluster]:
    with Cluster(shards=1, replicas=0) as cluster:
        yield cluster


@pytest.fixture
def into(private: Cluster, certificates: Path) -> list[str]:
    """The options for an empty cluster that has a private authority, a name, and client certificates."""
    private.nodes[0].call("FLUSHALL")
    files = {"cacert": "ca.crt", "cert": "client.crt", "key": "client.key"}
    options = [f"--{option}={certificates / name}" for option, name in files.items()]
    return [f"--addr={private.nodes[0].address}", "--tls", "--sni=node.example", *options, "--yes"]


def _client(provider: Path) -> list[str]:
    return [f"--source-{option}={provider}/client.pem" for option in ("cert", "key")]


@pytest.mark.slow
def test_a_source_with_a_public_authority(
    ctl: Any, source: Node, private: Cluster, into: list[str], provider: Path
) -> None:
    both, system = (source.url, *into), {"SSL_CERT_FILE": str(provider / "ca.pem")}
    assert "--source-cacert system" in ctl("import", *both, status=3, **system)
    ctl("import", *both, "--scan", "--source-cacert", "system", **system)
    assert private.nodes[0].call("GET", "key") == b"hosted"
    ctl("verify", *both, SHOAL_SOURCE_CACERT="system", **system)
    untrusted = ctl("verify", *both, "--source-cacert", "system", status=3)
    assert "the source's CA with --source-cacert FILE." in untrusted


@pytest.mark.slow
def test_a_cutover_from_a_source_that_wants_its_own_client_certificate(
    ctl: Any, source: Node, private: Cluster, into: list[str], provider: Path
) -> None:
    source.call("CONFIG", "SET", "tls-auth-clients", "yes")
    both = (source.address, f"--source-cacert={provider}/ca.pem", *into)  # implies --source-tls
    assert "--source-cert and --source-key" in ctl("import", *both, status=3)
    for value, resuming in ((b"first", ()), (b"second", ("--replace",))):
        source.call("SET", "key", value)
        printed = ctl("import", *both, *_client(provider), "--cutover", *resuming)
        assert "` with the same TLS options makes it accept writes" in " ".join(printed.split())
        assert private.nodes[0].call("GET", "key") == value
        ctl("import", *both, *_client(provider), "--reopen")


def test_only_the_source_uses_tls(ctl: Any, source: Node, plain: Cluster, provider: Path) -> None:
    both = (source.url, f"--addr={plain.nodes[0].address}", "--yes")
    ctl("import", *both, f"--source-cacert={provider}/ca.pem", "--replace")
    ctl("verify", *both, f"--cacert={provider}/ca.pem")  # as before the source had options
    ctl("verify", *both, "--insecure")


def test_only_the_cluster_uses_tls(
    ctl: Any, plain: Cluster, private: Cluster, into: list[str], provider: Path
) -> None:
    plain.nodes[0].call("SET", "key", "plain")
    ctl("import", plain.nodes[0].address, *into, SHOAL_SOURCE_CACERT=str(provider / "ca.pem"))
    assert private.nodes[0].call("GET", "key") == b"plain"
    assert "leave --source-tls" in ctl("verify", plain.nodes[0].address, "--source-tls", *into, status=3)


@pytest.mark.slow
@pytest.mark.parametrize("verb", ["import", "verify"])
def test_a_failure_names_the_side_and_the_option(
    ctl: Any, source: Node, into: list[str], provider: Path, verb: str
) -> None:
    trusted = f"--source-cacert={provider}/ca.pem"
    for options, hint in (
        ([], "source's TLS port? Then give --source-tls"),
        (["--source-tls"], "source's CA with --source-cacert"),
        ([trusted, "--insecure", "--source-sni=other.example"], "source's certificate with --source-sni"),
        ([trusted, "--sni=other.example"], "cluster's certificate with --sni"),
        (["--source-insecure", f"--cacert={provider}/ca.pem"], "cluster's CA with --cacert"),
        ([trusted, *(each.replace("source-", "") for each in _client(provider))], "--cert and --key"),
    ):
        assert hint in ctl(verb, source.address, *into, *options, status=3), options


@pytest.mark.slow
def test_a_source_cluster_whose_certificates_lack_its_addresses(
    ctl: Any, into: list[str], provider: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Cluster(shards=2, replicas=0, tls=_tls_of(provider), config=SYNC_AT_ONCE) as cluster:
        for node in cluster.nodes:
            named = str(provider / "named.pem")
            node.call("CONFIG", "SET", "tls-cert-file", named, "tls-key-file", named)
        url = f"rediss://localhost:{cluster.nodes[0].port}"
        both = (url, f"--source-cacert={provider}/ca.pem", *_client(provider), *into)
        for verb in ("import", "verify"):
            ctl(verb, *both, "--source-sni=localhost")
        monkeypatch.setattr(ClusterReader, "_refresh", lambda _: pytest.fail("waiting cannot help"))
        for verb in ("import", "verify"):
            assert "--source-sni" in ctl(verb, *both, status=3)


def test_an_expired_certificate_is_not_blamed_on_the_authority(
    ctl: Any, into: list[str], certificates: Path, free_port: Callable[[], int]
) -> None:
    files = {"cert": "expired.crt", "key": "expired.key", "ca-cert": "ca.crt"}
    config = {f"tls-{kind}-file": str(certificates / name) for kind, name in files.items()}
    with Node(config={**config, "tls-port": (port := free_port())}):
        both = (str(port), f"--source-cacert={certificates}/ca.crt", *into)
        assert "Renew the source's certificate" in ctl("verify", *both, status=3)


def test_unusable_files_are_refused_under_the_sources_options(ctl: Any, provider: Path) -> None:
    ca, client = provider / "ca.pem", provider / "client.pem"
    for options, said in (
        (["--source-cacert=sytem"], "--source-cacert"),
        ([f"--source-cacert={__file__}"], "--source-cacert takes PEM files"),
        ([f"--source-cert={client}"], "--source-cert and --source-key must be given together"),
        ([f"--source-cert={client}", f"--source-key={ca}"], "--source-cert and --source-key take PEM files"),
    ):
        assert said in ctl("import", "127.0.0.1:1", "--addr=127.0.0.1:2", *options, status=2)
