"""SLOWLOG, COMMANDLOG, LATENCY, ACL LOG, MEMORY, LASTSAVE and ROLE for the whole cluster.

Logs come from all nodes, since a replica has clients too, and may have been a primary. Figures about the data
come from the primaries.
"""

from collections import Counter, defaultdict
from itertools import accumulate

from node.observe.latency import LatencyEvent
from node.proxy.commands.survey import Survey, name_of, replies_of, sending, surveys
from node.proxy.forwarding.frames import elements, text
from node.proxy.sessions.gathering import ClusterClient, number_in
from node.proxy.sessions.handlers import gathers
from node.resp.encode import OK, Encoder, array, bulk, integer

_DEFAULT_COUNT = 10


def _double(frame: bytes) -> float:
    return float(text(frame) if frame.startswith(b"$") else frame[1:])


def _fields(frame: bytes) -> dict[bytes, bytes]:
    """The frames of a map by their names."""
    frames = elements(frame)
    return dict(zip(map(text, frames[::2]), frames[1::2], strict=True))


def _map(encoder: Encoder, fields: dict[bytes, bytes]) -> bytes:
    return encoder.map([(bulk(name), frame) for name, frame in fields.items()])


async def _entries(survey: Survey, argv: list[bytes]) -> list[bytes]:
    return [entry for reply in await survey.ask_everyone(argv) for entry in elements(reply)]


def _count(argv: list[bytes]) -> int:
    """The number of entries that a valid request asks for."""
    return int(argv[2]) if len(argv) > 2 else _DEFAULT_COUNT


@surveys(b"SLOWLOG|RESET", b"COMMANDLOG|RESET", b"MEMORY|PURGE")
async def _run_everywhere(survey: Survey, argv: list[bytes]) -> bytes:
    await survey.ask_everyone(argv)
    return OK


@surveys(b"SLOWLOG|LEN", b"COMMANDLOG|LEN")
async def _length(survey: Survey, argv: list[bytes]) -> bytes:
    return integer(sum(map(number_in, await survey.ask_everyone(argv))))


@surveys(b"SLOWLOG|GET", b"COMMANDLOG|GET")
async def _calls(survey: Survey, argv: list[bytes]) -> bytes:
    def time_of(entry: bytes) -> tuple[int, int]:
        entry_id, at_s, *_ = elements(entry)
        return number_in(at_s), number_in(entry_id)

    entries = sorted(await _entries(survey, argv), key=time_of, reverse=True)
    return array(entries if _count(argv) < 0 else entries[: _count(argv)])


@surveys(b"ACL|LOG")
async def _denials(survey: Survey, argv: list[bytes]) -> bytes:
    if argv[-1].upper() == b"RESET":
        return await _run_everywhere(survey, argv)
    entries = list(map(_fields, await _entries(survey, argv)))
    entries.sort(key=lambda entry: number_in(entry.get(b"timestamp-last-updated", b":0")), reverse=True)
    for entry in entries:
        if b"entry-id" in entry:  # each node counts from 0
            created_ms = number_in(entry[b"timestamp-created"])
            entry[b"entry-id"] = integer(created_ms * 1000 + number_in(entry[b"entry-id"]) % 1000)
    return array([_map(survey.encoder, entry) for entry in entries[: _count(argv)]])


@surveys(b"LATENCY|LATEST")
async def _latest_spikes(survey: Survey, argv: list[bytes]) -> bytes:
    events = defaultdict(list)
    for name, *numbers in map(elements, await _entries(survey, argv)):
        events[name].append(list(map(number_in, numbers)))
    latest = {name: [*max(rows)[:2], max(row[2] for row in rows)] for name, rows in events.items()}
    return array([array([name, *map(integer, numbers)]) for name, numbers in latest.items()])


