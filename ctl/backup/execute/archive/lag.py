"""Tells the nodes how far the archive reaches. They compute its lag, which therefore grows if ctl dies."""

from collections.abc import Callable, Iterable

import trio

from ctl.backup.plan.backup import ARCHIVED_UNTIL
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.snapshot import Address
from node.resp.client import LinkError, ReplyError

INTERVAL_S = 0.5
REFUSED_INTERVAL_S = 600.0
"""Other servers lack the directive, and count each attempt as an error."""


async def report_lag_forever(
    credentials: Credentials,
    nodes: Callable[[], Iterable[Address]],
    archived_until_ms: Callable[[], int],
    warn: Callable[[str], None],
) -> None:
    """A node that is slow or down delays no other. `warn` is called for a node that denies permission."""
    busy: set[Address] = set()

    async def report(node: Address) -> None:
        try:
            await fleet.call(node, "CONFIG", "SET", ARCHIVED_UNTIL, archived_until_ms())
        except ReplyError as error:
            if error.code in ("NOPERM", "NOAUTH"):
                warn(f"{node} refused to record the archive's lag: {error.text}")
            if error.code in ("NOPERM", "NOAUTH") or "unknown" in error.text.lower():
                await trio.sleep(REFUSED_INTERVAL_S)
        except LinkError:
            return  # this node is down; the others have the record
        finally:
            busy.remove(node)

    async with Fleet(credentials) as fleet, trio.open_nursery() as nursery:
        while True:
            current = set(nodes())
            await fleet.retain(current | busy)
            for node in current - busy:
                busy.add(node)
                nursery.start_soon(report, node)
            await trio.sleep(INTERVAL_S)
