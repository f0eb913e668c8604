"""What autopilots report and what stops them, and how both are encoded for the nodes.

Each record is JSON, percent-encoded so that it is valid as a connection's name and as an ACL key pattern. Any
client can name its connection, so decoding checks every field, and escapes and shortens all text.
Times are Unix seconds on the writer's clock.
"""

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime
from typing import Any, Literal, get_args
from urllib.parse import quote, unquote

from ctl.text import one_line

type State = Literal["settled", "acting", "waiting", "blocked", "paused"]
type Outcome = Literal["running", "done", "failed"]

ACTIONS_MAX = 10
TEXT_MAX = 400
TIME_MAX_S = 1e11
_MALFORMED = (ValueError, KeyError, TypeError, RecursionError)


@dataclass(frozen=True, slots=True)
class Action:
    """A change that an autopilot started at `at_s`. `error` says why it failed."""

    at_s: float
    title: str
    reason: str
    outcome: Outcome = "running"
    error: str = ""


@dataclass(frozen=True, slots=True)
class Report:
    """The state of one running autopilot. `hint` is for the operator; `actions` are oldest first."""

    who: str
    state: State
    reason: str
    hint: str = ""
    actions: tuple[Action, ...] = ()
    spares: tuple[str, ...] = ()  # addresses

    def in_state(self, state: State, reason: str, hint: str = "") -> Report:
        return replace(self, state=state, reason=reason, hint=hint)

    def started(self, title: str, reason: str, at_s: float) -> Report:
        """Adds a running action, and drops the oldest if there are too many."""
        actions = (*self.actions, Action(at_s, title, reason))[-ACTIONS_MAX:]
        return replace(self.in_state("acting", reason), actions=actions)

    def finished(self, error: str = "") -> Report:
        """Records the outcome of the latest action."""
        *earlier, last = self.actions
        return replace(
            self, actions=(*earlier, replace(last, outcome="failed" if error else "done", error=error))
        )


@dataclass(frozen=True, slots=True)
class Hold:
    """A running ctl that keeps autopilots from acting. `purpose` is a noun phrase, such as `a drill`."""

    who: str
    purpose: str

    def __str__(self) -> str:
        return f"{self.who} is running {self.purpose}"


@dataclass(frozen=True, slots=True, order=True)
class PauseRecord:
    """An operator's pause or resume. The highest `version` applies, and a pause wins a tie."""

    version: int
    paused: bool
    who: str
    at_s: float

    def __str__(self) -> str:
        return f"{'paused' if self.paused else 'resumed'} by {self.who} at {utc_time(self.at_s)}"


@dataclass(frozen=True, slots=True)
class AutopilotStatus:
    """The running autopilots, and the pause if one applies. False if there is neither."""

    reports: tuple[Report, ...] = ()
    pause: PauseRecord | None = None

    def __bool__(self) -> bool:
        return bool(self.reports or self.pause)

    @property
    def actions(self) -> list[Action]:
        """The latest actions of all autopilots, oldest first."""
        actions = (action for report in self.reports for action in report.actions)
        return sorted(actions, key=lambda action: action.at_s)[-ACTIONS_MAX:]


def utc_time(at_s: float) -> str:
    return f"{datetime.fromtimestamp(at_s, UTC):%Y-%m-%d %H:%M:%S} UTC"


def latest(records: Iterable[PauseRecord | None]) -> PauseRecord | None:
    return max(filter(None, records), default=None)


def next_record(known: PauseRecord | None, who: str, now_s: float, *, paused: bool) -> PauseRecord:
    """A record that overrides `known` whatever the clocks say, and earlier ones on unreachable nodes."""
    return PauseRecord(max(known.version + 1 if known else 0, int(now_s * 1000)), paused, who, now_s)


def encode(record: Report | Hold | PauseRecord) -> str:
    def fields(pairs: list[tuple[str, object]]) -> dict[str, object]:
        return {name: _text(value) if isinstance(value, str) else value for name, value in pairs}

    return quote(json.dumps(asdict(record, dict_factory=fields), separators=(",", ":")), safe=":,@")


def parse_report(text: str) -> Report | None:
    """Decodes a report; None if it is malformed."""
    try:
        fields = json.loads(unquote(text))
        actions = tuple(map(_action, fields["actions"][-ACTIONS_MAX:]))
        state = _one_of(State, fields["state"])
        who, reason, hint = (_text(fields[name]) for name in ("who", "reason", "hint"))
        spares = tuple(map(_text, fields.get("spares", [])[:]))  # only a sequence can be sliced
        return Report(who, state, reason, hint, actions, spares)
    except _MALFORMED:
        return None


def parse_hold(text: str) -> Hold | None:
    """Decodes a hold; None if it is malformed."""
    try:
        fields = json.loads(unquote(text))
        return Hold(_text(fields["who"]), _text(fields["purpose"]))
    except _MALFORMED:
        return None


def parse_pause(text: str) -> PauseRecord | None:
    """Decodes a pause or a resume; None if it is malformed."""
    try:
        match json.loads(unquote(text)):
            case {"version": int(version), "paused": bool(paused), "who": who, "at_s": at_s}:
                return PauseRecord(version, paused, _text(who), _time(at_s))
            case _:
                return None
    except _MALFORMED:
        return None


def _action(fields: Any) -> Action:
    title, reason, error = (_text(fields[name]) for name in ("title", "reason", "error"))
    return Action(_time(fields["at_s"]), title, reason, _one_of(Outcome, fields["outcome"]), error)


def _one_of(choices: Any, value: object) -> Any:
    if value not in get_args(choices.__value__):
        raise ValueError(value)
    return value


def _text(value: object) -> str:
    if not isinstance(value, str):
        raise TypeError(value)
    text = one_line(value)
    return text if len(text) <= TEXT_MAX else text[: TEXT_MAX - 1] + "…"


def _time(value: object) -> float:
    if not isinstance(value, int | float) or not 0 <= value < TIME_MAX_S:
        raise ValueError(value)
    return value
