"""What `ctl cluster create` shows: the layout beforehand, then the cluster and how to use it.

Creation ends only when the cluster is healthy, so the status is always `ok`, even if `check` would warn about
the requested shape.
"""

import shlex
from collections.abc import Sequence
from pathlib import Path

from ctl.core.plan.proxy import proxy_urls
from ctl.core.render import json_output
from ctl.core.render.cluster import print_layout, print_status
from ctl.core.render.console import say, stderr, stdout
from ctl.membership.plan.create import Layout
from ctl.snapshot import ClusterSnapshot


def show_layout(layout: Layout) -> None:
    """Prints the layout to stderr, since it is part of the confirmation prompt, not of the result."""
    print_layout(stderr(), layout)


def show(snapshot: ClusterSnapshot, notes: Sequence[str] = (), *, as_json: bool) -> None:
    if as_json:
        say(json_output.text({**json_output.cluster(snapshot), "notes": notes}))
        return
    _print_cluster(snapshot)


def _print_cluster(snapshot: ClusterSnapshot) -> None:
    print_status(stdout(), snapshot, label="ok")


def show_local(
    snapshot: ClusterSnapshot,
    directory: Path,
    notes: Sequence[str],
    *,
    has_tls: bool,
    has_password: bool,
    named: bool,
    as_json: bool,
) -> None:
    """Shows a new local cluster and how to use it.

    `named`: later verbs need --dir.
    """
    if as_json:
        say(json_output.text({**json_output.cluster(snapshot), "directory": str(directory), "notes": notes}))
        return
    _print_cluster(snapshot)
    address = snapshot.primaries[0].address
    assert address is not None, "a local node has an address"
    direct = f"{'rediss' if has_tls else 'redis'}://{address}, with a cluster client"
    url = next(iter(proxy_urls(snapshot)), direct)
    if has_password:
        url = url.replace("://", "://default:PASSWORD@")
    applications = f"Applications:   {url}\n"
    if proxy_urls(snapshot) and snapshot.unsharded and not snapshot.is_one_shard:
        applications = f"Caches:         {url}\nQueues, locks:  {url}/1\n"
    where = f" --dir {shlex.quote(str(directory))}" if named else ""
    stdout().print(
        f"\nFiles and logs: {directory}\n"
        f"Connect:        ctl shell{where}\n"
        f"{applications}"
        f"Remove:         ctl cluster destroy{where}",
        soft_wrap=True,
    )
