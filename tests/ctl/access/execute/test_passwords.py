"""ctl.access.execute.passwords: how a rotation protects clients on servers that do not report logins."""

import math
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from ctl.access.execute.passwords import PasswordRotator
from ctl.access.plan.passwords import AddPassword, DropPasswords
from ctl.core.execute.connect.fleet import Credentials
from ctl.errors import RevertedError
from ctl.snapshot import Address
from node.resp.client import LinkError

OLD_CLIENT = "id=3 age=100 flags=N user=app"


async def test_an_old_client_is_still_awaited_after_a_step_of_the_clock(
    monkeypatch: pytest.MonkeyPatch, autojump_clock: object
) -> None:
    async def pipeline(*_: object) -> list[object]:
        return [9, OLD_CLIENT.encode()]

    fleet = SimpleNamespace(pipeline=pipeline)
    context: Any = SimpleNamespace(marks={}, deployment=SimpleNamespace(fleet_of=lambda _: fleet))
    monkeypatch.setattr(time, "time", lambda: 1010.0)
    rotation = PasswordRotator(context, AddPassword("app", "new", {}, "old", 0.0, None, since_s=1000.0))
    monkeypatch.setattr(time, "time", lambda: 1010.0 + 86_400)
    assert await rotation._connected_before(Address("127.0.0.1", 1), frozenset({"old"})) == [OLD_CLIENT]


@dataclass
class FakeNode:
    """A node that does not report logins. It takes `save_s` to save its users and `log_s` to answer ACL LOG.
    One client is refused, `refusal_after_s` after the old password is removed.
    """

    refusal_after_s: float
    save_s: float = 0.0
    log_s: float = 0.0
    passwords: set[str] = field(default_factory=lambda: {"old", "new"})
    refused_at_s: float = math.inf

    async def pipeline(self, _node: Address, commands: Sequence[Sequence[Any]]) -> list[object]:
        match commands[0]:
            case ("ACL", "GETUSER", _):
                return [[b"passwords", [each.encode() for each in self.passwords]], [], [], [], [b"1", b"0"]]
            case ("ACL", "SETUSER", _, "resetpass", *rules):
                self.passwords = {rule[1:] for rule in rules}
                self.refused_at_s = trio.current_time() + self.refusal_after_s
            case ("ACL", "SETUSER", _, *rules):
                self.passwords |= {rule[1:] for rule in rules}
            case ("ACL", "LOG", _):
                await trio.sleep(self.log_s)
                age_s = trio.current_time() - self.refused_at_s
                entry = [b"reason", b"auth", b"username", b"app", b"client-info", b"name=billing addr=h:1"]
                return [[[*entry, b"age-seconds", b"%f" % age_s]] if age_s >= 0 else []]
        return [b"OK"]

    async def save(self, _node: Address, _changed: object) -> None:
        await trio.sleep(self.save_s)


def dropping(node: FakeNode, clusters: Any) -> PasswordRotator:
    """The last step of a rotation on `node`, with a quiet period of 3 s."""
    snapshot = clusters.build(clusters.node("a", slots="0-16383"))
    down = AsyncMock(side_effect=LinkError("a", "down"))
    fleet = SimpleNamespace(
        pipeline=node.pipeline, connect=down, call=down, disconnect=AsyncMock(), credentials=Credentials()
    )
    deployment = SimpleNamespace(
        fleet_of=lambda _: fleet,
        fleets={},
        renew_logins=AsyncMock(return_value=""),
        program="ctl cluster",
    )
    context = Mock(deployment=deployment, secrets=(), look=AsyncMock(return_value=snapshot), hold=AsyncMock())
    context.save, context.fleet, context.spares = node.save, fleet, set()
    return PasswordRotator(context, DropPasswords("app", "new", {"a": ["old"]}, "", 3.0, None, since_s=0.0))


@pytest.mark.parametrize(
    "timing",
    [
        pytest.param({"refusal_after_s": 0.1, "save_s": 10}, id="during a slow removal"),
        pytest.param({"refusal_after_s": 12, "save_s": 10}, id="after a slow removal"),
        pytest.param({"refusal_after_s": 2.9}, id="at the end of the quiet period"),
        pytest.param({"refusal_after_s": 0.1, "log_s": 2}, id="with slow replies to ACL LOG"),
    ],
)
async def test_a_refused_login_restores_the_old_password(
    timing: dict[str, Any], clusters: Any, autojump_clock: object
) -> None:
    node = FakeNode(**timing)
    with pytest.raises(RevertedError, match="billing at h"):
        await dropping(node, clusters).drop()
    assert node.passwords == {"old", "new"}


async def test_the_old_password_stays_removed_if_no_login_is_refused(
    clusters: Any, autojump_clock: object
) -> None:
    node = FakeNode(refusal_after_s=math.inf, save_s=10)
    await dropping(node, clusters).drop()
    assert node.passwords == {"new"}
