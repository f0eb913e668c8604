"""`ctl sentinel doctor`"""

from typing import Any

import click

from ctl.core.commands.common import Verb, addresses_argument, json_option, run
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.read.inspection import inspection_of
from ctl.doctor.commands import sample_option
from ctl.doctor.execute import examination_of
from ctl.doctor.plan.facts import Examination
from ctl.health.commands.findings import fail_on_option, report_findings
from ctl.local.execute.open_access import is_open
from ctl.memory.render import coverage, sample_document
from ctl.sentinel.commands.common import sentinel_target, watch_options
from ctl.sentinel.execute.gather import MonitoredPrimary
from ctl.sentinel.plan.check import diagnose
from ctl.sentinel.render import document, summary
from ctl.sentinel.snapshot import SentinelSnapshot
from ctl.snapshot import Address


@click.command("doctor", cls=Verb, example="ctl sentinel doctor --fail-on error")
@fail_on_option
@sample_option
@addresses_argument
@watch_options
@json_option
def command(fail_on: str, sample: int | None, as_json: bool, **options: Any) -> None:
    """Compare the servers with the production checklist.

    The checklist of `ctl cluster doctor`, and everything that `ctl sentinel check` finds: memory limits,
    persistence, passwords, replication, slow commands, big and hot keys, enough sentinels. Nothing is
    changed.
    """
    where = sentinel_target(options)
    snapshot, examination, exposed = run(lambda: _examine(where.watch, sample))
    report_findings(
        summary(snapshot),
        diagnose(snapshot, examination, exposed),
        fail_on=fail_on,
        as_json=as_json,
        facts=sample_document(examination.scan) | document(snapshot),
        footer=f"{coverage(examination.scan)} sampled",
    )


async def _examine(
    watch: MonitoredPrimary, sample: int | None
) -> tuple[SentinelSnapshot, Examination, list[Address]]:
    async with watch.party() as party, Fleet(Credentials(tls=watch.sentinel_credentials.tls)) as anonymous:
        snapshot = await party.look()
        remote = [view.address for view in snapshot.sentinels if not view.address.is_loopback]
        exposed = [address for address in remote if await is_open(anonymous, address)]
        inspected = await inspection_of(party.servers, snapshot.servers, count_keys=False)
        return snapshot, await examination_of(party.servers, inspected, sample=sample), exposed
