"""Chooses the autopilot that replaces a drill's destroyed nodes: a running one, or the drill's own."""

from dataclasses import replace

from ctl.autopilot.plan.spec import Spec
from ctl.changes.plan.autopilot_status import AutopilotStatus
from ctl.core.plan.steps import PlanError
from ctl.drill.plan.drill import Drill
from ctl.drill.plan.redundancy import Shape
from ctl.errors import UsageError
from ctl.text import listed

GRACE_PERIOD_S = 1.0
_NEW_PORTS = "The new nodes get other ports. Clients that know only the present ones cannot reconnect."
_EARLY_RETURN = (
    "Nothing but --heal-command may restart a destroyed Redis or Valkey node. If a primary is back empty "
    "before its failover, its replicas can lose all their keys."
)
_SPARES = "Each node needs a spare, or must come back empty. Otherwise the drill stops, one node short."


def with_autopilot(
    drill: Drill, status: AutopilotStatus, spec: Spec | None, *, is_local: bool, timeout_s: float
) -> Drill:
    """Completes the plan. `spec` is what the user asks of the drill's own autopilot.

    Raises PlanError if the autopilot would not repair, or would change the cluster's shape; UsageError.
    """
    if status.pause:
        raise PlanError(
            f"the autopilot was {status.pause}, so nothing would replace the nodes",
            "`ctl cluster autopilot --resume` ends the pause.",
        )
    if status.reports:
        _require_usable(status, spec)
        who = f"The running autopilot ({listed(each.who for each in status.reports)}) replaces them."
    else:
        spec = spec or Spec(grace_period_s=GRACE_PERIOD_S)
        _require_fitting(spec, Shape.of(drill.snapshot), timeout_s)
        who = f"The drill runs an autopilot, with a grace period of {spec.grace_period_s:g} s."
    risks = (*drill.risks, _NEW_PORTS if is_local else _SPARES)
    if not is_local and not all(member.server.startswith("shoal") for member in drill.snapshot.members):
        risks += (_EARLY_RETURN,)
    return replace(drill, details=(*drill.details, who), risks=risks, autopilot=spec)


def _require_usable(status: AutopilotStatus, spec: Spec | None) -> None:
    if spec is not None:
        raise UsageError(
            f"an autopilot is running ({status.reports[0].who}), and its own settings apply",
            "Leave out --file and --grace-period, or stop it.",
        )
    for report in status.reports:
        if report.state == "blocked":
            raise PlanError(f"the autopilot is blocked: {report.reason}", report.hint)


def _require_fitting(spec: Spec, shape: Shape, timeout_s: float) -> None:
    has_replicas = spec.replicas is None or set(shape.replicas) == {spec.replicas}
    if spec.shards not in (None, len(shape.replicas)) or not has_replicas:
        raise PlanError(
            f"the cluster does not have the shape that the file declares: it has {shape}",
            "Apply the file first: `ctl cluster autopilot FILE --once`.",
        )
    if not spec.grace_period_s < timeout_s:
        raise UsageError(
            f"the drill would time out within the grace period of {spec.grace_period_s:g} s",
            "Give a longer --timeout, or a shorter --grace-period.",
        )
