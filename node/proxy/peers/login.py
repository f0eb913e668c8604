"""The state of a client's connection that its links must have too."""

from typing import NamedTuple

from node.client.client import Client
from node.client.lines import LINK_NAME
from node.dispatch.tracking import OWN_LINK


class Login(NamedTuple):
    """The state of a connection that affects its requests. `tracking` is for CLIENT TRACKING."""

    user: bytes
    secret: bytes | None
    protocol: int
    database: int = 0
    no_touch: bool = False
    no_evict: bool = False
    tracking: tuple[bytes, ...] = ()

    def is_like(self, other: Login) -> bool:
        """Whether a client may have links for both at once."""
        return (self.user, self.protocol, self.tracking) == (other.user, other.protocol, other.tracking)

    def requests(self, *, is_native: bool) -> list[list[bytes]]:
        """The requests that bring a new link into this state."""
        requests = []
        if not is_native:
            auth = [] if self.secret is None else [b"AUTH", self.user, self.secret]
            requests.append([b"HELLO", b"%d" % self.protocol, *auth, b"SETNAME", LINK_NAME])
            if self.database:
                requests.append([b"SELECT", b"%d" % self.database])
            if self.no_touch:
                requests.append([b"CLIENT", b"NO-TOUCH", b"ON"])
        if self.tracking:
            requests.append([b"CLIENT", b"TRACKING", *self.tracking])
        return requests


def tracking_of(client: Client) -> tuple[bytes, ...]:
    """The arguments of CLIENT TRACKING for the links of a client that tracks keys."""
    tracked = client.tracked
    assert tracked is not None
    tracking = [b"ON", *[b"NOLOOP"] * tracked.no_loop, *[b"BCAST"] * tracked.broadcasts]
    tracking += [b"OPTOUT"] * (tracked.opts_in or tracked.opts_out)
    tracking += [b"REDIRECT", OWN_LINK] * bool(tracked.redirect_id and client.protocol == 2)
    tracking += [arg for prefix in tracked.prefixes if prefix for arg in (b"PREFIX", prefix)]
    return tuple(tracking)
