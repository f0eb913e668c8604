"""ctl.core.commands.common: how a verb ends that Ctrl-C stops."""

import io
import os
import signal
import sys

import click
import pytest
import trio

from ctl.core.commands import common
from ctl.core.commands.addresses import address, addresses
from ctl.errors import CtlError, UsageError
from ctl.snapshot import Address
from node.resp.client import LinkError, ReplyError


@pytest.mark.parametrize(("error", "status"), [(LinkError("host:1", "reset"), 3), (ReplyError("LOADING"), 1)])
def test_a_lost_or_refusing_node_ends_any_verb_with_a_message(error: Exception, status: int) -> None:
    async def work() -> None:
        raise error

    with pytest.raises(CtlError, match=str(error)) as raised:
        common.run(work)
    assert raised.value.status == status


def test_ctrl_c_is_acknowledged_while_a_step_finishes(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(common, "STOPPING_NOTICE_S", 0.01)

    async def work() -> None:
        os.kill(os.getpid(), signal.SIGINT)
        said = ""
        with trio.CancelScope(shield=True), trio.fail_after(20):
            while "ctl: stopping after the current step" not in said:
                await trio.sleep(0.01)
                said += capsys.readouterr().err
        await trio.sleep_forever()

    with pytest.raises(KeyboardInterrupt):
        common.run(work)


def test_ctrl_c_during_a_step_that_finishes_stops_only_what_follows() -> None:
    async def work() -> str:
        os.kill(os.getpid(), signal.SIGINT)
        while trio.current_effective_deadline() > trio.current_time():
            await trio.lowlevel.cancel_shielded_checkpoint()
        return "done"

    assert common.run(work) == "done"
    with pytest.raises(KeyboardInterrupt):
        common.run(work, has_sequel=True)


def test_ctrl_c_is_silent_when_nothing_is_pending(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(common, "STOPPING_NOTICE_S", 20.0)

    async def work() -> None:
        os.kill(os.getpid(), signal.SIGINT)
        await trio.sleep_forever()

    with pytest.raises(KeyboardInterrupt):
        common.run(work)
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize(
    ("piped", "error"), [("y\n", None), ("yes\n", None), ("n\n", CtlError), ("", UsageError)]
)
def test_a_piped_answer_counts(
    piped: str, error: type[Exception] | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "stdin", io.StringIO(piped))
    if error is None:
        common.confirm("Do this?", yes=False, as_json=False)
        return
    with pytest.raises(error) as caught:
        common.confirm("Do this?", yes=False, as_json=False)
    assert type(caught.value) is error


def test_common_address_spellings_are_accepted() -> None:
    assert address("7000") == Address("127.0.0.1", 7000)
    assert addresses("7000, [::1]:7001,") == (Address("127.0.0.1", 7000), Address("::1", 7001))
    for wrong in ("0", "70000", "host", "host:"):
        with pytest.raises(click.BadParameter):
            address(wrong)
