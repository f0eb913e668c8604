"""`ctl cluster deploy` and the verbs that follow it, on machines with real sshd and keepalived."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from programs import PRIVATE_NETWORK

FOLDER = Path(__file__).with_name("machines")


@pytest.mark.slow
@pytest.mark.needs("sshd", "ssh", "keepalived", "nsenter")
@pytest.mark.skipif(os.geteuid() != 0, reason="sshd and the nodes change their user")
@pytest.mark.parametrize("scenario", ["test_life", "test_failures_and_one_shard"])
def test_a_deployed_cluster(private_network: list[str], scenario: str) -> None:
    alone = [word for word in PRIVATE_NETWORK if word != "--map-root-user"]
    inner = [sys.executable, "-m", "pytest", "--noconftest", "-p", "no:cacheprovider", "--tb=short"]
    done = subprocess.run(
        [*alone, *inner, f"{FOLDER}/scenarios.py::{scenario}"],
        env=os.environ | {"PYTHONPATH": str(FOLDER)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
