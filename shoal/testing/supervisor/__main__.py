"""`python -m shoal.testing.supervisor KIND`, with a socket to the test as standard input."""

from __future__ import annotations

import os
import socket
import sys

from shoal.commands import stop_at_foreign_packages


def main(kind: str) -> None:
    if os.fork():  # a tool that kills the test with all its descendants must leave us to clean up
        os._exit(0)
    stop_at_foreign_packages()
    from ctl.execute.local.forerunner import begin_for

    begin_for([kind, "create"])
    from shoal.testing.supervisor.serve import serve

    serve(kind, socket.socket(fileno=sys.stdin.fileno()))
    os._exit(0)  # at once: the test waits for the socket to close


if __name__ == "__main__":
    main(sys.argv[1])
