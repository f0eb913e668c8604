"""Wires scripts, functions and the script debugger into the node."""

from __future__ import annotations

from node.app.parts import Parts
from node.base.integers import INT64_MAX
from node.keyspace.changes import Sink
from node.scripting.debugger import DebuggerDeps
from node.scripting.supervision import ScriptDeps

_DEBUGGING = "script_debugger"  # the reason of a pause


def wire_scripts(parts: Parts) -> None:
    lifecycle, cluster = parts.lifecycle, parts.cluster
    deps = ScriptDeps(
        table=parts.table,
        propagation=parts.propagation,
        serve_others=parts.loop.pump,
        hear_peers=cluster.hear if cluster is not None else lambda: None,
        is_ending=lambda: lifecycle.is_ending,
        is_signalled=lambda: lifecycle.is_signalled,
        forbidden=parts.acl.refusal_of_script,
        may_run=lambda client, command, argv: parts.acl.denial(client, command, argv) is None,
    )
    parts.scripting.runs.connect(parts.dispatcher, deps)
    _wire_debugger(parts)


def _wire_debugger(parts: Parts) -> None:
    propagation, clients, migrations = parts.propagation, parts.clients, parts.migrations

    def tell_only(sink: Sink) -> None:
        propagation.sinks[:] = [sink]
        propagation.files.clear()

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
        parts.loop.settle,
        parts.errors.report,
    )
    clients.on_removed.append(debugger.forget)
