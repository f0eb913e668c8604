"""What the tests of commands look at beside replies."""

from typing import Any

import pytest

from node.dataset.changes import EventClass
from propagated import on_propagated


@pytest.fixture
def events(client: Any) -> list[tuple[EventClass, bytes, bytes]]:
    """(class, event, key) of everything that has changed."""
    seen: list[tuple[EventClass, bytes, bytes]] = []
    client.node.effects.watchers.append(lambda log: seen.extend(change[:3] for change in log))
    return seen


@pytest.fixture
def propagated(client: Any) -> list[list[bytes]]:
    """What is propagated."""
    commands: list[list[bytes]] = []
    on_propagated(client.node, lambda _db, args: commands.append(list(args)))
    return commands
