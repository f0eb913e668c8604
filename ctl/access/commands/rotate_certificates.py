"""`ctl cluster rotate-certificates`"""

import secrets
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import click

from ctl.access.commands.rotate_password import counted
from ctl.access.plan.certificates import (
    AUTHORITY,
    DIRECTIVES,
    PAIR,
    certificate_risks,
    has_separate_client,
    plan_certificates,
)
from ctl.access.plan.passwords import NODES, SENTINELS
from ctl.changes.commands.change import ChangeOptions, change_options, propose, require_may_begin
from ctl.changes.plan.change import Change, Roster
from ctl.core.commands.common import Verb, run
from ctl.core.execute.connect.tls import bundle, check_certificate
from ctl.core.execute.read.gather import require_own_addresses
from ctl.errors import UsageError
from ctl.local.execute.cluster import AUTHORITIES
from ctl.machines.commands.control import renew_certificates


def certificate_options[Decorated: Callable[..., object]](
    function: Decorated, *, required: bool = True
) -> Decorated:
    """Adds the options that `rotate` takes: --new-cert, --new-key, --new-cacert and --both."""
    certificate = click.option(
        "--new-cert", "certificate", metavar="FILE", required=required, help="The nodes' new certificate."
    )
    key = click.option("--new-key", "key", metavar="FILE", required=required, help="Its key.")
    authority = click.option(
        "--new-cacert", "authority", metavar="FILE", help="The new CA certificate, if the CA changes too."
    )
    both = click.option(
        "--both", metavar="FILE", help="File with both CA certificates; ctl creates it for local nodes."
    )
    return certificate(key(authority(both(function))))


@click.command(
    "rotate-certificates",
    cls=Verb,
    example="ctl cluster rotate-certificates --new-cert node.crt --new-key node.key",
)
@partial(certificate_options, required=False)
@change_options
def command(
    certificate: str | None, key: str | None, authority: str | None, both: str | None, **options: Any
) -> None:
    """Change certificates without disrupting clients.

    A certificate from the same CA is changed at once. With --new-cacert the nodes first trust both
    CAs, then get the new certificates, and then trust only the new CA. Between these stages
    ctl exits and says what your clients need; `ctl cluster resume` continues.

    The files must be on the nodes' machines, at the same paths on all of them. A deployed cluster needs no
    options, since ctl has its CA. If it has your own certificate, ctl copies the new one to the machines.
    """
    opts, pair = ChangeOptions.of(options), (certificate, key) if certificate and key else None
    deployed = opts.where.deployed
    if pair is None and (certificate or key or deployed is None):
        raise UsageError("--new-cert and --new-key are both needed", "Only a deployed cluster makes its own.")
    if deployed is None:
        assert pair is not None
        rotate(opts, pair, authority, both)
    elif authority or both or opts.out or opts.html:
        raise UsageError(
            "--new-cacert, --both, --out and --html do not work with --cluster",
            "A deployed cluster keeps its CA.",
        )
    else:
        renew_certificates(deployed, pair, dry_run=opts.dry_run, yes=opts.yes, as_json=opts.as_json)


def rotate(
    opts: ChangeOptions,
    pair: tuple[str, str],
    authority: str | None,
    both: str | None,
    *,
    sentinels: bool = True,
) -> None:
    """Implements the verb for both clusters and sentinels. `pair` is a certificate and its key. If
    `sentinels` is False, only the servers change. Raises CtlError.
    """
    local, is_given = opts.where.local, bool(both)
    if local is not None:
        pair = str(Path(pair[0]).absolute()), str(Path(pair[1]).absolute())
        authority = authority and str(Path(authority).absolute())
        # A saved plan has a file of its own, which no later run rewrites.
        name = f"plan-{secrets.token_hex(4)}-{AUTHORITIES}" if opts.out else AUTHORITIES
        both = str(Path(both).absolute() if both else local.directory / name)
    elif authority is not None and both is None:
        raise UsageError(
            "--new-cacert needs --both",
            "Put both CA certificates into one file on each machine, and name it.",
        )

    async def plan() -> tuple[Change, str]:
        async with opts.location.deployment() as deployment:
            snapshot = await deployment.look(opts.location.seeds)
            require_own_addresses(snapshot.members)
            changed = snapshot if sentinels else snapshot.without_sentinels
            current = await deployment.settings(changed, DIRECTIVES)
        steps = plan_certificates(changed, current, pair, authority, both or "", opts.program)
        now = next(iter(current.values()))[AUTHORITY] if local else ""
        if local is not None:
            own = local.credentials.tls and local.credentials.tls.certificate  # ctl follows a shared file
            as_client = authority is not None or any(
                not has_separate_client(each) or each[PAIR[0]] == own for each in current.values()
            )
            check_certificate(*pair, authority or now, local.host, as_client=as_client)
        whose = counted(snapshot, (NODES, SENTINELS) if sentinels else (NODES,))
        title = f"change the certificates of {whose}"
        risks = certificate_risks(current, authority)
        return Change("rotate-certificates", title, Roster.of(snapshot), steps, risks), now

    change, trusted = run(plan)
    if local is not None and authority is not None and not opts.dry_run:
        require_may_begin(change, opts)  # during an unfinished rotation, the nodes trust this file
        bundle([trusted, authority], Path(both or ""), overwrite=not is_given)
    propose(opts, change)
