"""Which autopilot replaces a drill's nodes."""

from typing import Any

import pytest

from ctl.autopilot.plan.spec import Spec
from ctl.changes.plan.autopilot_status import AutopilotStatus, PauseRecord, Report
from ctl.drill.plan.autopilot import with_autopilot
from ctl.drill.plan.drill import Drill, plan_drill
from ctl.errors import CtlError

NONE = AutopilotStatus()
RUNNING = AutopilotStatus((Report("ada@here", "settled", ""),))


def planned(clusters: Any, status: AutopilotStatus, spec: Spec | None) -> Drill:
    drill = plan_drill(clusters.build(*clusters.three_shards()), "replace-nodes")
    return with_autopilot(drill, status, spec, is_local=True, timeout_s=300)


def test_the_drill_runs_an_autopilot_only_if_there_is_none(clusters: Any) -> None:
    assert planned(clusters, RUNNING, None).autopilot is None
    assert planned(clusters, NONE, None).autopilot == Spec(grace_period_s=1)
    assert planned(clusters, NONE, Spec(3, 1)).autopilot == Spec(3, 1)


@pytest.mark.parametrize(
    ("status", "spec", "error"),
    [
        (AutopilotStatus(pause=PauseRecord(1, True, "ada", 0)), None, "was paused by ada"),
        (AutopilotStatus((Report("ada", "blocked", "no spare"),)), None, "is blocked: no spare"),
        (RUNNING, Spec(), "its own settings apply"),
        (NONE, Spec(shards=2), "does not have the shape"),
        (NONE, Spec(replicas=0), "does not have the shape"),
        (NONE, Spec(grace_period_s=300), "would time out"),
    ],
)
def test_an_unfit_autopilot_is_refused(
    clusters: Any, status: AutopilotStatus, spec: Spec | None, error: str
) -> None:
    with pytest.raises(CtlError, match=error):
        planned(clusters, status, spec)
