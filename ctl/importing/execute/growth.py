"""Finds the values that a short command may grow beyond the cluster's room.

One insertion can create or expand a filter, and a JSON path can repeat its argument any number of times. The
source has run the commands already, so its values show their effect. If that may not fit, the keys are
copied instead, which measures them. A copy after every insertion would cost too much.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from ctl.backup.plan.stream import Argv
from ctl.execute.dump_batches import Ask
from ctl.execute.slots.eviction_watch import GROWTH
from ctl.execute.slots.slot_move import Command
from ctl.importing.execute.target import LiveTarget
from node.resp.client import LinkError, Reply, ReplyError

GROWING = frozenset(
    b"bf.add bf.madd bf.insert bf.loadchunk cf.add cf.addnx cf.insert cf.insertnx cf.loadchunk tdigest.merge "
    b"json.set json.mset json.merge json.arrappend json.arrinsert json.strappend".split()
)
_MATCHES_SEVERAL = re.compile(rb"\*|\.\.|\[[^]]*[?:,]").search


async def outgrowing(target: LiveTarget, db: int, ask_source: Ask, commands: Iterable[Argv]) -> set[bytes]:
    """The keys to copy. They include those that the source no longer has, or does not measure."""
    if not (questions := dict(_size_questions(commands))):
        return set()
    try:
        theirs = await ask_source([*questions.values()])
    except (LinkError, ReplyError):
        return set(questions)  # copying them waits for the source, or reports this
    ours = await target.run(db, [target.slot_of(db, key) for key in questions], [*questions.values()])
    unknown: set[bytes] = set()
    growths: dict[bytes, int] = {}
    for key, new, old in zip(questions, map(_size_bytes, theirs), map(_size_bytes, ours), strict=True):
        if not new:
            unknown.add(key)
        elif new > old:
            growths[key] = new - old
    fits = not growths or await target.has_room_for(GROWTH * sum(growths.values()))
    return unknown if fits else unknown.union(growths)


def _size_questions(commands: Iterable[Argv]) -> Iterator[tuple[bytes, Command]]:
    for argv in commands:
        if (name := argv[0].lower()) not in GROWING:
            continue
        if not name.startswith(b"json."):
            yield argv[1], (name.partition(b".")[0] + b".info", argv[1])
            continue
        for at in range(1, len(argv) - 1, 3) if name == b"json.mset" else (1,):
            if _MATCHES_SEVERAL(argv[at + 1]):
                yield argv[at], ("MEMORY", "USAGE", argv[at])


def _size_bytes(reply: Reply) -> int:
    """0 if the key is missing, or the question was refused."""
    if isinstance(reply, list):
        fields = dict(zip(reply[::2], reply[1::2], strict=False))
        reply = fields.get(b"Size", fields.get(b"Memory usage"))
    return reply if isinstance(reply, int) else 0
