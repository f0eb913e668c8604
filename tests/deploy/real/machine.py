"""Commands and clients on the machine that runs the shipped files."""

import os
import shlex
import subprocess
from pathlib import Path

from redis import Redis

ROOT = Path(__file__).parents[3]
PASSWORD = "secret"
DEADLINE_S = 3600  # a build compiles all of Shoal


def run(command: str, *arguments: str, **variables: str) -> str:
    """Returns the output of a command, which must succeed. It gets none of the user's settings for Shoal."""
    inherited = {key: value for key, value in os.environ.items() if not key.startswith("SHOAL_")}
    ended = subprocess.run(
        [*shlex.split(command), *arguments], cwd=ROOT, env=inherited | variables, stdin=subprocess.DEVNULL,
        capture_output=True, text=True, timeout=DEADLINE_S, check=False,
    )  # fmt: skip
    assert ended.returncode == 0, f"{command}\n{ended.stdout}{ended.stderr}"
    return ended.stdout.strip()


def client(port: int, password: str | None = PASSWORD) -> Redis:
    return Redis("127.0.0.1", port, password=password, socket_timeout=30, retry=None, decode_responses=True)
