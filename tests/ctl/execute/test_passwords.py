"""ctl.execute.passwords: which clients a rotation waits for on servers that do not report logins."""

from __future__ import annotations

import time
from types import SimpleNamespace
from typing import Any

import pytest

from ctl.execute.passwords import Rotation
from ctl.plan.passwords import AddPassword
from ctl.snapshot import Address

OLD_CLIENT = "id=3 age=100 flags=N user=app"


async def test_an_old_client_is_still_awaited_after_a_step_of_the_clock(
    monkeypatch: pytest.MonkeyPatch, autojump_clock: object
) -> None:
    async def pipeline(*_: object) -> list[object]:
        return [9, OLD_CLIENT.encode()]

    fleet = SimpleNamespace(pipeline=pipeline)
    site: Any = SimpleNamespace(marks={}, deployment=SimpleNamespace(fleet_of=lambda _: fleet))
    monkeypatch.setattr(time, "time", lambda: 1010.0)
    rotation = Rotation(site, AddPassword("app", "new", {}, "old", 0.0, None, since_s=1000.0))
    monkeypatch.setattr(time, "time", lambda: 1010.0 + 86_400)
    assert await rotation._connected_before(Address("127.0.0.1", 1), frozenset({"old"})) == [OLD_CLIENT]
