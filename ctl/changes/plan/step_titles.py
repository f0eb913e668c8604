"""Human-readable titles for the steps of a change."""

from ctl.access.plan.passwords import AddPassword, AwaitLogins, DropPasswords
from ctl.changes.plan.change import (
    Attach,
    Configure,
    CopyUsers,
    Failover,
    Join,
    Leave,
    Move,
    Pause,
    Restart,
    Roster,
    SetVoters,
    Start,
    Step,
    Stop,
    TrialStart,
)
from ctl.health.plan.findings.finding import count
from ctl.repair.plan.repairs import AssignSlots, BumpEpoch, Meet, Rejoin
from ctl.text import listed, shortened

SECRETS = ("requirepass", "masterauth", "primaryauth", "tls-key-file-pass", "tls-client-key-file-pass")


def step_title(step: Step, roster: Roster) -> str:
    """One line, in the imperative: `move 120 slots from 10.0.0.1:7000 to 10.0.0.2:7001`."""
    match step:
        case Move():
            number = len(step.slots)
            many = f"slot {step.slots}" if number == 1 else count(number, "slot")
            return f"move {many} from {roster.name(step.source)} to {roster.name(step.target)}"
        case Start():
            return f"start a node at {step.address}" + (f" in zone {step.zone}" if step.zone else "")
        case Stop():
            return f"stop the node at {step.address}" + (" and remove its files" if step.remove else "")
        case CopyUsers():
            return f"give {step.address} the ACL users of the others: {', '.join(step.users)}"
        case Join():
            return f"join {step.address}"
        case Leave():
            return f"have every node forget {roster.name(step.node) if step.node else step.address}"
        case Attach():
            who = roster.name(step.node) if step.node else str(step.address)
            return f"make {who} a replica of {roster.name(step.primary)}"
        case Failover(node):
            return f"promote {roster.name(node)} by a planned failover"
        case SetVoters(voters, _, address):
            named = sorted(map(roster.name, voters)) + ([str(address)] if address else [])
            return f"make {', '.join(named) or 'the primaries with slots'} the voters"
        case TrialStart(server, name, nodes):
            shards = {roster.primary_of(node) for node in nodes}
            return f"try {name or server[0]} with the settings and data of {count(len(shards), 'shard')}"
        case Restart():
            program = step.after or (step.server[0] if step.server else "the version installed there")
            return f"restart {roster.name(step.node)} with {program}"
        case AssignSlots(owner, slots, keys):
            moved = f", moving {count(keys, 'key')} there" if keys else ""
            return f"settle {count(len(slots), 'slot')} on {roster.name(owner)}{moved}: {shortened(slots, 4)}"
        case BumpEpoch(node):
            return f"give {roster.name(node)} a new config epoch"
        case Meet(node, other):
            return f"introduce {roster.name(other)} to {roster.name(node)}"
        case Rejoin(nodes):
            where = "its new address" if len(nodes) == 1 else "their new addresses"
            return f"introduce {listed(map(roster.name, nodes))} at {where}"
        case AddPassword(user):
            return f"add the new password of {user} beside the old one"
        case Pause(reached):
            return f"pause for your clients: {reached}"
        case AwaitLogins():
            return "wait until no client uses the old password"
        case DropPasswords():
            return "remove the old password"
        case _:
            assert isinstance(step, Configure), step
            values = (f"{name} {shown_value(name, value)!r}" for name, value in step.values.items())
            rewrite = ", and write it to their files" if step.rewrite else ""
            return f"set {', '.join(values)} on {count(len(step.before), 'node')}{rewrite}"


def shown_value(name: str, value: str) -> str:
    """A directive's value for display, with passwords masked."""
    return "***" if name.lower() in SECRETS and value else value
