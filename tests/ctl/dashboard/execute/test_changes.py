"""Changes that are asked for on the dashboard's page."""

import os
import sys
from collections.abc import Mapping
from pathlib import Path

import pytest
import trio

from ctl.core.execute.connect.fleet import Credentials
from ctl.core.execute.connect.tls import TlsOptions
from ctl.dashboard import render
from ctl.dashboard.execute import changes as module
from ctl.dashboard.execute.changes import ChangeLauncher, args_of, environment_of
from ctl.errors import CtlError, UsageError
from ctl.snapshot import Address

# Writes the plan that it is told to, and says what it was given. What changes something waits for Ctrl-C.
STAND_IN = """
import json, signal, sys, time
args = sys.argv[1:]
def end(*_):
    print(json.dumps({"error": "stopped", "hint": "resume"})); sys.exit(130)
signal.signal(signal.SIGINT, end)
for arg in args:
    if arg.startswith("--out="):
        open(arg[6:], "w").write("{}")
        args = [each for each in args if not each.startswith("--out=")]
        print(json.dumps({"args": args, "typed": sys.stdin.read()}))
        sys.exit()
if "--dry-run" in args:
    sys.exit(print(json.dumps({"plan": [time.time() if args[0] == "failover" else "the same"]})))
if args[0] == "rollback":
    sys.exit(print("half a docum"))
sys.stdin.read()  # it is closed once the launcher knows this process
open(args[-1] + ".begun", "w").close()
time.sleep(600)
"""


@pytest.fixture
def stand_in(monkeypatch: pytest.MonkeyPatch) -> None:
    """In place of `ctl cluster`."""
    monkeypatch.setattr(module, "CTL", (sys.executable, "-c", STAND_IN))


@pytest.mark.parametrize(
    ("verb", "values", "expected"),
    [
        (
            "reshard",
            {"to": "a:1", "from": "all", "slots": "5"},
            ["reshard", "--from=all", "--to=a:1", "--slots=5"],
        ),
        ("rebalance", {"by": "keys", "use-empty": "yes"}, ["rebalance", "--by=keys", "--use-empty"]),
        ("add-node", {"address": "", "replica": "yes"}, ["add-node", "--replica"]),
        ("remove-node", {"node": "--yes"}, ["remove-node", "--", "--yes"]),
        ("set-config", {"name": "--out=/x", "value": "-1"}, ["set-config", "--", "--out=/x", "-1"]),
        ("set-config", {"name": "requirepass", "value": ""}, ["set-config", "--", "requirepass", ""]),
        ("add-shard", {"places": " a:1 --yes"}, ["add-shard", "--", "a:1", "--yes"]),
    ],
)
def test_form_values_cannot_inject_options(verb: str, values: Mapping[str, str], expected: list[str]) -> None:
    assert args_of(verb, values) == (expected, "")


def test_a_password_is_not_among_the_arguments() -> None:
    values = {"name": "requirepass", "value": "secret"}
    assert args_of("set-config", values) == (["set-config", "--stdin", "--", "requirepass"], "secret")


FORBIDDEN = [("destroy", {}), ("reshard", {"out": "/x"}), ("call", {"": "FLUSHALL"})]


@pytest.mark.parametrize(("verb", "values"), FORBIDDEN)
def test_unsupported_verbs_and_values_are_rejected(verb: str, values: Mapping[str, str]) -> None:
    with pytest.raises(UsageError):
        args_of(verb, values)


def test_credentials_are_hidden_from_other_users(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith("SHOAL_")]:  # settings of the test run
        monkeypatch.delenv(name)
    monkeypatch.setenv("SHOAL_DIR", "elsewhere")
    monkeypatch.setenv("HOME", "/home/a")
    secret = Credentials("admin", "geheim", TlsOptions(ca_file="/ca", insecure=True))
    found = environment_of(secret, [Address("a", 1), Address("::1", 2)], None)
    ours = {name: value for name, value in found.items() if name.startswith("SHOAL_")}
    assert ours == {
        "SHOAL_ADDR": "a:1,[::1]:2", "SHOAL_USER": "admin", "SHOAL_PASSWORD": "geheim", "SHOAL_TLS": "1",
        "SHOAL_CACERT": "/ca", "SHOAL_INSECURE": "1",
    }  # fmt: skip
    assert found["HOME"] == "/home/a"


@pytest.mark.usefixtures("stand_in")
async def test_a_plan_is_run_by_its_number_and_stopped(nursery: trio.Nursery, tmp_path: Path) -> None:
    changer = ChangeLauncher(dict, nursery, tmp_path)
    first = await changer.plan("reshard", {"slots": "1", "to": "a:1"})
    planned = await changer.plan("remove-node", {"node": "a b"})
    assert planned.document == {"args": ["remove-node", "--dry-run", "--json", "--", "a b"], "typed": ""}
    assert render.plan(planned.args, {})["command"] == "ctl cluster remove-node -- 'a b'"
    with pytest.raises(CtlError, match="not the latest"):
        changer.run(first.number)
    changer.run(planned.number)
    with pytest.raises(CtlError, match="still running"):
        await changer.plan("resume", {"journal": "a.journal"})
    with trio.fail_after(60):
        while not (tmp_path / "plan.json.begun").exists():
            await trio.sleep(0.01)
        changer.stop()
        assert (changer.running, changer.stopping) == (planned, True)
        while changer.running:
            await trio.sleep(0.01)
    assert changer.outcome is not None
    assert changer.outcome["error"] == "stopped"
    with pytest.raises(CtlError, match="not the latest"):
        changer.run(planned.number)
    with pytest.raises(CtlError, match="no change running"):
        changer.stop()


@pytest.mark.usefixtures("stand_in")
@pytest.mark.parametrize(
    ("verb", "error"),
    [
        ("rollback", "it exited without a message"),
        ("failover", "the cluster has changed since the plan was made"),
    ],
)
async def test_a_silent_exit_and_an_outdated_plan_are_reported(
    nursery: trio.Nursery, tmp_path: Path, verb: str, error: str
) -> None:
    changer = ChangeLauncher(dict, nursery, tmp_path)
    changer.run((await changer.plan(verb, {})).number)
    with trio.fail_after(60):
        while changer.running:
            await trio.sleep(0.01)
    assert changer.outcome is not None
    assert changer.outcome["error"] == error


@pytest.mark.usefixtures("stand_in")
async def test_the_end_of_the_dashboard_stops_a_change_and_waits_for_it(tmp_path: Path) -> None:
    async with trio.open_nursery() as nursery:
        changer = ChangeLauncher(dict, nursery, tmp_path)
        changer.run((await changer.plan("rebalance", {})).number)
        with trio.fail_after(60):
            while not (tmp_path / "plan.json.begun").exists():
                await trio.sleep(0.01)
        process = changer._process
        assert process is not None
        nursery.cancel_scope.cancel()
    assert process.returncode == 130
