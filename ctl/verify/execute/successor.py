"""Compares one replica with its primary before it takes over: see `ctl.roles.execute.successors`."""

from ctl.backup.execute.filters import served
from ctl.backup.plan.backup import OwnedKeyFilter, TransferProgress
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.plan.steps import Waiting
from ctl.errors import CtlError
from ctl.roles.execute.successors import HOW_TO_SKIP, ReplicaVerdict, SuccessorCheck
from ctl.snapshot import Member, keys_by_database
from ctl.text import count
from ctl.verify.execute.comparison import ROUNDS, Comparison
from ctl.verify.execute.run import replica_caught_up, settle
from ctl.verify.execute.side import ServerReader, open_server
from gossip.slots import SlotSet
from node.formats.batches.keys import KeyBatch
from node.resp.stream import TimedOut

PAUSE_S = 1.0
QUIET_S = 1.0


class _LagError(CtlError):
    """The replica has not caught up."""


async def compare_replica(check: SuccessorCheck, primary: Member, replica: Member) -> ReplicaVerdict:
    """Compares the keys and libraries. If ctl may not read the keys, it compares their counts and warns.

    Search indexes do not count: Shoal sends none to other servers. Raises CtlError.
    """
    assert primary.view is not None, "it answered"
    assert replica.view is not None, "its link is up"
    settled = OwnedKeyFilter(primary.line.slots - SlotSet(primary.line.migrating), has_unsharded=False)
    has_unsharded = bool(primary.view.unsharded)
    doubt = "a slot is half moved" if primary.line.migrating or primary.line.importing else ""

    def show(done: TransferProgress) -> None:
        if done.elapsed_s > QUIET_S:
            text = f"{done.title}: {done.keys:,} of {done.keys_total:,} keys ({HOW_TO_SKIP})"
            check.on_event(Waiting(text, may_last=True))

    def readable(keys: KeyBatch) -> KeyBatch:
        return keys if keys.db and has_unsharded else served(keys, settled)

    async def caught_up() -> None:
        try:
            await replica_caught_up(source, copy)
        except CtlError as error:
            raise _LagError(error.text, error.hint, status=error.status) from error

    async with Fleet(check.credentials) as fleet:
        source = await open_server(fleet, primary.view.address, check.timeout_s)
        copy = await open_server(fleet, replica.view.address, check.timeout_s)
        comparison = Comparison(source, copy, caught_up, only=readable, is_whole=False)
        report = comparison.report
        try:
            await comparison.run(show, f"comparing {replica.name} with its primary")
            await settle(comparison, PAUSE_S if check.may_pause else None)
        except CtlError as error:
            if isinstance(error, _LagError) or isinstance(error.__cause__, TimedOut):
                raise
            await caught_up()  # a node that still answers may have hung up on a large reply
            doubt = error.text.rstrip(".")
            if not report.differences and (lacking := await _lacking_keys(source, copy)):
                return ReplicaVerdict(lacking, doubt)
    doubt = "; ".join(filter(None, [doubt, *report.evicted])).rstrip(".")
    if report.undecided:
        doubt = doubt or f"{count(len(report.undecided), 'key')} kept changing"
    found = [each for each in report.differences if each.subject in ("key", "library")]
    return ReplicaVerdict(f"{found[0]}{', and more' if found[1:] else ''}" if found else "", doubt)


async def _lacking_keys(source: ServerReader, copy: ServerReader) -> str:
    """Empty unless the replica has fewer keys in every round. One round can mislead under writes."""

    async def key_count(side: ServerReader) -> int:
        [info] = (await side.infos("keyspace")).values()
        return sum(keys_by_database(info).values())

    for _ in range(ROUNDS):
        before = await key_count(source)
        await replica_caught_up(source, copy)
        found, after = await key_count(copy), await key_count(source)
        if found >= min(before, after):
            return ""
    return f"it has {found:,} of {count(after, 'key')}"
