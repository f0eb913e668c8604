"""`shoal-node`, or `python -m node [file.conf] [--directive value ...]`; node.app.start does the work."""

import sys
from typing import NoReturn

from node.base.garbage_collection import compact_start
from node.base.installation import explain
from node.base.process_exit import run_to_the_end


def main(*more: str) -> NoReturn:
    """Runs with the arguments of the command line and `more`; exits with status 1 and one clear message when
    the node cannot start.
    """
    run_to_the_end(lambda: sys.exit(start([*sys.argv[1:], *more])))


def start(argv: list[str]) -> int:
    """Runs a node, or one of the tools beside it; returns the exit status."""
    try:
        with compact_start():
            from node.app import start as started
        return started.start(argv)
    except ImportError as error:  # may also come from a type's commands, which are loaded last
        print(explain(error), file=sys.stderr)
        return 1


if __name__ == "__main__":
    main()
