"""Which servers can be in one cluster."""

import pytest

from ctl.core.plan.engines import check_compatible, keeps_import_mode
from ctl.core.plan.steps import PlanError


@pytest.mark.parametrize(
    ("servers", "clash"),
    [
        ({"redis 8.0.0", "valkey 8.0.1"}, True),
        ({"redis 8.8.0", "shoal 0.1.0", "valkey 9.1.0"}, True),
        ({"redis 7.4.2", "valkey 9.1.0"}, False),
        ({"redis 8.8.0", "valkey 7.2.5"}, False),
        ({"redis 8.8.0", "shoal 0.1.0", ""}, False),
    ],
)
def test_redis_8_and_valkey_8_are_incompatible(servers: set[str], clash: bool) -> None:
    if clash:
        with pytest.raises(PlanError, match="cannot be in one cluster") as refused:
            check_compatible(servers, "Try Shoal.")
        assert refused.value.hint == "Try Shoal."
    else:
        check_compatible(servers, "")


def test_the_servers_whose_import_mode_ctl_must_end_and_hide() -> None:
    servers = ["valkey 9.1.0", "shoal 0.15.0", "redis 8.8.0"]
    assert [*filter(keeps_import_mode, servers)] == servers[:1]
