"""Adapts the options of changes to a primary that sentinels monitor."""

from typing import Any

from ctl.changes.commands.change import ChangeOptions, Decorated, plan_options, timeout_option
from ctl.core.commands.common import ClusterTarget, json_option, yes_option
from ctl.core.commands.report_files import html_option
from ctl.core.render.json_output import Json
from ctl.sentinel import render
from ctl.sentinel.commands.common import sentinel_target, watch_options
from ctl.sentinel.execute.deployment import SentinelDeployment
from ctl.sentinel.snapshot import DeploymentSnapshot
from ctl.snapshot import ClusterSnapshot


class SentinelChangeOptions(ChangeOptions):
    """The settings of a change to servers and their sentinels."""

    program = SentinelDeployment.program
    has_sentinels = True

    @classmethod
    def of(cls, options: dict[str, Any]) -> ChangeOptions:
        """Reads `watched_change_options`. Raises UsageError if there are no sentinels."""
        found = sentinel_target(options)
        where = ClusterTarget(found.watch.sentinels, found.watch.server_credentials, found.local)
        return cls._of(options, where, lambda: SentinelDeployment(found.watch.party()))

    def document(self, snapshot: ClusterSnapshot) -> dict[str, Json]:
        assert isinstance(snapshot, DeploymentSnapshot)
        return render.document(snapshot.watched)


def watched_change_options(function: Decorated) -> Decorated:
    """Like `change_options`, for a primary that sentinels watch."""
    return plan_options(watched_run_options(function))


def watched_run_options(function: Decorated) -> Decorated:
    """Adds --timeout, --html, --yes, --json and the options that select the sentinels."""
    timeout = timeout_option("Time for each step, except waiting for clients.")
    return timeout(html_option(watch_options(yes_option(json_option(function)))))
