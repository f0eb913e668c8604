"""Runs the changes requested on the dashboard, each in its own ctl process, as if a user had typed it.

So a change is planned, journalled and stopped exactly as by `ctl cluster`. Only the verbs and options listed
in `VERBS` are allowed.
"""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Any, Literal

import trio

from ctl.changes.plan.step_titles import SECRETS
from ctl.core.execute.connect.fleet import Credentials
from ctl.errors import CtlError, UsageError
from ctl.local.execute.cluster import LocalCluster
from ctl.snapshot import Address

CTL = (sys.executable, "-P", "-m", "ctl.cli", "cluster")
PLAN = "plan.json"
READ_AT_ONCE = 64 * 1024

Form = Literal["option", "flag", "argument", "arguments", "value"]
VERBS: Mapping[str, Mapping[str, Form]] = {
    "reshard": {"from": "option", "to": "option", "slots": "option", "slot": "option"},
    "rebalance": {"by": "option", "use-empty": "flag"},
    "add-node": {"address": "argument", "replica": "flag", "replica-of": "option"},
    "remove-node": {"node": "argument"},
    "add-shard": {"places": "arguments"},
    "remove-shard": {"node": "argument"},
    "failover": {"node": "argument"},
    "set-config": {"name": "argument", "value": "value"},
    "resume": {"journal": "option"},
    "rollback": {"journal": "option"},
}
"""The parameters of each verb, in order: `--name=VALUE`, `--name`, one positional argument, several that are
separated by spaces, or one that may be empty."""
UNSAVED = ("add-shard", "failover", "resume", "rollback")
"""These verbs cannot save a plan for `apply`. They run only if a second dry run shows the same plan."""
OUTDATED = {"error": "the cluster has changed since the plan was made", "hint": "Make the plan again."}


@dataclass(frozen=True, slots=True)
class Plan:
    """A dry run. `document` is what it printed with --json."""

    number: int
    args: Sequence[str]
    values: Mapping[str, str]
    document: Mapping[str, Any]
    can_run: bool


def args_of(verb: str, values: Mapping[str, str]) -> tuple[list[str], str]:
    """The command line arguments and the standard input for `verb`. Passwords go to standard input, because
    other users can see a command line. Raises UsageError for a verb or option that is not in `VERBS`.
    """
    forms = VERBS.get(verb)
    if forms is None:
        raise UsageError(f"the page cannot run {verb!r}")
    if strange := values.keys() - forms.keys():
        raise UsageError(f"the page cannot pass {', '.join(sorted(strange))} to {verb}")
    options: list[str] = []
    arguments: list[str] = []
    for name, form in forms.items():
        value = values.get(name, "")
        if form == "arguments":
            arguments += value.split()
        elif form == "value" or (value and form == "argument"):
            arguments.append(value)
        elif value:
            options.append(f"--{name}" if form == "flag" else f"--{name}={value}")
    match arguments:
        case [name, secret] if secret and name.lower() in SECRETS:
            return [verb, "--stdin", "--", name], secret
    return [verb, *options, *(["--", *arguments] if arguments else [])], ""


def environment_of(
    credentials: Credentials, seeds: Sequence[Address], local: LocalCluster | None
) -> dict[str, str]:
    """The environment that passes the cluster and credentials to another ctl, hidden from other users."""
    tls = credentials.tls
    ours = {
        "SHOAL_DIR": str(local.directory.absolute()) if local else None,
        "SHOAL_ADDR": None if local else ",".join(map(str, seeds)),
        "SHOAL_USER": credentials.user,
        "SHOAL_PASSWORD": credentials.password,
        "SHOAL_TLS": "1" if tls else None,
        "SHOAL_CACERT": tls and tls.ca_file,
        "SHOAL_CACERTDIR": tls and tls.ca_directory,
        "SHOAL_CERT": tls and tls.certificate,
        "SHOAL_KEY": tls and tls.key,
        "SHOAL_SNI": tls and tls.name,
        "SHOAL_INSECURE": "1" if tls and tls.insecure else None,
    }
    others = {name: value for name, value in os.environ.items() if name not in ours}
    return {**others, **{name: value for name, value in ours.items() if value}}


