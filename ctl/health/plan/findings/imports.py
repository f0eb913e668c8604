"""Nodes on which a live import has switched expiry off. On Valkey that outlasts the loss of ctl's machine."""

from collections.abc import Iterator

from ctl.health.plan.findings.finding import Finding, names
from ctl.inspection import Inspection

EXPIRY_ON = "ctl cluster set-config import-mode no"


def import_mode(inspection: Inspection) -> Iterator[Finding]:
    members = [
        member
        for member in inspection.snapshot.members
        if (inspection.facts_of(member).config or {}).get("import-mode") == "yes"
    ]
    if members:
        yield Finding(
            "warning",
            "import-mode",
            f"{names(members, 'is')} in import mode: no key expires or is evicted",
            "That is right while an import runs. If it was killed, resume it with --replace or end the mode.",
            tuple(member.node_id for member in members),
            EXPIRY_ON,
        )
