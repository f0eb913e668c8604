"""`ctl cluster dashboard`"""

import os
import socket
import ssl
import sys
import webbrowser
from contextlib import aclosing, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import click
import trio

from ctl.changes.execute.journal.autopilot_status import read_status
from ctl.core.commands.addresses import LOOPBACK
from ctl.core.commands.common import (
    Addresses,
    ClusterTarget,
    Verb,
    addresses_argument,
    json_option,
    run,
    target,
    target_options,
)
from ctl.core.commands.durations import Duration
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.connect.tls import tls_server
from ctl.core.plan.clusters import clusters_in
from ctl.core.render.console import say
from ctl.dashboard.commands.current_target import CurrentTarget
from ctl.dashboard.commands.key_routes import BODY_MAX, KeyRoutes
from ctl.dashboard.commands.routes import DashboardRoutes
from ctl.dashboard.execute.access import USER, AccessControl, is_this_machine
from ctl.dashboard.execute.changes import ChangeLauncher, Plan, environment_of
from ctl.dashboard.execute.details import DetailsCollector
from ctl.dashboard.execute.observer import ClusterObserver
from ctl.errors import CtlError, UsageError
from ctl.snapshot import Address
from ctl.text import json_text
from ctl.watch.execute import Sampler
from node.base.http_server import port_of, serve

PEM = click.Path(dir_okay=False)


@click.command("dashboard", cls=Verb, example="ctl cluster dashboard --port 8700")
@click.option(
    "--port", default=0, type=click.IntRange(0, 65535), help="Port of the page.  [default: a free one]"
)
@click.option("--no-browser", is_flag=True, help="Only print the address.")
@click.option("--interval", default="1s", type=Duration(0.1), show_default=True, help="Time between updates.")
@click.option("--allow-changes", is_flag=True, help="Let the page change the cluster: move slots, add nodes.")
@click.option("--show-values", is_flag=True, help="Let the page list keys and show their values.")
@click.option(
    "--listen",
    "host",
    default=LOOPBACK,
    show_default=True,
    metavar="HOST",
    help="Serve other hosts too; needs the three options below.",
)
@click.option("--page-cert", type=PEM, help="Certificate of the page, for TLS.")
@click.option("--page-key", type=PEM, help="The key of --page-cert.")
@click.option(
    "--page-password",
    envvar="SHOAL_PAGE_PASSWORD",
    show_envvar=True,
    help=f"Password for the browser, as user {USER}.",
)
@addresses_argument
@target_options
@json_option
def command(
    port: int,
    no_browser: bool,
    interval: float,
    allow_changes: bool,
    show_values: bool,
    host: str,
    page_cert: str | None,
    page_key: str | None,
    page_password: str | None,
    addr: Addresses | None,
    directory: Path,
    user: str | None,
    password: str | None,
    as_json: bool,
) -> None:
    """Show the cluster on a page in the browser, live.

    The page is served from this machine until Ctrl-C, to anybody who has its complete address. With
    --allow-changes, changes can be planned, run, stopped, resumed and rolled back on the page. With
    --show-values, it has a key browser. With both, keys can be edited and deleted.
    """
    where = target(addr, directory, user, password)
    tls = _tls(page_cert, page_key)
    if not is_this_machine(host) and (tls is None or not page_password):
        raise UsageError(
            f"other hosts can connect to {host}, so the page needs TLS and a password",
            "Give --page-cert, --page-key and --page-password. Or serve it locally and use an SSH tunnel.",
        )
    if page_password and tls is None:
        raise UsageError("a password needs TLS, or others can read it", "Add --page-cert and --page-key.")
    show = Dashboard(
        where=where,
        host=host,
        port=port,
        interval_s=interval,
        allow_changes=allow_changes,
        show_values=show_values,
        tls=tls,
        password=page_password,
        as_json=as_json,
        browser=not no_browser,
    )
    with suppress(KeyboardInterrupt):
        run(show.run)


