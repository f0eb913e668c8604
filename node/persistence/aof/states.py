"""The states of an append-only file and their transitions.

| state    | the files                        | changes go                 | a rewrite makes                 |
|----------|----------------------------------|----------------------------|---------------------------------|
| OFF      | old ones, if any                 | nowhere                    | a base, on request              |
| STARTING | nothing on disk holds the data   | to a temporary file, once  | the first base                  |
|          |                                  | the rewrite has started    |                                 |
| ON       | base and increments hold it all  | to the last increment      | a base that replaces all that   |
|          |                                  |                            | was written before its start    |

A failed rewrite does not change the state; in STARTING it is retried.
"""

from collections.abc import Mapping
from enum import Enum


class AofState(Enum):
    OFF = "off"
    STARTING = "starting"
    ON = "on"


class AofEvent(Enum):
    LOADED = "the node has started with its files, or has made the first ones"
    SWITCHED_ON = "CONFIG SET appendonly yes"
    SWITCHED_OFF = "CONFIG SET appendonly no, or there was no starting"
    REWRITTEN = "a rewrite's base is in place"
    DATA_REPLACED = "another data set took the place of the one that the files hold, or their sync failed"


NEXT: Mapping[AofState, Mapping[AofEvent, AofState]] = {
    AofState.OFF: {
        AofEvent.LOADED: AofState.ON,
        AofEvent.SWITCHED_ON: AofState.STARTING,
        AofEvent.SWITCHED_OFF: AofState.OFF,
        AofEvent.REWRITTEN: AofState.OFF,
        AofEvent.DATA_REPLACED: AofState.OFF,
    },
    AofState.STARTING: {
        AofEvent.SWITCHED_ON: AofState.STARTING,
        AofEvent.SWITCHED_OFF: AofState.OFF,
        AofEvent.REWRITTEN: AofState.ON,
        AofEvent.DATA_REPLACED: AofState.STARTING,
    },
    AofState.ON: {
        AofEvent.SWITCHED_ON: AofState.ON,
        AofEvent.SWITCHED_OFF: AofState.OFF,
        AofEvent.REWRITTEN: AofState.ON,
        AofEvent.DATA_REPLACED: AofState.STARTING,
    },
}
"""LOADED happens once, while the AOF is off."""
