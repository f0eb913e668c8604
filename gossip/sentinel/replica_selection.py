"""Chooses the replica to promote. It must answer and have fresh data. Candidates rank by priority, then by
replication offset, then by run id, so that every sentinel would choose the same one.

Unlike in Redis, a server that has not synced since its start is promoted only on an operator's order, and as
the last resort. Its files may be of any age, and a primary that is merely slower to restart would copy them.

Source: https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel/, "Replica selection and
priority"
"""

from gossip.sentinel.model import Master, Replica, Role, SentinelState

_PINGS_UNANSWERED = 5
_INFOS_MISSED = 3
_DOWN_AFTERS = 10


def choose(state: SentinelState, master: Master, now_ms: int, *, ordered: bool = False) -> Replica | None:
    """The best replica, or None if none is suitable."""
    suitable = [each for each in master.replicas.values() if is_suitable(state, master, each, now_ms)]
    synced = [each for each in suitable if each.synced_run_id == each.run_id]
    awaits_primary = not ordered and master.role_reported is Role.MASTER
    if awaits_primary or (ordered and master.is_down and synced):
        suitable = synced
    return min(suitable, key=lambda each: _rank(master, each), default=None)


def _rank(master: Master, replica: Replica) -> tuple[int, int, bool, bool, bool, str]:
    """Among equals, prefers the replica that a demoted primary follows: one that has loaded an AOF reports
    the same offset as an empty one. Then one that is already a primary, to complete an unfinished failover.
    """
    followed = master.role_reported is Role.REPLICA and master.follows == replica.address
    promoted = replica.role_reported is Role.MASTER
    return replica.priority, -replica.offset, not followed, not promoted, not replica.run_id, replica.run_id


def is_suitable(state: SentinelState, master: Master, replica: Replica, now_ms: int) -> bool:
    link, periods = replica.link, state.periods
    if replica.is_down or not link.is_open or replica.priority == 0:
        return False
    if replica.was_master and master.role_reported is Role.MASTER:
        return False  # a former primary that came back lacks its successor's writes
    if now_ms - link.ok_ms > _PINGS_UNANSWERED * periods.ping_period:
        return False
    news_ms = (
        _PINGS_UNANSWERED * periods.ping_period if master.is_down else _INFOS_MISSED * periods.info_period
    )
    if not replica.info_ms or now_ms - replica.info_ms > news_ms:
        return False
    stale_ms = _DOWN_AFTERS * master.settings.down_after_ms
    if master.is_down:
        stale_ms += now_ms - master.sdown_ms
    return replica.link_down_ms <= stale_ms
