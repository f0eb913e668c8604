"""Makes primaries track their most expensive keys for a while, and collects the results.

HOTKEYS exists in Redis 8.6 and Shoal; other nodes are skipped. A node runs one tracking session at a time. If
another client has one running, ctl reads its results so far and does not stop it.

Source: https://redis.io/commands/hotkeys-get/
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

import trio

from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.hot_keys.plan import CostlyKey
from ctl.snapshot import Address, Member, NodeView, keys_by_database
from node.resp.client import LinkError, Reply, ReplyError

PASSING_MS = 5000
"""The results of a session shorter than this are assumed to be no longer wanted."""
CLEANED_UP_WITHIN_S = 2.0


async def track(
    fleet: Fleet,
    members: Iterable[Member],
    *,
    duration_s: int,
    most: int,
    sample_ratio: int = 1,
    keep_others: bool = False,
) -> dict[str, tuple[CostlyKey, ...]]:
    """Up to `most` keys per metric, by node id, from the `members` that support tracking. With `keep_others`,
    skips nodes that still hold the results of a longer session.
    """
    found: dict[str, tuple[CostlyKey, ...]] = {}

    async def one(member: Member, address: Address) -> None:
        try:
            before = _fields((await fleet.pipeline(address, [("HOTKEYS", "GET")]))[0])
            if before is None or (keep_others and _is_of_another(before)):
                return
            if not before.get(b"tracking-active"):
                begin = ("HOTKEYS", "START", "METRICS", 2, "CPU", "NET", "COUNT", most)
                how = ("DURATION", duration_s + 1, "SAMPLE", sample_ratio)  # so it ends even without us
                [refused] = await fleet.pipeline(address, [(*begin, *how)])
                if isinstance(refused, ReplyError):
                    return
                before = await _wait_and_end(fleet, address, duration_s)
            elif any(b"commands-selected-slots" in name for name in before):
                return  # another client's session, for only some slots
            if not before:  # the node has restarted, or another client has reset the session
                return
            keys = _costs(member.node_id, before)
            if member.view is not None and member.view.unsharded:
                keys = await _with_databases(fleet, member.view, keys)
            found[member.node_id] = keys
        except LinkError:
            return  # `check` reports unreachable nodes

    await concurrently(partial(one, member, member.address) for member in members if member.address)
    return found


async def _with_databases(fleet: Fleet, view: NodeView, keys: Sequence[CostlyKey]) -> tuple[CostlyKey, ...]:
    """HOTKEYS names no databases, so the keys are looked up in the unsharded ones. Raises LinkError."""
    homes = {key.name: 0 for key in keys if key.slot is not None and key.slot in view.myself.slots}
    for db in keys_by_database(view.info).keys() & view.unsharded if keys else ():
        with suppress(ReplyError):  # this user may not select it
            replies = await fleet.pipeline(view.address, [("EXISTS", key.name) for key in keys], db=db)
            homes |= {key.name: db for key, reply in zip(keys, replies, strict=True) if reply == 1}
    return tuple(replace(key, db=homes.get(key.name)) for key in keys)


async def _wait_and_end(fleet: Fleet, address: Address, duration_s: int) -> dict[bytes, Reply] | None:
    """Waits and reads the results. Frees the node's tracking memory, even if we are cancelled."""
    try:
        await trio.sleep(duration_s)
        return _fields((await fleet.pipeline(address, [("HOTKEYS", "GET")]))[0])
    finally:
        with trio.move_on_after(CLEANED_UP_WITHIN_S, shield=True):
            await fleet.pipeline(address, [("HOTKEYS", "STOP"), ("HOTKEYS", "RESET")])


def _fields(reply: Reply) -> dict[bytes, Reply] | None:
    """Parses a reply to HOTKEYS GET: empty if nothing was tracked, None if the node cannot track."""
    match reply:
        case ReplyError():
            return None
        case [[*pairs]]:
            return {name: value for name, value in _pairs(pairs) if isinstance(name, bytes)}
        case _:
            return {}


def _pairs(flat: list[Reply]) -> Iterable[tuple[Reply, Reply]]:
    return zip(flat[::2], flat[1::2], strict=False)


def _is_of_another(fields: Mapping[bytes, Reply]) -> bool:
    """Whether these are the results of a finished session that was longer than ours are."""
    return not fields.get(b"tracking-active") and _int(fields, b"collection-duration-ms") > PASSING_MS


def _costs(node_id: str, fields: Mapping[bytes, Reply]) -> tuple[CostlyKey, ...]:
    """The rates, scaled up to the whole traffic if only a sample was tracked."""
    elapsed_s = max(1, _int(fields, b"collection-duration-ms")) / 1000
    scale = max(1, _int(fields, b"sample-ratio")) / elapsed_s
    by_time, by_bytes = _weights(fields, b"by-cpu-time-us"), _weights(fields, b"by-net-bytes")
    return tuple(
        CostlyKey(
            node_id,
            key,
            cpu_percent=by_time[key] * scale / 1e4 if key in by_time else None,
            bytes_per_s=by_bytes[key] * scale if key in by_bytes else None,
        )
        for key in dict.fromkeys((*by_time, *by_bytes))
    )


def _weights(fields: Mapping[bytes, Reply], name: bytes) -> dict[bytes, int]:
    listed = fields.get(name)
    pairs = _pairs(listed) if isinstance(listed, list) else ()
    return {key: weight for key, weight in pairs if isinstance(key, bytes) and isinstance(weight, int)}


def _int(fields: Mapping[bytes, Reply], name: bytes) -> int:
    value = fields.get(name)
    return value if isinstance(value, int) else 0
