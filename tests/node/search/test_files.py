"""node/search/files.py runs in nodes of 0.7. test_upgrade_from_release.py has the real ones, where built."""

from __future__ import annotations

from types import SimpleNamespace

from node.formats.rdb.foreign import AFTER_KEYS, BEFORE_KEYS, CATALOG
from node.search.files import saved_records, take_records


def test_a_snapshot_has_the_definitions(node, client):
    client.call("FT.CREATE", "books", "SCHEMA", "title", "TEXT")
    writer = SimpleNamespace(aux=lambda name, value: SimpleNamespace(name=name, value=b"".join(value)))
    records = [
        each for when in (BEFORE_KEYS, AFTER_KEYS) for each in saved_records(node.search, writer, when, False)
    ]
    assert [record.name for record in records] == [CATALOG]
    client.call("FT.CREATE", "later", "SCHEMA", "title", "TEXT")
    take_records(node.search, records, None)
    assert client.call("FT._LIST") == [b"books"]
