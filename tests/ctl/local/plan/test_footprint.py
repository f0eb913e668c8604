"""ctl.local.plan.footprint"""

import re
from math import inf

import pytest

from ctl.core.plan.steps import PlanError
from ctl.local.plan.footprint import MachineLimits, require_room


@pytest.mark.parametrize(
    ("limits", "text"),
    [
        (MachineLimits(1024, inf, inf), "each needs 2,046 open files, and the limit is 1,024"),
        (MachineLimits(inf, 100_000, inf), "they need 2,046,000 open files, and the system has 100,000 left"),
        (MachineLimits(inf, inf, 2e9), "MB of memory, and 2,000 MB are available"),
    ],
)
def test_a_refusal_names_the_shortage_and_the_largest_cluster_that_fits(
    limits: MachineLimits, text: str
) -> None:
    with pytest.raises(PlanError, match=f"cannot hold 1,000 nodes: .*{text}") as caught:
        require_room(1000, limits, is_shoal=True)
    [most] = map(int, re.findall(r"room for (\d+)", caught.value.hint))
    require_room(most, limits, is_shoal=True)
    with pytest.raises(PlanError):
        require_room(most + 1, limits, is_shoal=True)
