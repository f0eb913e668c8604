"""Changes of the catalog in the replication stream."""

from types import SimpleNamespace

from contexts import make_context
from node.formats.rdb.foreign import CATALOG
from node.search.catalog.catalog import WORD, Catalog, decode
from node.search.catalog.feed import CatalogFeed


def test_changes_wait_for_a_pause_and_a_new_history_gets_all() -> None:
    search = SimpleNamespace(dictionaries={}, open_catalog=lambda: catalog)
    catalog, fed = Catalog(search, remembers_removals=True), []
    stream = SimpleNamespace(is_produced=True, replid=b"first", feed_bare=fed.append)
    primary = SimpleNamespace(offset_held=False, flush=lambda: None)
    context = make_context(timers=SimpleNamespace(after=lambda _ms, _callback: None))
    feed = CatalogFeed(context, search, SimpleNamespace(stream=stream, primary=primary))

    def sent_after(*words: bytes) -> list[bytes]:
        fed.clear()
        feed.add(catalog.merge([catalog.made((WORD, b"dictionary", word), (), 1) for word in words]))
        feed.send()
        return [entry.key[2] for _, data in fed for entry in decode(data.removeprefix(CATALOG))[0]]

    assert sent_after(b"a") == [b"a"]
    primary.offset_held = True
    assert sent_after(b"b") == []
    primary.offset_held = False
    assert sent_after() == [b"b"]
    stream.is_produced = False
    assert sent_after(b"c") == []
    stream.is_produced, stream.replid = True, b"promoted"
    assert sent_after() == [b"a", b"b", b"c"]
