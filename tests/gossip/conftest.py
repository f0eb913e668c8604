import pytest

import unhurried  # noqa: F401
from gossip.testing.instant import InstantCluster


@pytest.fixture
def cluster() -> InstantCluster:
    return InstantCluster()
