"""Who may see the dashboard's page."""

import base64

import pytest

from ctl.dashboard.execute.access import AccessControl
from node.base.http_server import Request

HERE = {"host": "127.0.0.1:8700"}


def ask(path: str, method: str = "GET", **headers: str) -> Request:
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    return Request(method, path, {**HERE, **named}, b"")


def status(access: AccessControl, request: Request) -> int | None:
    refusal = access.refusal(request)
    return refusal.status if refusal else None


def test_the_address_needs_the_token() -> None:
    access = AccessControl(None, False)
    assert status(access, ask(f"/{access.token}/")) is None
    assert status(access, ask(f"/{access.token}/page.js")) is None
    assert [status(access, ask(path)) for path in ("/", "/page.js", f"/{access.token[:-1]}/", "/ü/")] == [
        403
    ] * 4


@pytest.mark.parametrize("host", ["localhost:9", "127.0.0.1", "[::1]:8700", "127.0.0.2:1"])
def test_local_host_names_are_accepted_on_any_port(host: str) -> None:
    access = AccessControl(None, False)
    assert status(access, ask(f"/{access.token}/", host=host)) is None


@pytest.mark.parametrize("host", ["shoal.example:8700", "10.0.0.1:8700", "127.0.0.1.example", ""])
def test_a_foreign_host_header_is_rejected(host: str) -> None:
    access = AccessControl(None, False)
    assert status(access, ask(f"/{access.token}/", host=host)) == 403


def test_the_address_that_a_browser_is_started_with_works_once() -> None:
    access = AccessControl(None, False)
    request = ask(f"/{access.once}")
    reply = access.refusal(request)
    assert reply is not None
    assert (reply.status, reply.headers["Location"]) == (303, f"/{access.token}/")
    assert status(access, request) == 403


@pytest.mark.parametrize(
    ("headers", "expected"),
    [
        ({"origin": "http://127.0.0.1:8700", "content_type": "application/json"}, None),
        ({"origin": "http://127.0.0.1:8700", "content_type": "text/plain"}, 403),
        ({"origin": "https://shoal.example", "content_type": "application/json"}, 403),
        ({"origin": "null", "content_type": "application/json"}, 403),
        ({"content_type": "application/json"}, 403),
    ],
)
def test_only_the_page_itself_may_change_something(headers: dict[str, str], expected: int | None) -> None:
    access = AccessControl(None, False)
    assert status(access, ask(f"/{access.token}/changes", "POST", **headers)) == expected


def test_other_hosts_need_the_password_as_well() -> None:
    access = AccessControl("geheim:ü", True)
    path = f"/{access.token}/"

    def basic(login: str) -> str:
        return f"Basic {base64.b64encode(login.encode()).decode()}"

    assert status(access, ask(path, host="shoal.example")) == 401
    assert status(access, ask(path, authorization=basic("shoal:geheim"))) == 401
    assert status(access, ask(path, authorization="Basic ü")) == 401
    assert status(access, ask("/", authorization=basic("shoal:geheim:ü"))) == 403
    assert status(access, ask(path, host="shoal.example", authorization=basic("shoal:geheim:ü"))) is None
