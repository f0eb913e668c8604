"""docs/rotation.md: what it says to type is typed while an application works, and that sees no error."""

import socket
import ssl
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trustme
from redis import Redis, RedisError
from redis.backoff import NoBackoff
from redis.retry import Retry

from applications import Application, takes
from programs import program
from waiting import wait_until

pytestmark = pytest.mark.costly

OLD, NEW = "first", "second"
TLS = "--tls --cacert old/ca.crt --cert old/node.crt --key old/node.key"


@pytest.mark.slow
def test_a_password_is_changed_as_typed(
    typed: Callable[..., str], run_typed: Callable[..., str], tmp_path: Path, free_run: Callable[[int], int]
) -> None:
    script = typed("docs/rotation.md", "A password").replace("=…", f"={NEW}")
    first = free_run(6)
    run_typed(f"ctl cluster create --base-port {first} -- --requirepass {OLD}", tmp_path)
    application = Application([first, first + 1], {"password": OLD})

    def change_over() -> None:
        """As its operator does: when the new password works."""
        wait_until(lambda: all(takes(first + each, NEW) for each in range(6)), "the new password works")
        application.login = {"password": NEW}

    operator = threading.Thread(target=change_over)
    try:
        with application.at_work():
            operator.start()
            reported = run_typed(f"exec < <(yes)\n{script}", tmp_path)
            operator.join()
        assert "the old password" in reported
        assert not takes(first, OLD)
    finally:
        run_typed("ctl cluster destroy --yes", tmp_path)


@pytest.fixture
def login(tmp_path: Path) -> Callable[[str, str], dict[str, Any]]:
    """Makes certificates in old/ and new/, of one authority, and in next/, of another. Gives redis-py's
    arguments for a client with the certificate of a folder, and a file of authorities.
    """
    first, second = trustme.CA(), trustme.CA()
    for folder, authority in (("old", first), ("new", first), ("next", second)):
        (tmp_path / folder).mkdir()
        authority.cert_pem.write_to_path(tmp_path / folder / "ca.crt")
        issued = authority.issue_cert("127.0.0.1")
        issued.private_key_pem.write_to_path(tmp_path / folder / "node.key")
        issued.cert_chain_pems[0].write_to_path(tmp_path / folder / "node.crt")

    def arguments(own: str, trusted: str) -> dict[str, Any]:
        files = {"ssl_certfile": f"{own}/node.crt", "ssl_keyfile": f"{own}/node.key", "ssl_ca_certs": trusted}
        return {"ssl": True, **{name: str(tmp_path / file) for name, file in files.items()}}

    return arguments


@pytest.mark.slow
def test_certificates_and_their_authority_are_changed_as_typed(
    typed: Callable[..., str],
    run_typed: Callable[..., str],
    tmp_path: Path,
    free_run: Callable[[int], int],
    login: Any,
) -> None:
    """Clients show certificates, and do between two lines what ctl tells their operator."""
    port = free_run(6)
    run_typed(f"ctl cluster create --base-port {port} {TLS}", tmp_path)
    application = Application([port, port + 1], login("old", "old/ca.crt"))
    [renewal] = typed("docs/rotation.md", "A certificate").splitlines()
    add, change, drop = typed("docs/rotation.md", "An authority").splitlines()
    both = "data/shoal/authorities.crt"
    try:
        with application.at_work():
            run_typed(f"{renewal} --yes", tmp_path)
            assert (tmp_path / both).exists() is False
            reported = run_typed(f"{add} --yes", tmp_path)
            assert f"Have your clients trust both, too: {tmp_path / both}." in reported
            application.take_up(login("old", both))
            assert "Give clients new ones, too." in run_typed(change, tmp_path)
            application.take_up(login("next", both))
            run_typed(drop, tmp_path)
            application.take_up(login("next", "next/ca.crt"))
        with pytest.raises(RedisError), Redis("127.0.0.1", port, retry=None, **login("old", both)) as late:
            late.ping()
        assert "cluster ok" in run_typed("ctl cluster status; ctl cluster stop; ctl cluster start", tmp_path)
    finally:
        run_typed("ctl cluster destroy --yes", tmp_path)


