"""What `check` and `doctor` share: findings → output → exit status, and the --fail-on option."""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence

import click

from ctl.core.render import json_output
from ctl.core.render.cluster import Headline, print_findings, print_findings_briefly
from ctl.core.render.console import say, stdout
from ctl.core.render.formatting import plural
from ctl.errors import EXIT_FAILED
from ctl.health.plan.findings.finding import Finding


def fail_on_option[Decorated: Callable[..., object]](function: Decorated) -> Decorated:
    return click.option(
        "--fail-on",
        type=click.Choice(["warning", "error"]),
        default="warning",
        show_default=True,
        help="Lowest severity that makes the exit status 1.",
    )(function)


def report_findings(
    headline: Headline,
    findings: Sequence[Finding],
    *,
    fail_on: str,
    as_json: bool,
    facts: Mapping[str, json_output.Json],
    footer: str = "",
    brief: bool = False,
) -> None:
    """Prints the findings. `facts` go into the JSON document, `footer` into the last line.
    `brief` shortens runs of similar findings.

    Exits with status 1 if there is a problem of severity `fail_on` or worse.
    """
    problems = [finding for finding in findings if finding.is_problem]
    if as_json:
        listed = [json_output.finding(finding) for finding in findings]
        document = {"ok": not problems, "findings": listed, **facts}
        say(json_output.text(document))
    else:
        console = stdout()
        console.print(headline)
        (print_findings_briefly if brief else print_findings)(console, findings)
        counted = Counter(finding.severity for finding in problems)
        counts = " and ".join(plural(number, severity) for severity, number in counted.items())
        console.print(" · ".join(filter(None, (counts or "no problems found", footer))))
    if any(finding.severity == "error" or fail_on == "warning" for finding in problems):
        click.get_current_context().exit(EXIT_FAILED)
