"""The keys of a batch that count."""

from ctl.backup.plan.backup import OwnedKeyFilter
from ctl.backup.plan.selection import KeySelection
from ctl.changes.execute.journal.lock import KEY
from node.formats.batches.keys import KeyBatch


def without_ctl_keys(keys: KeyBatch) -> KeyBatch:
    return keys.where(keys.matching((), (KEY,)))


def matching(keys: KeyBatch, selection: KeySelection) -> KeyBatch:
    """Those that the patterns select, whatever their database."""
    return keys.where(keys.matching(selection.patterns, selection.excluded))


def served(keys: KeyBatch, owned: OwnedKeyFilter | None) -> KeyBatch:
    return keys if owned is None else keys.where(owned.mask(keys))
