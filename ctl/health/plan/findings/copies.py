"""Copies: nodes that were started from another node's files while the original is still running."""

from collections.abc import Iterator

from ctl.health.plan.findings.finding import Finding
from ctl.inspection import Inspection

ADOPT = "Stop the copies, then make them a separate cluster: ctl cluster adopt-copy"

SHOWN_MAX = 6


def copies(inspection: Inspection) -> Iterator[Finding]:
    for view in inspection.snapshot.views:
        if view.copy_of:
            yield Finding(
                "error",
                "copy",
                f"{view.address} is a copy of {view.copy_of}, and refuses all clients",
                "It was started from that node's files and has the same ID, so the cluster refuses it.",
                (view.myself.node_id,),
                ADOPT,
            )


def refused_copies(inspection: Inspection) -> Iterator[Finding]:
    snapshot = inspection.snapshot
    seen = {address: node_id for view in snapshot.views for node_id, address in view.refused_copies}
    if not seen:
        return
    phrases = []
    for address, node_id in sorted(seen.items()):
        member = snapshot.member(node_id)
        phrases.append(f"{address} (of {member.name if member else node_id[:8]})")
    more = f" and {len(phrases) - SHOWN_MAX} more" if len(phrases) > SHOWN_MAX else ""
    yield Finding(
        "info",
        "refused-copies",
        f"copies of live nodes were refused in the last hour: {', '.join(phrases[:SHOWN_MAX])}{more}",
        "They were started from copied files and have the IDs of these nodes. This cluster is unaffected.",
        tuple(sorted(set(seen.values()))),
        ADOPT,
    )
