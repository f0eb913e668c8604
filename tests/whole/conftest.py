"""A cluster here has the default mode, unless its set-up asks for a cache."""

import pytest


@pytest.fixture(autouse=True)
def _as_for_a_user(default_mode: None) -> None:
    pass
