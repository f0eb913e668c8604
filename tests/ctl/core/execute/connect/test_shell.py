"""ctl.core.execute.connect.shell: what the error of a failed command says."""

import pytest

from ctl.core.execute.connect.shell import run_shell
from ctl.errors import CtlError
from waiting import TIMEOUT_S


async def test_the_error_has_the_last_message_whole() -> None:
    command = r"printf 'retrying\nFailed: InvalidAccessKeyId\n\tstatus code: 403\n'; exit 1"
    with pytest.raises(CtlError, match=r"status 1: Failed: InvalidAccessKeyId status code: 403$"):
        await run_shell(command, {}, "the command", timeout_s=TIMEOUT_S)
