from node.engine.keyspace.partition import Table

ITEMS_PER_COMMAND: int

class KeyCommands:
    goes_on: bool

    def __init__(self, table: Table) -> None: ...
    def step(self, bytes_max: int) -> tuple[bytes, int, bytes | None]: ...
