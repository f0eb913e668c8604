"""A source that has given away all its slots becomes its target's replica, and may take over."""

import shlex
from typing import Any

import pytest

from ctl.errors import CtlError
from ctl.slots.execute.loss_watch import LossWatch
from small_clusters import Create, send
from waiting import wait_until

pytestmark = pytest.mark.guarantee


@pytest.mark.parametrize("verb", ["reshard", pytest.param("remove-node", marks=pytest.mark.slow)])
def test_resume_says_how_to_go_on(ctl: Any, create: Create, verb: str) -> None:
    target = create(2, 0, "--", "--repl-diskless-sync-delay", "0")
    source = target + 1
    arguments = f"--from {source} --to {target} --slots 8192" if verb == "reshard" else str(source)

    def interrupt(*_: object) -> None:
        raise CtlError("stopped by the test")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(LossWatch, "forget", interrupt)  # after the moves
        ctl(verb, *arguments.split(), "--yes", status=1)
    wait_until(lambda: send(source, "INFO").get("master_link_status") == "up")
    ctl("failover", str(source))
    hint = ctl("resume", status=3).split("`")[1]
    ctl(*shlex.split(hint)[2:])
    ctl("resume")
    assert send(target, "GET a") == "kept"
