"""What `ctl cluster voters` shows."""

from rich.console import Console
from rich.text import Text

from ctl.core.render.cluster import print_fitting
from ctl.core.render.formatting import plural, state_of
from ctl.membership.plan.placement import location_of
from ctl.snapshot import ClusterSnapshot, majority_of, role_of


def print_voters(console: Console, snapshot: ClusterSnapshot) -> None:
    """Prints the rule, and a line for each voter."""
    voters, *following = snapshot.electorates
    rule = f"Redis's rule: {plural(len(voters), 'primary')} with slots"
    parts = [
        plural(len(voters), "named voter") if snapshot.named_voters else rule,
        f"a majority is {majority_of(voters)}",
        *(f"changing to {', '.join(m.name for m in snapshot.voters if m.node_id in to)}" for to in following),
    ]
    console.print(Text(" · ".join(parts)))
    rows = [(m.name, role_of(snapshot, m), state_of(m), location_of(m).zone) for m in snapshot.voters]
    columns = ("Node", "Role", "State", *(["Zone"] if any(row[-1] for row in rows) else []))
    if rows:
        print_fitting(console, columns, [[Text(cell) for cell in row[: len(columns)]] for row in rows])
