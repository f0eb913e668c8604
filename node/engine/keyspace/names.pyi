from collections.abc import Callable, Iterator

from node.engine.keyspace.database import Keyspace
from node.engine.keyspace.partition import Table

def name_batches(
    get_table: Callable[[], Table | None], count: int, on_uncopied: Callable[[memoryview], None] | None = None
) -> Iterator[list[bytes]]: ...
def free_uncopied(db: Keyspace, name: bytes | memoryview) -> None: ...
def name_bytes(table: Table) -> int: ...
