"""Pages of the types whose items cannot be listed in order: probabilistic types and suggestions."""

from typing import Any

from ctl.dashboard.execute.keys.connection import pairs
from ctl.dashboard.execute.keys.session import RoutedKey
from ctl.dashboard.plan.notation import escape, parse_number, unescape
from ctl.dashboard.plan.value_page import PAGE_ROWS, PageRequest, ValuePage, plain_row

QUANTILES = ("0", "0.01", "0.1", "0.25", "0.5", "0.75", "0.9", "0.99", "0.999", "1")
RANKED_MAX = 10_000
"""The node sorts all items to list any, so more than these are listed only on request."""


def facts_of(info: list[Any]) -> dict[str, str]:
    """The strings and numbers in a reply like that of BF.INFO."""
    return {
        escape(name): escape(value) if isinstance(value, bytes) else str(value)
        for name, value in pairs(info)
        if isinstance(value, bytes | int)
    }


async def read_filter(family: str, key: RoutedKey, request: PageRequest) -> ValuePage:
    """`family` is BF or CF."""
    page = ValuePage(facts=facts_of(await key.call(f"{family}.INFO")))
    page.note = "A filter does not store its items, but you can test for one."
    if item := unescape(request.match):
        answer = "probably" if await key.call(f"{family}.EXISTS", item) else "no"
        page.columns, page.rows = ("Item", "Present"), [plain_row(item, answer)]
    return page


async def read_count_min(key: RoutedKey, request: PageRequest) -> ValuePage:
    page = ValuePage(facts=facts_of(await key.call("CMS.INFO")))
    page.note = "A sketch does not store its items, but you can ask for the count of one."
    if item := unescape(request.match):
        page.columns = ("Item", "Count, at most")
        page.rows = [plain_row(item, *await key.call("CMS.QUERY", item))]
    return page


async def read_top_k(key: RoutedKey, request: PageRequest) -> ValuePage:
    facts = facts_of(await key.call("TOPK.INFO"))
    if int(facts["k"]) > RANKED_MAX and not request.force:
        return ValuePage(facts=facts, note="The node can only send all items at once.", withheld=True)
    items = pairs(await key.call("TOPK.LIST", "WITHCOUNT"))
    start = parse_number(request.at, "the rank")
    end = start + PAGE_ROWS
    rows = [plain_row(*each) for each in items[start:end]]
    return ValuePage(("Item", "Estimated count"), rows, str(end) if end < len(items) else None, facts)


async def read_t_digest(key: RoutedKey, _request: PageRequest) -> ValuePage:
    values = await key.call("TDIGEST.QUANTILE", *QUANTILES)
    facts = facts_of(await key.call("TDIGEST.INFO"))
    rows = [plain_row(*each) for each in zip(QUANTILES, values, strict=True)]
    lasting = {name: facts[name] for name in ("Compression", "Observations")}  # reading changes the others
    return ValuePage(("Quantile", "Estimated value"), rows, facts=lasting)


async def read_suggestions(key: RoutedKey, request: PageRequest) -> ValuePage:
    if not (request.match or request.force) and await key.call("FT.SUGLEN") > RANKED_MAX:
        return ValuePage(note="Without a prefix, the node has to rank all suggestions.", withheld=True)
    found = await key.call("FT.SUGGET", unescape(request.match), "MAX", PAGE_ROWS) or []
    note = f"These are the best {PAGE_ROWS}. Enter a prefix to see others." if len(found) == PAGE_ROWS else ""
    return ValuePage(("Suggestion",), [plain_row(each) for each in found], note=note)