def _shown(port: int, folder: Path) -> str:
    """The certificate that a new connection is shown, by a client with the files of `folder`."""
    context = ssl.create_default_context(cafile=folder / "ca.crt")
    context.load_cert_chain(folder / "node.crt", folder / "node.key")
    with (
        socket.create_connection(("127.0.0.1", port)) as plain,
        context.wrap_socket(plain, server_hostname="127.0.0.1") as secure,
    ):
        return ssl.DER_cert_to_PEM_cert(secure.getpeercert(binary_form=True) or b"")


@pytest.mark.slow
def test_certificates_of_sentinels_are_changed_as_typed(
    typed: Callable[..., str],
    run_typed: Callable[..., str],
    tmp_path: Path,
    free_run: Callable[[int], int],
    login: Any,
) -> None:
    """No process restarts and nobody fails over. After a restart all still have the new certificates."""
    server, sentinel = free_run(2), free_run(2)
    ports = [server, server + 1, sentinel, sentinel + 1]
    shape = f"--replicas 1 --sentinels 2 --base-port {server} --sentinel-port {sentinel}"
    run_typed(f"ctl sentinel create {shape} {TLS}", tmp_path)
    renewal, add, change, drop = typed("docs/rotation.md", "Certificates with sentinels").splitlines()
    application = Application(ports, login("old", "old/ca.crt"), partial(Redis, "127.0.0.1", server))
    both = "data/sentinel/authorities.crt"

    def all_show(folder: str) -> bool:
        shown = {_shown(port, tmp_path / folder) for port in ports}
        return shown == {(tmp_path / folder / "node.crt").read_text()}

    try:
        with (
            application.at_work(),
            Redis("127.0.0.1", sentinel, retry=Retry(NoBackoff(), 0), **application.login) as staying,
        ):
            connection = staying.client_id()
            assert "2 servers and 2 sentinels" in run_typed(f"{renewal} --yes", tmp_path)
            assert all_show("new")
            assert "`ctl sentinel resume` changes the certificates" in run_typed(f"{add} --yes", tmp_path)
            run_typed("ctl sentinel rollback --yes", tmp_path)
            run_typed(f"{add} --yes", tmp_path)
            application.take_up(login("old", both))
            run_typed(change, tmp_path)
            application.take_up(login("next", both))
            run_typed(drop, tmp_path)
            application.take_up(login("next", "next/ca.crt"))
            assert staying.client_id() == connection
        with (
            pytest.raises(RedisError),
            Redis("127.0.0.1", sentinel, retry=None, **login("old", both)) as late,
        ):
            late.ping()
        run_typed("ctl sentinel stop; ctl sentinel start", tmp_path)
        assert all_show("next")
    finally:
        run_typed("ctl sentinel destroy --yes", tmp_path)


@pytest.mark.slow
@pytest.mark.needs("valkey-9/valkey-server")
def test_sentinels_of_valkey_are_named_and_can_be_left_out(
    run_typed: Callable[..., str], tmp_path: Path, free_run: Callable[[int], int], login: Any
) -> None:
    server, sentinel = free_run(1), free_run(1)
    shape = f"--replicas 0 --sentinels 1 --base-port {server} --sentinel-port {sentinel}"
    run_typed(f"ctl sentinel create --server {program('valkey-9/valkey-server')} {shape} {TLS}", tmp_path)
    renewal = "ctl sentinel rotate-certificates --new-cert new/node.crt --new-key new/node.key --yes"
    try:
        refusal = run_typed(f"! {renewal}", tmp_path)
        assert f"127.0.0.1:{sentinel} needs a restart" in refusal
        assert "--only servers" in refusal
        assert _shown(server, tmp_path / "old") == (tmp_path / "old/node.crt").read_text()
        run_typed(f"{renewal} --only servers", tmp_path)
        assert _shown(server, tmp_path / "new") == (tmp_path / "new/node.crt").read_text()
        with Redis("127.0.0.1", sentinel, **login("new", "new/ca.crt")) as client:
            assert client.ping()
    finally:
        run_typed("ctl sentinel destroy --yes", tmp_path)
