"""Access control for the dashboard.

The URL contains an unguessable token, which keeps out other users of this machine and pages of other sites.
A foreign page can still send a browser here, under a foreign host name for this machine or with a form. So
the host name must be one of this machine's own, and requests that change something must come from the
dashboard itself. If other hosts can connect, a password is required too, by HTTP authentication and only
over TLS.
"""

import base64
import secrets
from dataclasses import dataclass, field
from ipaddress import ip_address

from node.base.http_server import Reply, Request

USER = "shoal"
TOKEN_BYTES = 18
HEADERS = {
    "Cache-Control": "no-store",
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}


def text(status: int, body: str, **headers: str) -> Reply:
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    return Reply(status, "text/plain; charset=utf-8", body.encode(), {**HEADERS, **named})


@dataclass
class AccessControl:
    """Decides which requests the dashboard admits.

    `password` is None if only this machine can connect; `secure` means TLS. `once` is a single-use token
    for launching a browser, since all users of a machine can read a process's arguments.
    """

    password: str | None
    secure: bool
    token: str = field(default_factory=lambda: secrets.token_urlsafe(TOKEN_BYTES))
    once: str | None = field(default_factory=lambda: secrets.token_urlsafe(TOKEN_BYTES))

    def refusal(self, request: Request) -> Reply | None:
        """The reply that stops a request, or None if it may pass; its path then starts with the token."""
        if self.password is None and not is_this_machine(host_of(request.headers.get("host", ""))):
            return text(403, "This page answers only under a name of this machine, such as 127.0.0.1.")
        first = request.path.strip("/").partition("/")[0]
        if self.once is not None and secrets.compare_digest(first.encode(), self.once.encode()):
            self.once = None
            return text(303, "", Location=f"/{self.token}/")
        if not secrets.compare_digest(first.encode(), self.token.encode()):
            return text(403, "Open the complete address that ctl printed. It contains a token.")
        if self.password is not None and not self._knows_password(request):
            return text(401, "A password is needed.", WWW_Authenticate='Basic realm="Shoal", charset="UTF-8"')
        if request.method not in ("GET", "HEAD") and not from_the_page(request, secure=self.secure):
            return text(403, "Only the page itself may send this request.")
        return None

    def _knows_password(self, request: Request) -> bool:
        scheme, _, encoded = request.headers.get("authorization", "").partition(" ")
        try:
            given = base64.b64decode(encoded, validate=True)
        except ValueError:
            return False
        expected = f"{USER}:{self.password}".encode()
        return scheme.lower() == "basic" and secrets.compare_digest(given, expected)


def from_the_page(request: Request, *, secure: bool) -> bool:
    """Browsers send the page's origin with every request but GET, and a page cannot forge it."""
    scheme = "https" if secure else "http"
    kind = request.headers.get("content-type", "").partition(";")[0].strip()
    return request.headers.get("origin") == f"{scheme}://{request.headers.get('host')}" and (
        kind == "application/json"
    )


def host_of(header: str) -> str:
    """The name in `Host: name:port`."""
    if header.startswith("["):
        return header[1:].partition("]")[0]
    return header.partition(":")[0]


def is_this_machine(host: str) -> bool:
    if host.lower() == "localhost":
        return True
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return False
