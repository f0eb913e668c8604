"""Clusters that are created or started at the same time never share a port or a directory."""

from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace
from functools import partial
from typing import Any

import pytest
import trio

from ctl.access.execute.missed_rotation import require_rotated
from ctl.core.execute.connect.fleet import Credentials, concurrently
from ctl.core.plan.proxy import proxy_directives
from ctl.errors import CtlError
from ctl.local.execute import cluster as local
from ctl.local.execute import ports
from ctl.local.execute.prefork import OWN_SERVER
from ctl.local.execute.start import start_nodes
from ctl.membership.execute.create import LocalSpec, create_local
from waiting import TIMEOUT_S

pytestmark = pytest.mark.costly

Verb = Callable[[], Awaitable[object]]


@pytest.fixture
def other(ctl: Any) -> Iterator[Any]:
    other = replace(ctl, directory=ctl.directory.with_name("other"))
    yield other
    if local.load(other.directory) is not None:
        other("destroy", "--yes", "--timeout", "0.5")


def create(ctl: Any, port: int | None, proxy_port: int = 0) -> Verb:
    directives = tuple(proxy_directives(proxy_port, tls=False).items()) if proxy_port else ()
    spec = LocalSpec(ctl.directory, "127.0.0.1", port, 1, 0, OWN_SERVER, directives, Credentials())
    return partial(create_local, spec, lambda _: None, timeout_s=TIMEOUT_S)


def start(ctl: Any) -> Verb:
    return partial(
        start_nodes,
        ctl.cluster,
        ctl.cluster.nodes,
        lambda _: None,
        timeout_s=TIMEOUT_S,
        check=require_rotated,
    )


def errors_of(*verbs: Verb) -> list[str]:
    """Runs them in one event loop, so that all check their ports before any node listens."""
    errors: list[str] = []

    async def run(verb: Verb) -> None:
        try:
            await verb()
        except CtlError as error:
            errors.append(error.text)

    trio.run(concurrently, [partial(run, verb) for verb in verbs])
    return errors


@pytest.mark.slow
def test_only_one_cluster_gets_a_proxy_port(ctl: Any, other: Any, free_run: Callable[[int], int]) -> None:
    port = free_run(3)
    in_use = f"the proxy port {port} is in use"
    assert errors_of(create(ctl, port + 1, port), create(other, port + 2, port)) == [in_use]

    winner, loser, free = (ctl, other, port + 2) if ctl.directory.exists() else (other, ctl, port + 1)
    winner("stop")
    [error] = errors_of(start(winner), create(loser, free, port))
    assert error.startswith(in_use)


def test_both_find_free_ports(
    ctl: Any, other: Any, free_run: Callable[[int], int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ports, "CLUSTER", replace(ports.CLUSTER, default=free_run(2)))
    assert errors_of(create(ctl, None), create(other, None)) == []
    assert ctl.cluster.addresses != other.cluster.addresses


def test_a_directory_is_created_and_started_once(ctl: Any, free_run: Callable[[int], int]) -> None:
    port = free_run(2)
    [error] = errors_of(create(ctl, port), create(ctl, port + 1))
    assert error.startswith("another ctl is creating")
    ctl("stop")
    assert errors_of(start(ctl), start(ctl)) == []
    assert ctl.cluster.running


def test_start_does_not_mistake_another_cluster_for_its_own(
    ctl: Any, other: Any, free_run: Callable[[int], int]
) -> None:
    port = free_run(1)
    trio.run(create(ctl, port))
    ctl("stop")
    trio.run(create(other, port))
    assert f"port {port} is already in use" in ctl("start", status=1)
