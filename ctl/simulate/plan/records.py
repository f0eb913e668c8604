"""Whether a simulated cluster keeps shard records, and which ones it starts with."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from ctl.roles.plan.durable import CONFIRMED, POLICY
from ctl.roles.plan.records import support_records
from ctl.snapshot import ClusterSnapshot, Member
from gossip.settings import Settings


class ReportedRecord(NamedTuple):
    """A shard's record, as its primary reports it. `in_sync` has node ids."""

    primary: Member
    in_sync: frozenset[str]
    minimum: int


def may_keep_records(snapshot: ClusterSnapshot) -> bool:
    return bool(snapshot.named_voters) and support_records(snapshot.views)


def implied_directives(member: Member) -> dict[str, str]:
    """What the member's record says of its directives, in case they cannot be read."""
    if member.view is None or not (minimum := member.view.minimum_copies):
        return {}
    return {CONFIRMED: str(max(minimum - 1, 1)), POLICY: "shrink" if minimum == 1 else "refuse"}


def reported_records(
    snapshot: ClusterSnapshot, settings: Mapping[str, Settings], directives: Mapping[str, str]
) -> Iterator[ReportedRecord]:
    """The active records. The user's `directives` change their minimum, as CONFIG SET on a primary does."""
    for primary in snapshot.slot_owners:
        if primary.view is not None and (minimum := primary.view.minimum_copies):
            if CONFIRMED in directives or POLICY in directives:
                minimum = settings[primary.node_id].minimum_copies
            if minimum:
                yield ReportedRecord(primary, primary.view.in_sync_ids, minimum)
