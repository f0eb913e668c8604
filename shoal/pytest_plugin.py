"""The fixtures `shoal_node`, `shoal_cluster` and `shoal_sentinel`: see docs/testing.md.

pytest loads this module in every run, so it imports `shoal.testing` only when a test asks for a fixture.
"""

# Before 8.4.2, pytest evaluates the annotations of fixtures, so those that name these classes are strings.
# ruff: noqa: UP037

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from shoal.testing import Cluster, Node, Sentinels, Setup


@pytest.fixture(scope="session")
def _shoal_setups() -> Iterator[dict[type, Any]]:
    """The setups that the tests of this process share, by class."""
    setups: dict[type, Any] = {}
    yield setups
    for setup in setups.values():
        setup.stop()


def _fresh[Kind: "Setup"](setups: dict[type, Any], new: Kind) -> Kind:
    """Resets before a test and not after it, so that the last test's damage costs nothing."""
    setup: Kind = setups.setdefault(type(new), new)
    setup.reset()
    return setup


@pytest.fixture
def shoal_node(_shoal_setups: dict[type, Any]) -> "Node":
    """An empty Shoal server without cluster mode: a `shoal.testing.Node`."""
    from shoal.testing import Node

    return _fresh(_shoal_setups, Node())


@pytest.fixture
def shoal_cluster(_shoal_setups: dict[type, Any]) -> "Cluster":
    """An empty, healthy cluster of three primaries and three replicas: a `shoal.testing.Cluster`."""
    from shoal.testing import Cluster

    return _fresh(_shoal_setups, Cluster(proxy=True))


@pytest.fixture
def shoal_sentinel(_shoal_setups: dict[type, Any]) -> "Sentinels":
    """An empty primary with a replica and three sentinels: a `shoal.testing.Sentinels`."""
    from shoal.testing import Sentinels

    return _fresh(_shoal_setups, Sentinels())
