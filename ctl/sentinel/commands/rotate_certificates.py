"""`ctl sentinel rotate-certificates`"""

from typing import Any

import click

from ctl.access.commands.rotate_certificates import certificate_options, rotate
from ctl.core.commands.common import Verb
from ctl.sentinel.commands.change import SentinelChangeOptions, watched_change_options


@click.command(
    "rotate-certificates",
    cls=Verb,
    example="ctl sentinel rotate-certificates --new-cert node.crt --new-key node.key",
)
@certificate_options
@click.option(
    "--only",
    type=click.Choice(["servers"]),
    help="Leave the sentinels out: those of Redis and Valkey need a restart for new certificates.",
)
@watched_change_options
def command(
    certificate: str, key: str, authority: str | None, both: str | None, only: str | None, **options: Any
) -> None:
    """Change certificates without disrupting clients.

    Servers and sentinels change without a restart. A certificate from the same CA is changed at once.
    With --new-cacert they first trust both CAs, then get the new certificates, and then trust only the
    new CA. Between these stages ctl exits and says what your clients need; `ctl sentinel resume`
    continues.

    The files must be on the machines of servers and sentinels, at the same paths on all of them.
    """
    rotate(SentinelChangeOptions.of(options), (certificate, key), authority, both, sentinels=only is None)
