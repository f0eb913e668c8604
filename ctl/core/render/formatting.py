"""Wording shared by tables and JSON."""

from ctl.snapshot import ClusterSnapshot, Member
from ctl.text import count

plural = count


def health(member: Member) -> str:
    """Returns `ok`, `fail` (the node refuses commands), `suspected`, `unreachable` or `failed`."""
    if member.failed_by:
        return "failed"
    if member.view is None:
        return "unreachable"
    if member.suspected_by:
        return "suspected"
    return "ok" if member.view.state_ok else "fail"


def state_of(member: Member) -> str:
    """Health, what impairs the node, or a replica's link: one cell of a table."""
    label = health(member)
    if label in ("failed", "unreachable") and member.reason:
        return f"{label}: {member.reason}"
    if label == "fail":
        copy_of = member.view.copy_of if member.view else ""
        return f"copy of {copy_of}" if copy_of else "cluster_state:fail"
    return (member.impairment or ("link up" if member.link_state else label)) if label == "ok" else label


def urgency(member: Member) -> tuple[bool, bool, bool]:
    """A sort key for when not all nodes fit: unhealthy ones first; then dead ones, then owners of slots."""
    return member.is_well, member.healthy, not member.line.slots


def primary_of(snapshot: ClusterSnapshot, member: Member) -> str:
    """The address of a replica's primary, or its id if it is unknown; empty for a primary."""
    if member.line.primary_id is None:
        return ""
    primary = snapshot.member(member.line.primary_id)
    return primary.name if primary else member.line.primary_id[:8]


def memory(byte_count: int | None) -> str:
    """Formats a byte count like INFO's human-readable fields: `912K`, `1.5M`."""
    if byte_count is None:
        return ""
    size = float(byte_count)
    for unit in "BKMG":
        if size < 1000 or unit == "G":
            break
        size /= 1024
    return f"{size:.0f}{unit}" if size >= 100 or unit == "B" else f"{size:.1f}{unit}"


def duration(ms: int) -> str:
    return f"{ms} ms" if ms < 1000 else f"{ms / 1000:.1f} s"


def rate(size_bytes: int, took_s: float) -> str:
    return f"{size_bytes / 1e6 / took_s:.1f} MB/s"


def write_outcome(errors: tuple[str, ...]) -> str:
    """What happened to writes during an interruption, given the errors that a writer got."""
    return f"were refused ({', '.join(errors)})" if errors else "waited"
