"""How a cluster may differ from one server during a round. Outside these cases it may not differ at all."""

from enum import Flag, auto


class Effects(Flag):
    NONE = 0
    DISCONNECTS = auto()
    """A node exits, so its clients lose their connections and the replies that they were waiting for."""
    REROUTES = auto()
    """A slot gets another primary. Messages may be reordered, and a watched transaction may abort."""
    SPLITS_SLOTS = auto()
    """Keys move one by one. A request for several keys may get TRYAGAIN."""
    REFUSES = auto()
    """A fault: requests may be refused, or be left unconfirmed."""
    ISOLATES = auto()
    """A primary may be replaced without knowing it, and in a cache then serves stale reads."""
    LOSES = auto()
    """Acknowledged writes may be lost. Never in the durable mode."""
    LOSES_REPLICATED = auto()
    """So may writes that WAIT has confirmed. Never in the durable mode."""

    FAULT = DISCONNECTS | REROUTES | REFUSES
    ANY_LOSS = LOSES | LOSES_REPLICATED

    @property
    def is_fault(self) -> bool:
        return Effects.REFUSES in self

    def allow_refusal(self, code: bytes) -> bool:
        return self.is_fault or (code == b"TRYAGAIN" and Effects.SPLITS_SLOTS in self)
