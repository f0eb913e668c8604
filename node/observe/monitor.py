"""MONITOR: streams each command that ran to monitoring clients, with its time, database and client.

A command is reported after it has run, so its effect on the session shows (SELECT appears with the new
database) and EXEC comes after its commands. A script is reported before its commands. Administrative commands
and secrets are never reported. Without monitors this code is not called; with any, the fast path is off.

Source: https://redis.io/commands/monitor/
"""

from __future__ import annotations

import time
from collections.abc import Callable

from node.base.tokens import quote
from node.observe.redaction import redacted
from node.registry.registry import Command
from node.registry.spec import Flag
from node.client.session import Session


class Monitors:
    """The monitoring clients. `on_change` is called with whether there are any; `in_script` says whether a
    session is running a script.
    """

    def __init__(
        self,
        send: Callable[[Session, bytes], None],
        on_change: Callable[[bool], None],
        in_script: Callable[[Session], bool],
    ) -> None:
        """`send` queues a line for a session, after the reply to the session's own command."""
        self._send = send
        self._sessions: dict[int, Session] = {}
        self._on_change = on_change
        self._in_script = in_script

    def __len__(self) -> int:
        return len(self._sessions)

    def add(self, session: Session) -> None:
        session.monitors = True
        session.update_guard()
        self._sessions[session.id] = session
        self._on_change(True)

    def remove(self, session: Session) -> None:
        """Also safe for a session that does not monitor or has closed."""
        if not session.monitors:
            return
        session.monitors = False
        session.update_guard()
        del self._sessions[session.id]
        self._on_change(bool(self._sessions))

    def feed(self, session: Session, command: Command, argv: list[bytes]) -> None:
        if command.flags & Flag.ADMIN:
            return
        peer = b"lua" if self._in_script(session) else session.address
        now_us = time.time_ns() // 1000
        line = b"+%d.%06d [%d %b] %b\r\n" % (
            now_us // 1_000_000,
            now_us % 1_000_000,
            session.call.db.index,
            peer,
            b" ".join(map(quote, redacted(command, argv))),
        )
        for each in self._sessions.values():
            self._send(each, line)
