"""The routes below `keys/`, which exist only with --show-values.

All take a POST with a JSON object of strings. So reads get the same check of their origin as changes, and
names stay out of request lines.
"""

from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import asdict

from ctl.core.execute.connect.fleet import Fleet, as_ctl_errors
from ctl.core.render.json_output import Json
from ctl.core.render.program_name import option_for
from ctl.dashboard.execute.keys import edits
from ctl.dashboard.execute.keys.scan import KeyScan
from ctl.dashboard.execute.keys.series import read_plot
from ctl.dashboard.execute.keys.session import RoutedKey, Session
from ctl.dashboard.execute.keys.values import read_key
from ctl.dashboard.plan.key_edits import Edit, command_line, element_commands
from ctl.dashboard.plan.notation import parse_number, parse_search, unescape, utf8
from ctl.dashboard.plan.value_page import PageRequest
from ctl.errors import CtlError, UsageError
from ctl.snapshot import ClusterSnapshot

READS = ("scan", "read", "plot")
EDITS = ("plan", "run")
BODY_MAX = 1024 * 1024
"""Has room for the longest element and value that can be edited, with every byte escaped."""


class KeyRoutes:
    """Lists, reads and edits keys. As with changes to the cluster, only the latest plan can be run."""

    def __init__(self, new_fleet: Callable[[], Fleet], snapshot: Callable[[], ClusterSnapshot]) -> None:
        self._new_fleet = new_fleet
        self._snapshot = snapshot
        self._number = 0
        self._planned: Edit | None = None

    async def answer(self, what: str, request: object) -> Json:
        """`what` is one of `READS` and `EDITS`. Raises CtlError."""
        if not isinstance(request, dict) or not all(isinstance(each, str) for each in request.values()):
            raise UsageError("invalid request")
        fields = defaultdict(str, request)
        if what == "run":
            return await self._run(fields["number"])
        async with self._session(parse_number(fields["db"], "the database", 2**31)) as session:
            if what == "scan":
                search, kind = parse_search(fields["pattern"]), unescape(fields["type"])
                return asdict(await KeyScan(session, search, kind, fields["cursor"]).run())
            if "key" not in fields:
                raise UsageError("the request names no key")
            key = RoutedKey(session, unescape(fields["key"]))
            return await {"read": _read, "plot": _plot, "plan": self._plan}[what](key, fields)

    @asynccontextmanager
    async def _session(self, db: int) -> AsyncIterator[Session]:
        with as_ctl_errors():
            async with self._new_fleet() as fleet:
                try:
                    yield await Session.start(fleet, self._snapshot(), db)
                except (AttributeError, LookupError, TypeError, ValueError) as error:
                    # Modules differ between servers. One odd reply must not end the dashboard.
                    raise CtlError(f"unexpected reply from a node: {error!r}", "Try ctl shell.") from error

    async def _plan(self, key: RoutedKey, fields: Mapping[str, str]) -> Json:
        edit = Edit(
            db=key.session.db,
            key=key.name,
            type=fields["type"],
            action=fields["action"],
            version=fields["version"],
            element=unescape(fields["element"]),
            value=unescape(fields["value"]) if fields["escaped"] else utf8(fields["value"]),
        )
        commands = await edits.prepare(key, edit)
        self._number, self._planned = self._number + 1, edit
        return {"number": str(self._number), "command": command_line(edit.db, commands, option_for("shell"))}

    async def _run(self, number: str) -> Json:
        if self._planned is None or number != str(self._number):
            raise CtlError("this plan is not the latest", "Make the plan again.")
        edit, self._planned = self._planned, None
        async with self._session(edit.db) as session:
            await edits.apply(RoutedKey(session, edit.key), edit, option_for("shell"))
        return {"done": True}


async def _read(key: RoutedKey, fields: Mapping[str, str]) -> Json:
    view = await read_key(
        key, PageRequest(fields["at"], fields["match"], fields["path"], bool(fields["force"]))
    )
    able = element_commands(view.type)
    return {**asdict(view), "can_set": bool(able.set), "can_remove": bool(able.remove)}


async def _plot(key: RoutedKey, fields: Mapping[str, str]) -> Json:
    return asdict(
        await read_plot(key, *(parse_number(fields[name], name) for name in ("first", "last", "at")))
    )
