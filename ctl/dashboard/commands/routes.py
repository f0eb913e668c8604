"""The routes of the dashboard's server: the page's files, a stream of cluster samples, changes and keys."""

import json
import time
from collections.abc import AsyncGenerator, Callable, Sequence
from importlib.resources import files

from ctl.changes.render.autopilot_status import autopilot_fields
from ctl.core.commands.common import ClusterTarget
from ctl.core.render.json_output import Json
from ctl.core.render.program_name import for_this_cluster
from ctl.dashboard import render as dashboard
from ctl.dashboard.commands.key_routes import EDITS, READS, KeyRoutes
from ctl.dashboard.execute.access import HEADERS, AccessControl, text
from ctl.dashboard.execute.changes import ChangeLauncher
from ctl.dashboard.execute.observer import ClusterObserver
from ctl.dashboard.render import event
from ctl.errors import CtlError, UsageError
from ctl.text import json_text
from ctl.watch.plan.events import ClusterEvent
from node.base.http_server import BODY_MAX, Reply, Request

KINDS = {
    "css": "text/css; charset=utf-8",
    "html": "text/html; charset=utf-8",
    "js": "text/javascript; charset=utf-8",
    "svg": "image/svg+xml",
}
FIRST = "index.html"
CHANGES = "changes/"
KEYS = "keys/"
READ_ONLY = {"error": "this page is read-only", "hint": "Start it with --allow-changes."}
NO_VALUES = {"error": "this page does not show keys", "hint": "Start it with --show-values."}


class DashboardRoutes:
    """Answers the requests that `access` admits. Without a `changer` the site is read-only, and without
    `keys` it shows no values.
    """

    def __init__(
        self,
        access: AccessControl,
        observer: ClusterObserver,
        where: Callable[[], ClusterTarget],
        changer: ChangeLauncher | None,
        interval_s: float,
        *,
        keys: KeyRoutes | None = None,
    ) -> None:
        self._access = access
        self._observer = observer
        self._changer = changer
        self._keys = keys
        self._where = where
        self._interval_s = interval_s
        self._files = {
            each.name: Reply(200, KINDS[each.name.rpartition(".")[2]], each.read_bytes(), HEADERS)
            for each in (files("ctl.dashboard") / "page").iterdir()
            if each.name.rpartition(".")[2] in KINDS
        }

    async def answer(self, request: Request) -> Reply:
        if refusal := self._access.refusal(request):
            return refusal
        _, _, name = request.path.lstrip("/").partition("/")
        if request.method == "POST" and name.startswith(CHANGES):
            return await self._change(name.removeprefix(CHANGES), request.body)
        if request.method == "POST" and name.startswith(KEYS):
            return await self._browse(name.removeprefix(KEYS), request.body)
        if request.method not in ("GET", "HEAD"):
            return text(405, "Nothing can be changed here.", Allow="GET, HEAD")
        if name == "events":
            return Reply(200, "text/event-stream", self._events(), HEADERS)
        return self._files.get(name or FIRST) or text(404, "There is no such page.")

    async def _events(self) -> AsyncGenerator[bytes]:
        """Streams the current state, then each new sample, plus new inspections and failovers."""
        observer = self._observer
        look, closer, takeovers = observer.look, None, None
        allowed, show_values = self._changer is not None, self._keys is not None
        start = dashboard.start(allowed, observer.events, observer.figures)
        yield event("start", {**start, "show_values": show_values})
        happened: Sequence[ClusterEvent] = ()  # those of the first look are in `start`
        while True:
            where, snapshot = self._where(), look.now.snapshot
            findings = dashboard.poll_findings(look.now, can_start=bool(where.own))
            seen = dashboard.look(
                look.before,
                look.now,
                happened,
                look.figures,
                look.under_way,
                look.trouble,
                where.remedied(findings, snapshot),
            )
            seen["age_s"] = time.monotonic() - look.answered_s
            seen["period_s"] = max(self._interval_s, look.now.period_s)
            seen["connect"] = dashboard.connect(snapshot, tls=where.credentials.tls is not None)
            yield event("look", {**seen, **autopilot_fields(observer.autopilot), "doing": self._doing()})
            if observer.closer is not None and observer.closer is not closer:
                closer = observer.closer
                document = dashboard.closer(
                    closer.examination,
                    closer.busiest,
                    closer.costliest,
                    closer.audit,
                    moving=closer.moving,
                    links=show_values,
                )
                yield event("closer", {**document, "age_s": time.monotonic() - closer.clock_s})
            if observer.takeovers is not takeovers:
                takeovers = observer.takeovers
                yield event("failovers", dashboard.failovers(takeovers))
            look = await observer.after(look.number)
            happened = look.happened

    async def _browse(self, what: str, body: bytes) -> Reply:
        if self._keys is None:
            return _json_reply(403, NO_VALUES)
        if what not in (*READS, *EDITS):
            return text(404, "There is no such page.")
        if what in EDITS and self._changer is None:
            return _json_reply(403, READ_ONLY)
        try:
            return _json_reply(200, await self._keys.answer(what, _parsed(body)))
        except CtlError as error:
            return _error_reply(error)

    async def _change(self, what: str, body: bytes) -> Reply:
        changer = self._changer
        if changer is None:
            return _json_reply(403, READ_ONLY)
        if len(body) > BODY_MAX:  # only keys need more, and it might not fit on a command line
            return text(413, "The request is too large.")
        try:
            match what:
                case "plan":
                    verb, values = _wish(body)
                    shown = self._observer.look.now.snapshot.identities
                    planned = await changer.plan(verb, values)
                    seats = planned.document.get("roster")
                    if seats and shown.isdisjoint(seat["node"] for seat in seats):
                        raise CtlError("the cluster has been replaced by another", "Restart the dashboard.")
                    document = dashboard.plan(planned.args, planned.document)
                    return _json_reply(
                        200, {**document, "number": planned.number if planned.can_run else None}
                    )
                case "run":
                    changer.run(_number(body))
                case "stop":
                    changer.stop()
                case _:
                    return text(404, "There is no such change.")
        except CtlError as error:
            return _error_reply(error)
        return _json_reply(202, self._doing())

    def _doing(self) -> Json:
        """The state of the change requested on the page, and the outcome of the last one."""
        changer = self._changer
        if changer is None:
            return None
        return {
            "running": changer.running.document["title"] if changer.running else None,
            "stopping": changer.stopping,
            "outcome": changer.outcome and dashboard.printed(changer.outcome),
        }


def _json_reply(status: int, document: Json) -> Reply:
    return Reply(status, "application/json", json_text(document).encode(), HEADERS)


def _error_reply(error: CtlError) -> Reply:
    return _json_reply(409, {"error": error.text, "hint": for_this_cluster(error.hint) or None})


def _wish(body: bytes) -> tuple[str, dict[str, str]]:
    """Parses `{"verb": …, "values": {name: text}}`. Raises UsageError for anything else."""
    match _parsed(body):
        case {"verb": str(verb), "values": dict(values)}:
            if all(isinstance(value, str) and "\0" not in value for value in values.values()):
                return verb, values
    raise UsageError("invalid change request")


def _number(body: bytes) -> int:
    """Parses `{"number": …}`. Raises UsageError for anything else."""
    match _parsed(body):
        case {"number": int(number)}:
            return number
    raise UsageError("the request names no plan")


def _parsed(body: bytes) -> object:
    try:
        return json.loads(body)
    except ValueError, RecursionError:
        return None
