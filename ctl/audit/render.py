"""Shows the audit log as lines and as JSON."""

import time
from collections.abc import Mapping, Sequence

from ctl.audit.plan import AuditedChange
from ctl.core.render.json_output import Json
from ctl.text import one_line


def lines(changes: Sequence[AuditedChange]) -> str:
    """One line for each change, in local time. A flush names its nodes, since it may cover only one shard."""
    width = max((len(each.author) for each in changes), default=0)
    shown = []
    for each in changes:
        when = time.strftime("%Y-%m-%d %H:%M:%S%z", time.localtime(each.time_ms // 1000))
        where = f" on {', '.join(sorted(each.nodes))}" if each.kind == "flush" else ""
        shown.append(one_line(f"{when}  {each.author:{width}}  {each.change}{where}"))
    return "\n".join(shown) or "No changes are recorded."


def document(changes: Sequence[AuditedChange], missing: Mapping[str, str]) -> Json:
    return {
        "changes": [each._asdict() | {"nodes": sorted(each.nodes)} for each in changes],
        "missing": [{"node": name, "reason": reason} for name, reason in missing.items()],
    }
