from collections.abc import Callable

from node.base.timetable import Timetable
from node.cluster.link import BusLink, Traffic
from node.dispatch.propagation import TurnWriter

class Publisher(TurnWriter):
    is_stale: bool
    def __init__(
        self,
        traffic: Traffic,
        timers: Timetable,
        find_recipients: Callable[[], tuple[dict[BusLink, bool], list[BusLink], bytes]],
    ) -> None: ...
