from enum import IntEnum

class Mode(IntEnum):
    OFF = 0
    LOADED = 1
    ALL = 2
    FORCED = 3

def set_mode(mode: Mode, databases: int) -> None: ...
def forget_dictionary(db: int) -> None: ...
def swap_dictionaries(first: int, second: int) -> None: ...
