from node.base.counters import Counters
from node.client.client import Client
from node.observe.call_costs import CallCosts
from node.observe.commandstats import CommandTimer
from node.observe.slot_counters import SlotCounters

class Observers:
    def __init__(
        self,
        stats: Counters,
        timing: CommandTimer,
        call_costs: CallCosts,
        slot_counters: SlotCounters,
        monitors: list[Client],
    ) -> None: ...
