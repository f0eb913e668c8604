"""Wires scripts, functions and the script debugger into the node."""

from __future__ import annotations

from collections.abc import Callable

from node.app.parts import Parts
from node.base.integers import INT64_MAX
from node.scripting.debugger import DebuggerDeps
from node.scripting.runs import ScriptDeps
from node.dispatch import gates
from node.server.data_plane import make_calls
from node.client.session import Session

_DEBUGGING = "script_debugger"  # the reason of a pause


def wire_scripts(parts: Parts) -> None:
    lifecycle, cluster = parts.lifecycle, parts.cluster
    deps = ScriptDeps(
        units=parts.dispatcher,
        table=parts.table,
        route=cluster.router.route if cluster is not None else None,
        write_gates=[
            gates.writable_file(parts.guards, lambda: parts.aof.writer.error),
            gates.conditions(parts.guards),
        ],
        serve_others=lambda running: _serve_others(parts, running),
        hear_peers=cluster.hear if cluster is not None else lambda: None,
        is_ending=lambda: lifecycle.is_ending,
        is_signalled=lambda: lifecycle.is_signalled,
        drop_unit=parts.after.drop_unit,
        propagate_only_to=parts.after.propagate_only_to,
        forbidden=parts.acl.refusal_of_script,
        may_run=lambda session, command, argv: parts.acl.denial(session, command, argv) is None,
        calls=make_calls(parts.plane),
        is_full=lambda: _is_full(parts),
    )
    parts.scripting.connect(deps)
    _wire_debugger(parts)


def _wire_debugger(parts: Parts) -> None:
    after, clients, migrations = parts.after, parts.clients, parts.migrations

    def tell_only(sink: Callable[[int, list[bytes]], None]) -> None:
        after.sinks[:] = [sink]
        after.files.clear()
        after.watchers.clear()

    def hold_writes(holds: bool) -> None:
        if holds:
            clients.pause(_DEBUGGING, INT64_MAX, all_commands=False)
        else:
            clients.unpause(_DEBUGGING)

    def may_write() -> bool:
        return set(clients.pauses()) == {_DEBUGGING} and (migrations is None or not migrations.is_holding)

    debugger = parts.scripting.debugger
    debugger.deps = DebuggerDeps(
        parts.forks.fork,
        tell_only,
        hold_writes,
        may_write,
        parts.clock.update,
        parts.reactor.settle,
        parts.errors.report,
    )
    clients.on_removed.append(debugger.forget)


def _is_full(parts: Parts) -> bool:
    """Called while Guard.MEMORY is set. Inside a transaction nothing can be evicted, so memory stays full."""
    return parts.after.in_unit or parts.eviction.is_full()


def _serve_others(parts: Parts, running: Session) -> None:
    """Serves other clients during a long command of `running`; this re-enters the dispatcher."""
    pushes = parts.pushes
    current, held = pushes.current, pushes.held[:]
    pushes.held.clear()
    parts.reactor.pump(running.transport.descriptor())
    pushes.current = current
    pushes.held += held
