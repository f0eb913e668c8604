"""A time series: pages of its samples, and a plot that the node aggregates a slice at a time."""

from dataclasses import dataclass

from ctl.dashboard.execute.keys.connection import pairs
from ctl.dashboard.execute.keys.session import RoutedKey
from ctl.dashboard.execute.keys.summaries import facts_of
from ctl.dashboard.plan.notation import parse_number
from ctl.dashboard.plan.value_page import PAGE_ROWS, PageRequest, Table, ValuePage, element_row, plain_row

BUCKETS = 400
SLICE_SAMPLES = 200_000
FACTS = ("totalSamples", "firstTimestamp", "lastTimestamp", "retentionTime", "duplicatePolicy", "sourceKey")


@dataclass(frozen=True, slots=True)
class PlotSlice:
    """`points` has the start, minimum, average and maximum of buckets. `next` is the next bucket's number."""

    bucket_ms: int
    points: list[list[str]]
    next: str | None


async def read_series(key: RoutedKey, request: PageRequest) -> ValuePage:
    """The newest samples come first."""
    info = await key.call("TS.INFO")
    end = parse_number(request.at, "the timestamp") if request.at else "+"
    found = await key.call("TS.REVRANGE", "-", end, "COUNT", PAGE_ROWS + 1)
    rows = [element_row(b"%d" % sample[0], sample, [sample]) for sample in found[:PAGE_ROWS]]
    page = ValuePage(("Timestamp", "Value"), rows, str(found[-1][0]) if len(found) > PAGE_ROWS else None)
    page.facts = {name: value for name, value in facts_of(info).items() if name in FACTS}
    fields = dict(pairs(info))
    for title, columns, listed in (
        ("Labels", ("Label", "Value"), fields[b"labels"]),
        ("Compaction rules", ("Destination", "Bucket (ms)", "Aggregator"), fields[b"rules"]),
    ):
        if listed:
            page.tables.append(Table(title, columns, [plain_row(*each[: len(columns)]) for each in listed]))
    return page


async def read_plot(key: RoutedKey, first_ms: int, last_ms: int, bucket: int) -> PlotSlice:
    """The slice of a plot that starts with `bucket`. Its width assumes that samples are evenly spread."""
    samples = int(facts_of(await key.call("TS.INFO"))["totalSamples"])
    bucket_ms = max(0, last_ms - first_ms) // BUCKETS + 1
    following = bucket + max(1, BUCKETS * SLICE_SAMPLES // max(1, samples))
    start, end = first_ms + bucket * bucket_ms, min(last_ms, first_ms + following * bucket_ms - 1)
    columns = [
        dict(await key.call("TS.RANGE", start, end, "ALIGN", first_ms, "AGGREGATION", name, bucket_ms))
        for name in ("min", "avg", "max")
    ]
    times = [time for time in columns[0] if all(time in column for column in columns)]
    points = [[str(time), *(column[time].decode() for column in columns)] for time in times]
    return PlotSlice(bucket_ms, points, str(following) if end < last_ms else None)
