from node.engine.keyspace.snapshot import Encoder
from node.formats.rdb.primitives import RdbDialect

class CommandEncoder(Encoder):
    def __init__(self, dialect: RdbDialect, hint: bytes = b"") -> None: ...
