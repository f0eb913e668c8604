from node.base.clock import Clock
from node.engine.keyspace.field_expiry import FieldExpiries
from node.search.documents import Documents
from node.search.languages import Stems
from node.search.reading import Source
from node.search.rules import Rules
from node.search.schema import Field, Schema
from node.search.terms import Terms

class Column:
    def __init__(self, field: Field, source: Source, store: object, number: int) -> None: ...

class Indexer:
    prefixes: tuple[bytes, ...]
    columns: list[Column]
    failures: dict[bytes, tuple[int, bytes, bytes]]
    field_expiries: FieldExpiries
    def __init__(
        self, schema: Schema, rules: Rules, stems: Stems, documents: Documents, missing: Terms, clock: Clock
    ) -> None: ...
    def update_some(self, keys: list[bytes]) -> None: ...
    def update(self, key: bytes) -> None: ...
