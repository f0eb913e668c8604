"""Who gets the page from the command as it runs."""

import ssl
import urllib.error
import urllib.request
from base64 import b64encode
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

pytestmark = pytest.mark.guarantee


@pytest.fixture(scope="module")
def small(shared_ctl: Any, free_run: Callable[[int], int]) -> Any:
    size = ("--nodes", "1", "--replicas", "0")
    shared_ctl("create", "--base-port", str(free_run(1)), *size, "--timeout", "120")
    return shared_ctl


def fetch(url: str, tls: ssl.SSLContext | None = None, **headers: str) -> tuple[int, str]:
    """Status and text."""
    handlers = [urllib.request.ProxyHandler({}), *([urllib.request.HTTPSHandler(context=tls)] if tls else [])]
    try:
        request = urllib.request.Request(url, headers=headers)
        with urllib.request.build_opener(*handlers).open(request, timeout=60) as reply:
            return reply.status, reply.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def test_the_address_has_the_token(small: Any, dashboard: Callable[..., str]) -> None:
    url = dashboard("--dir", str(small.directory))
    status, page = fetch(url)
    assert status == 200
    assert page.startswith("<!doctype html>")
    root = url.rsplit("/", 2)[0]
    assert fetch(f"{root}/")[0] == 403
    assert fetch(url, Host="shoal.example")[0] == 403


def test_a_password_is_asked_for_over_tls(
    small: Any, dashboard: Callable[..., str], certificates: Path
) -> None:
    files = ("--page-cert", str(certificates / "node.crt"), "--page-key", str(certificates / "node.key"))
    url = dashboard("--dir", str(small.directory), "--page-password", "geheim", *files)
    assert url.startswith("https://127.0.0.1:")
    tls = ssl.create_default_context(cafile=str(certificates / "ca.crt"))
    assert fetch(url, tls)[0] == 401
    right = f"Basic {b64encode(b'shoal:geheim').decode()}"
    assert fetch(url, tls, Authorization=right)[0] == 200


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (
            ("--listen", "10.1.2.3"),
            "other hosts can connect to 10.1.2.3, so the page needs TLS and a password",
        ),
        (("--listen", "0.0.0.0", "--page-password", "x"), "the page needs TLS and a password"),
        (("--page-cert", "a.pem"), "--page-cert and --page-key must be given together"),
        (("--page-cert", "a.pem", "--page-key", "b.pem"), "cannot use a.pem with key b.pem"),
        (("--page-password", "x"), "a password needs TLS"),
    ],
)
def test_insecure_exposure_is_refused(small: Any, arguments: tuple[str, ...], expected: str) -> None:
    assert expected in small("dashboard", "--no-browser", *arguments, status=2)


def test_a_port_that_is_taken(small: Any) -> None:
    port = str(small.cluster.nodes[0].port)
    assert f"cannot listen on 127.0.0.1:{port}" in small(
        "dashboard", "--no-browser", "--port", port, status=1
    )
