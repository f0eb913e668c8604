"""URLs in place of addresses: `redis://[[USER]:PASSWORD@]HOST[:PORT][/DB]`, as `redis-cli -u` takes them.

No message repeats any part of a URL that cannot be parsed, since any part may be the password.
"""

import re
from dataclasses import dataclass, field
from urllib.parse import unquote

from ctl.snapshot import Address

DEFAULT_PORT = 6379
USES_TLS = {"redis": False, "rediss": True, "valkey": False, "valkeys": True}
SCHEMES = tuple(f"{scheme}://" for scheme in USES_TLS)
_SIGNS = re.compile(r"[@?]|:/|/:")
_SERVER = re.compile(r"(?P<host>[\w.-]+|\[[\w:.%]+\])(:(?P<port>[0-9]{1,5}))?(/(?P<db>[0-9]{0,9}))?")


def resembles_url(text: str) -> bool:
    """Whether `text` is meant as a URL, however malformed: no address or node ID has these characters."""
    return _SIGNS.search(text) is not None


@dataclass(frozen=True, slots=True)
class Url:
    """A parsed `redis://` URL. `user`, `password` and `db` are None if the URL does not give them."""

    address: Address
    user: str | None = None
    password: str | None = field(default=None, repr=False)
    tls: bool = False
    db: int | None = None

    @classmethod
    def parse(cls, text: str) -> Url:
        """Parses a URL. Raises ValueError."""
        scheme, _, rest = text.partition("://")
        if scheme.lower() not in USES_TLS:
            raise ValueError("a URL needs one of the schemes redis, rediss, valkey and valkeys, then ://")
        login, _, server = rest.rpartition("@")
        found = _SERVER.fullmatch(server)
        if found is None or "?" in login or not 0 < (port := int(found["port"] or DEFAULT_PORT)) < 65536:
            raise ValueError("a URL needs [[USER]:PASSWORD@]HOST[:PORT][/DB] after its scheme, and no ?query")
        user, password = login.split(":", 1) if ":" in login else ("", login)
        return cls(
            Address(found["host"].strip("[]"), port),
            unquote(user) or None,
            unquote(password) or None,
            USES_TLS[scheme.lower()],
            int(found["db"]) if found["db"] else None,
        )
