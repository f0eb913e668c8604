"""Runs the changes requested on the dashboard, each in its own ctl process, as if a user had typed it.

So a change is planned, journalled and stopped exactly as by `ctl cluster`. Only the verbs and options listed
in `VERBS` are allowed.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

import trio

from ctl.changes.plan.step_titles import SECRETS
from ctl.core.execute.connect.fleet import Credentials
from ctl.errors import CtlError, UsageError
from ctl.local.execute.cluster import LocalCluster
from ctl.snapshot import Address
from ctl.text import quoted, without_urls

CTL = (sys.executable, "-P", "-m", "ctl.cli", "cluster")
PLAN = "plan.json"
READ_AT_ONCE = 64 * 1024

Form = Literal["option", "flag", "argument"]
VERBS: Mapping[str, Mapping[str, Form]] = {
    "reshard": {"from": "option", "to": "option", "slots": "option", "slot": "option"},
    "rebalance": {"by": "option", "use-empty": "flag"},
    "add-node": {"address": "argument", "replica": "flag", "replica-of": "option"},
    "remove-node": {"node": "argument"},
    "set-config": {"name": "argument", "value": "argument"},
}
"""The parameters of each verb, in order: `--name=VALUE`, `--name`, or a positional argument."""


@dataclass(frozen=True, slots=True)
class CommandResult:
    """How the last command ended. `document` is what it printed with --json."""

    command: str
    status: int
    document: Mapping[str, Any]


def args_of(verb: str, values: Mapping[str, str]) -> tuple[list[str], str]:
    """The command line arguments and the standard input for `verb`. Passwords go to standard input, because
    other users can see a command line. Raises UsageError for a verb or option that is not in `VERBS`.
    """
    forms = VERBS.get(verb)
    if forms is None:
        raise UsageError(f"the page cannot run {verb!r}")
    if strange := values.keys() - forms.keys():
        raise UsageError(f"the page cannot pass {', '.join(sorted(strange))} to {verb}")
    given = [(name, form, values[name]) for name, form in forms.items() if values.get(name)]
    options = [
        f"--{name}" if form == "flag" else f"--{name}={value}"
        for name, form, value in given
        if form != "argument"
    ]
    arguments = [value for _, form, value in given if form == "argument"]
    match arguments:
        case [name, secret] if name.lower() in SECRETS:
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


def _journal_option(name: str | None) -> list[str]:
    return [] if name is None else [f"--journal={name}"]


class ChangeLauncher:
    """Runs one command at a time. `running` is the verb in progress, `stopping` says that it was asked to
    stop, and `outcome` is how the last one ended.
    """

    def __init__(
        self, environment: Callable[[], Mapping[str, str]], nursery: trio.Nursery, directory: Path
    ) -> None:
        """`directory` is a private directory for the plan file."""
        self._environment = environment
        self._nursery = nursery
        self._plan = directory / PLAN
        self._process: trio.Process | None = None
        self._planning = trio.Lock()
        self._planned = 0
        self.running: str | None = None
        self.stopping = False
        self.outcome: CommandResult | None = None

    async def plan(self, verb: str, values: Mapping[str, str]) -> tuple[int, CommandResult]:
        """A plan number for `run`, and the plan as --dry-run shows it. Raises CtlError."""
        args, typed = args_of(verb, values)
        async with self._planning:
            self._require_idle()
            self._plan.unlink(missing_ok=True)
            self._planned += 1
            command_line = " ".join(quoted(without_urls(arg)) for arg in args)
            own = ["--dry-run", "--json", f"--out={self._plan}"]
            return self._planned, await self._call([args[0], *own, *args[1:]], command_line, typed)

    def run(self, number: int) -> None:
        """Starts the plan with that number. Raises CtlError if a newer plan has been made since."""
        if number != self._planned or self._planning.locked() or not self._plan.exists():
            raise CtlError("this plan is not the latest", "Make the plan again.")
        self._begin(["apply", "--yes", "--json", str(self._plan)], "apply")

    def resume(self, journal: str | None) -> None:
        """Starts to resume the stopped change. Raises CtlError."""
        self._begin(["resume", "--json", *_journal_option(journal)], "resume")

    def rollback(self, journal: str | None) -> None:
        """Starts to roll back the stopped change. Raises CtlError."""
        own = ["--yes", "--unless-evicting", "--json"]
        self._begin(["rollback", *own, *_journal_option(journal)], "rollback")

    def stop(self) -> None:
        """Acts like Ctrl-C: the work in progress ends cleanly first. Raises CtlError."""
        if self._process is None:
            raise CtlError(
                "this page has no change running", "Stop any other ctl with Ctrl-C in its terminal."
            )
        self.stopping = True
        self._process.send_signal(signal.SIGINT)

    def _require_idle(self) -> None:
        if self.running is not None:
            raise CtlError(
                f"`ctl cluster {self.running}` is still running", "Only one change can run at a time."
            )

    def _begin(self, args: list[str], command_line: str) -> None:
        self._require_idle()
        self.running, self.outcome = command_line, None
        self._nursery.start_soon(self._carry_out, args, command_line)

    async def _carry_out(self, args: list[str], command_line: str) -> None:
        try:
            self.outcome = await self._call(args, command_line)
        finally:
            self.running, self.stopping = None, False

    async def _call(self, args: list[str], command_line: str, typed: str = "") -> CommandResult:
        """Runs ctl and waits for it to exit. If cancelled, interrupts the process and still waits."""
        process = await trio.lowlevel.open_process(
            [*CTL, *args],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=self._environment(),
            start_new_session=True,  # so it gets our terminal's Ctrl-C only once, from us
        )
        self._process = process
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
        return CommandResult(
            f"ctl cluster {command_line}", process.returncode or 0, document_of(bytes(printed))
        )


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