class ChangeLauncher:
    """Runs only the latest plan, and only once. `running` is the plan in progress, `stopping` says that it
    was asked to stop, and `outcome` is what the last one printed, with its `number` and `title`.
    """

    def __init__(
        self,
        environment: Callable[[], Mapping[str, str]],
        nursery: trio.Nursery,
        directory: Path,
        selection: Sequence[str] = (),
        on_done: Callable[[Plan], None] = lambda _: None,
    ) -> None:
        """`directory` is a private directory for the plan file. `selection` has the options that select the
        cluster where the environment cannot.
        """
        self._environment = environment
        self._nursery = nursery
        self._file = directory / PLAN
        self._selection = selection
        self._on_done = on_done
        self._process: trio.Process | None = None
        self._planning = trio.Lock()
        self._numbers = count(1)
        self._latest: Plan | None = None
        self.running: Plan | None = None
        self.stopping = False
        self.outcome: Mapping[str, Any] | None = None

    async def plan(self, verb: str, values: Mapping[str, str]) -> Plan:
        """Raises CtlError."""
        args, typed = args_of(verb, values)
        async with self._planning:
            if self.running is not None:
                raise CtlError("a change is still running", "Only one change can run at a time.")
            self._latest = None
            self._file.unlink(missing_ok=True)
            saving = [] if verb in UNSAVED else [f"--out={self._file}"]
            document = await self._call(args, "--dry-run", *saving, typed=typed)
            can_run = self._file.exists() if saving else "plan" in document
            self._latest = Plan(next(self._numbers), args, values, document, can_run)
            return self._latest

    def run(self, number: int) -> None:
        """Starts the plan with that number. Raises CtlError."""
        plan = self._latest
        if plan is None or plan.number != number or not plan.can_run:
            raise CtlError("this plan is not the latest", "Make the plan again.")
        self._latest, self.running, self.outcome = None, plan, None
        self._nursery.start_soon(self._carry_out, plan)

    def stop(self) -> None:
        """Acts like Ctrl-C: the work in progress ends cleanly first. Raises CtlError."""
        if self.running is None:
            raise CtlError(
                "this page has no change running", "Stop any other ctl with Ctrl-C in its terminal."
            )
        self.stopping = True
        if self._process is not None:
            self._process.send_signal(signal.SIGINT)

    async def _carry_out(self, plan: Plan) -> None:
        if plan.args[0] not in UNSAVED:
            document = await self._call(["apply", str(self._file)], "--yes")
        elif _steps_of(again := await self._call(plan.args, "--dry-run")) == _steps_of(plan.document):
            document = await self._call(plan.args, "--yes")
        else:
            document = again if "error" in again else OUTDATED
        self.outcome = {"title": plan.document.get("title"), **document, "number": plan.number}
        self.running, self.stopping = None, False
        if "error" not in document:
            self._on_done(plan)

    async def _call(self, args: Sequence[str], *options: str, typed: str = "") -> Mapping[str, Any]:
        """Runs ctl and waits for it to exit. If cancelled, interrupts the process and still waits."""
        process = await trio.lowlevel.open_process(
            [*CTL, args[0], *options, "--json", *self._selection, *args[1:]],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=self._environment(),
            start_new_session=True,  # so it gets our terminal's Ctrl-C only once, from us
        )
        self._process = process
        if self.stopping:
            process.send_signal(signal.SIGINT)
        printed = bytearray()
        try:
            await _type(process, typed)
            await _read(process, printed)
        except trio.Cancelled:
            process.send_signal(signal.SIGINT)
            with trio.CancelScope(shield=True):
                await _read(process, printed)
            raise
        finally:
            self._process = None
        return document_of(bytes(printed))


async def _type(process: trio.Process, text: str) -> None:
    assert process.stdin is not None
    with suppress(trio.BrokenResourceError):  # it exited without reading; its output says why
        await process.stdin.send_all(text.encode())
    await process.stdin.aclose()


async def _read(process: trio.Process, printed: bytearray) -> None:
    """Collects the process's output in `printed` until it exits."""
    assert process.stdout is not None
    while part := await process.stdout.receive_some(READ_AT_ONCE):
        printed += part
    await process.wait()


def document_of(printed: bytes) -> Mapping[str, Any]:
    """Parses the document that --json prints. A killed command prints none, or only part of it."""
    try:
        document = json.loads(printed)
    except ValueError:
        document = None
    if isinstance(document, dict):
        return document
    return {
        "error": "it exited without a message",
        "hint": "Its messages are in the terminal of the dashboard.",
    }


def _steps_of(document: Mapping[str, Any]) -> dict[str, Any]:
    """A plan without its number of keys, which clients change all the time."""
    return {name: value for name, value in document.items() if name != "keys"}