def _tls(certificate: str | None, key: str | None) -> ssl.SSLContext | None:
    if bool(certificate) != bool(key):
        raise UsageError("--page-cert and --page-key must be given together", "A certificate needs its key.")
    return tls_server(certificate, key) if certificate and key else None


@dataclass(frozen=True, slots=True)
class Dashboard:
    """One run of the dashboard."""

    where: ClusterTarget
    host: str
    port: int
    interval_s: float
    allow_changes: bool
    show_values: bool
    tls: ssl.SSLContext | None
    password: str | None
    as_json: bool
    browser: bool

    async def run(self) -> None:
        """Runs until cancelled. Raises CtlError if no node answers or the port is in use."""
        where, current = self.where, CurrentTarget(self.where)
        sampler = Sampler(
            where.credentials, where.seeds, interval_s=self.interval_s, times=True, needs_info=False
        )
        with TemporaryDirectory(prefix="shoal-dashboard-") as directory:
            async with (
                where.fleet() as fleet,
                where.fleet() as status_fleet,
                aclosing(sampler),
                trio.open_nursery() as nursery,
            ):
                observer = ClusterObserver(
                    current.logged_in(sampler.fleet, sampler.sample),
                    current.logged_in(fleet, DetailsCollector(fleet).look),
                    current.logged_in(status_fleet, partial(read_status, status_fleet)),
                    where.local,
                    self.interval_s,
                )
                await observer.first()
                access = AccessControl(self.password, self.tls is not None)
                changer = self._launcher(current, observer, nursery, Path(directory))
                keys = KeyRoutes(
                    lambda: Fleet(current.get().credentials, needs_info=False),
                    lambda: observer.look.now.snapshot,
                )
                site = DashboardRoutes(
                    access,
                    observer,
                    current.get,
                    changer if self.allow_changes else None,
                    self.interval_s,
                    keys=keys if self.show_values else None,
                )
                listeners = await _listen(self.host, self.port)
                nursery.start_soon(partial(serve, listeners, site.answer, tls=self.tls, body_max=BODY_MAX))
                nursery.start_soon(observer.run)
                root = self._root(port_of(listeners))
                self._print_url(f"{root}/{access.token}/")
                if self.browser and has_screen():
                    await trio.to_thread.run_sync(webbrowser.open, f"{root}/{access.once}")

    def _launcher(
        self, current: CurrentTarget, observer: ClusterObserver, nursery: trio.Nursery, directory: Path
    ) -> ChangeLauncher:
        def environment() -> dict[str, str]:
            """Names the members that the page shows: the nodes of --addr may have left the cluster."""
            where, shown = current.get(), observer.look.now.snapshot
            views = [view for each in clusters_in(shown) for view in each.views] or shown.views
            return environment_of(where.credentials, [view.address for view in views], where.local)

        def on_done(plan: Plan) -> None:
            if plan.values.get("name", "").lower() == "requirepass":
                current.use_password(None, plan.values.get("value"))
            observer.inspect_soon()

        selection = [f"--cluster={self.where.deployed.name}"] if self.where.deployed else []
        return ChangeLauncher(environment, nursery, directory, selection, on_done)

    def _root(self, port: int) -> str:
        host = socket.gethostname() if self.host in ("0.0.0.0", "::") else self.host
        return f"{'https' if self.tls else 'http'}://{Address(host, port)}"

    def _print_url(self, url: str) -> None:
        say(json_text({"url": url}) if self.as_json else url)
        sys.stdout.flush()


def has_screen() -> bool:
    """Whether there is a graphical display. Without one, Python would start a browser in this terminal."""
    return sys.platform == "darwin" or bool(os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY"))


async def _listen(host: str, port: int) -> list[trio.SocketListener]:
    """Listens on `host`; port 0 picks a free port. Raises CtlError."""
    try:
        return await trio.open_tcp_listeners(port, host=host)
    except OSError as error:
        why = error.strerror or str(error)
        raise CtlError(f"cannot listen on {host}:{port}: {why}", "Choose another with --port.") from error
