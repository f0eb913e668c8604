"""The modules that run in nodes of 0.7. test_upgrade_from_release.py has the real nodes, where built."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio

from node.base.errors import CommandError
from node.formats.rdb.foreign import AFTER_KEYS, BEFORE_KEYS, CATALOG
from node.scripting.reach import keeps_to_declared_keys
from node.search.changing import Change
from node.search.exchange import Exchange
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


def test_a_change_of_a_definition_is_refused():
    with pytest.raises(CommandError, match="Restart the node"):
        Change(b"FT.CREATE", None, None, None, None, [])


def test_definitions_are_not_exchanged():
    exchange = Exchange(*[None] * 7)
    exchange.received("sender", b"payload")
    with pytest.raises(CommandError, match="Restart the node"):
        trio.run(exchange.round)


def test_scripts_run_alone():
    assert not keeps_to_declared_keys(b"return 1", None)
