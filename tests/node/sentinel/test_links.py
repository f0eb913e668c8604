"""A sentinel's links to the servers that it monitors."""

import errno
from unittest.mock import Mock

import pytest

from gossip.sentinel.model import Address
from node.sentinel import connection
from node.sentinel.links import LinkDeps, PeerSettings, ServerLink


@pytest.mark.parametrize("is_closed", [False, True])
def test_a_link_fails_when_no_descriptor_is_left(monkeypatch: pytest.MonkeyPatch, is_closed: bool) -> None:
    """The failure is reported later, as any other is; not at all if the link was closed meanwhile."""
    monkeypatch.setattr(connection.socket, "socket", Mock(side_effect=OSError(errno.EMFILE, "Too many")))
    events, after = Mock(), Mock()
    deps = LinkDeps(Mock(), Mock(), str, after)
    link = ServerLink(
        1,
        address=Address("127.0.0.1", 1),
        to_sentinel=False,
        peer_settings=PeerSettings("", "", {}),
        label="label",
        deps=deps,
        events=events,
    )
    events.failed.assert_not_called()
    if is_closed:
        link.close()
    after.call_args.args[1]()
    assert events.failed.call_count == (not is_closed)
