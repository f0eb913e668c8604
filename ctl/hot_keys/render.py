"""Shows hot keys as a table and as JSON."""

from collections.abc import Sequence

from rich.console import Console
from rich.text import Text

from ctl.core.render.cluster import print_fitting
from ctl.core.render.formatting import memory
from ctl.core.render.json_output import Json
from ctl.core.render.terminal import verbatim
from ctl.hot_keys.plan import CostlyKey
from ctl.snapshot import ClusterSnapshot
from ctl.text import name_of


def print_costly_keys(console: Console, snapshot: ClusterSnapshot, keys: Sequence[CostlyKey]) -> None:
    """Prints the most expensive keys. A cost that the node did not report is left empty."""
    if not keys:
        console.print("No command touched a key meanwhile.")
        return
    rows = []
    for key in keys:
        node = snapshot.member(key.node_id)
        cpu = "" if key.cpu_percent is None else f"{key.cpu_percent:.2g} %"
        traffic = "" if key.bytes_per_s is None else f"{memory(round(key.bytes_per_s))}/s"
        name = node.name if node else key.node_id[:8]
        rows.append(
            [
                verbatim(name_of(key.name)),
                Text("?" if key.slot is None else str(key.slot)),
                Text(name),
                Text(cpu),
                Text(traffic),
            ]
        )
    print_fitting(console, ("Key", "Slot", "Node", "Core", "Traffic"), rows, droppable=("Slot",))


def key_document(snapshot: ClusterSnapshot, key: CostlyKey) -> dict[str, Json]:
    node = snapshot.member(key.node_id)
    return {
        "key": name_of(key.name),
        "slot": key.slot,
        "node": key.node_id,
        "address": str(node.address) if node and node.address else None,
        "cpu_percent": None if key.cpu_percent is None else round(key.cpu_percent, 3),
        "bytes_per_s": None if key.bytes_per_s is None else round(key.bytes_per_s),
    }
