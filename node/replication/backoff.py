"""How long a replica waits before it reconnects to its primary.

- After a stable link: not at all.
- While the primary is unreachable: 0.1 s, doubling up to 1 s, so that a restarted primary is found soon.
  While it refuses us, or the link breaks during a snapshot: up to 8 s.
- After unusable data (a stream that cannot be followed, or a snapshot that cannot be read): 0.1 s at first,
  then 1 s, doubling up to 5 minutes, because each try costs the primary a whole snapshot. The first try is
  likely to help: the next snapshot contains the effect of a command that is unknown here. If an application
  keeps using that command, no snapshot helps for long. Ten minutes without such data reset the back-off.
"""

import math

UNREACHABLE_S = 1.0
REFUSED_S = 8.0
_FIRST_S = 0.1
_USELESS_FIRST_S = 1.0
_USELESS_S = 300.0
_FORGOTTEN_AFTER_S = 600.0


class ReconnectBackoff:
    """The back-off for reconnecting to one primary. Each method is named after how the last attempt ended,
    and returns the pause in seconds.
    """

    def __init__(self) -> None:
        self._pause_s = 0.0
        self._useless_pause_s = 0.0
        self._useless_at_s = -math.inf

    def after_link(self, *, held: bool, longest_s: float) -> float:
        self._pause_s = 0.0 if held else min(max(_FIRST_S, 2 * self._pause_s), longest_s)
        return self._pause_s

    def after_useless_data(self, now_s: float) -> float:
        if now_s - self._useless_at_s > _FORGOTTEN_AFTER_S:
            self._useless_pause_s = _FIRST_S
        else:
            self._useless_pause_s = min(max(_USELESS_FIRST_S, 2 * self._useless_pause_s), _USELESS_S)
        self._useless_at_s = now_s
        return self._useless_pause_s