@surveys(b"LATENCY|HISTORY")
async def _spikes(survey: Survey, argv: list[bytes]) -> bytes:
    event = LatencyEvent()
    for spike in sorted(list(map(number_in, elements(each))) for each in await _entries(survey, argv)):
        event.add(*spike)
    return array([array(list(map(integer, spike))) for spike in event.spikes])


@surveys(b"LATENCY|RESET")
async def _forget_spikes(survey: Survey, argv: list[bytes]) -> bytes:
    return max(await survey.ask_everyone(argv), key=number_in)


@gathers(b"LATENCY|HISTOGRAM")
async def _histograms(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    calls: dict[bytes, Counter[int]] = defaultdict(Counter)  # by command and bucket
    for reply in await cluster.ask_shards(argv):
        for name, about in _fields(reply).items():
            numbers, before = list(map(number_in, elements(_fields(about)[b"histogram_usec"]))), 0
            for bucket, count in zip(numbers[::2], numbers[1::2], strict=True):
                calls[name][bucket] += count - before
                before = count
    return _map(cluster.encoder, {name: _histogram(cluster.encoder, each) for name, each in calls.items()})


def _histogram(encoder: Encoder, calls: Counter[int]) -> bytes:
    buckets = sorted(calls)
    pairs = zip(map(integer, buckets), map(integer, accumulate(calls[each] for each in buckets)), strict=True)
    return _map(encoder, {b"calls": integer(calls.total()), b"histogram_usec": encoder.map(list(pairs))})


@surveys(b"LATENCY|DOCTOR", b"LATENCY|GRAPH", b"MEMORY|DOCTOR", b"MEMORY|MALLOC-STATS")
async def _reports(survey: Survey, argv: list[bytes]) -> bytes:
    """Joins the nodes' texts. If they differ, each is headed by its nodes."""
    answers = await survey.ask(survey.members, sending(argv))
    survey.require_all()
    answers = [each for each in answers if not each.reply.startswith(b"-ERR No samples")] or answers
    reports = {
        text(reply): b", ".join([name_of(each.member) for each in answers if each.reply == reply])
        for reply in replies_of(answers)
    }
    headed = [b"# %b\n%b\n" % (nodes, report.rstrip(b"\n")) for report, nodes in reports.items()]
    return survey.encoder.verbatim(b"\n".join(headed if len(reports) > 1 else reports))


@gathers(b"MEMORY|STATS")
async def _memory(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    encoder = cluster.encoder
    total = _added(encoder, await cluster.ask_shards(argv))

    def ratio(part: bytes, whole: bytes) -> float:
        return number_in(total[part]) / number_in(total[whole]) if number_in(total[whole]) else 0.0

    total[b"keys.bytes-per-key"] = integer(int(ratio(b"total.allocated", b"keys.count")))
    total[b"dataset.percentage"] = encoder.double(100 * ratio(b"dataset.bytes", b"total.allocated"))
    total[b"peak.percentage"] = encoder.double(100 * ratio(b"total.allocated", b"peak.allocated"))
    total[b"fragmentation"] = encoder.double(1 + ratio(b"fragmentation.bytes", b"allocator.allocated"))
    return _map(encoder, total)


def _added(encoder: Encoder, maps: list[bytes]) -> dict[bytes, bytes]:
    """Adds up the integers of nested maps. Of doubles it takes the highest."""
    columns = defaultdict(list)
    for each in maps:
        for name, frame in _fields(each).items():
            columns[name].append(frame)

    def add(frames: list[bytes]) -> bytes:
        if frames[0].startswith(b":"):
            return integer(sum(map(number_in, frames)))
        is_map = frames[0].startswith((b"*", b"%"))
        return _map(encoder, _added(encoder, frames)) if is_map else max(frames, key=_double)

    return {name: add(frames) for name, frames in columns.items()}


gathers(b"LASTSAVE")(ClusterClient.least_of_shards)


@gathers(b"ROLE")
async def _role(_cluster: ClusterClient, _argv: list[bytes]) -> bytes:
    return array([bulk(b"master"), integer(0), array([])])
