"""Compares the defaults of new filters, time series and streams, on which propagated commands depend."""

from collections.abc import Sequence
from contextlib import suppress

from ctl.backup.plan.backup import TYPE_DEFAULTS
from ctl.core.execute.connect.call import call_each
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.errors import CtlError
from ctl.snapshot import Address


async def check_defaults(
    credentials: Credentials, sources: Sequence[Address], fleet: Fleet, targets: Sequence[Address]
) -> bool:
    """Compares the defaults of both sides, and returns whether both have reported some.

    Raises CtlError if they differ. A node that does not report a directive is not compared.
    """
    async with Fleet(credentials) as source_fleet:
        theirs = await _settings(source_fleet, sources)
    ours = await _settings(fleet, targets)
    for name, value in sorted(ours):
        for other in (each for its_name, each in theirs if its_name == name and each != value):
            raise CtlError(
                f"{name} is '{other}' on the source and '{value}' in the cluster, so new keys would differ",
                "Give it the same value on both sides with CONFIG SET.",
            )
    return bool(theirs and ours)


async def defaults_of(fleet: Fleet, nodes: Sequence[Address]) -> dict[str, str]:
    """The cluster's defaults for new values, with which a file's commands are replayed."""
    return dict(sorted(await _settings(fleet, nodes)))


async def _settings(fleet: Fleet, nodes: Sequence[Address]) -> set[tuple[str, str]]:
    found: set[tuple[str, str]] = set()
    for answer in await call_each(fleet, nodes, ("CONFIG", "GET", *TYPE_DEFAULTS, "stream-idmp-*")):
        if isinstance(answer.reply, list):
            texts = [_normalized(each) for each in answer.reply]
            found.update(zip(texts[::2], texts[1::2], strict=True))
    return found


def _normalized(reply: object) -> str:
    text = reply.decode(errors="replace").lower() if isinstance(reply, bytes) else ""
    with suppress(ValueError):
        return f"{float(text):.15g}"
    return text
