from node.base.counters import Counters
from node.client.client import Client
from node.observe.closer_look import CloserLook
from node.observe.commandstats import Timing
from node.observe.slot_counters import SlotCounters

class Observers:
    def __init__(
        self,
        stats: Counters,
        timing: Timing,
        closer_look: CloserLook,
        slot_counters: SlotCounters,
        monitors: dict[int, Client],
    ) -> None: ...
