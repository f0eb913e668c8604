"""The commands `shoal`, `ctl`, `shoal-node` and `shoal-sentinel`.

Other projects have packages named `node`, `gossip` or `ctl` too. In a shared environment the later install
overwrites files of the earlier one, and the mixture fails with a puzzling error or runs the wrong program.
Each of our packages therefore carries a marker, which every command checks first.
"""

import sys
from importlib import import_module
from types import ModuleType

PACKAGES = ("ctl", "node", "gossip")
INTERRUPTED = 130


def shoal() -> None:
    """The control plane under the project's own name, which clashes with no other command."""
    _control("shoal")


def ctl() -> None:
    """The control plane under its short name."""
    _control("ctl")


def _control(name: str) -> None:
    try:
        stop_at_foreign_packages()
        from ctl.local.execute.prefork import begin_for

        begin_for(sys.argv[1:])
        from ctl.cli import cli
    except KeyboardInterrupt:
        print(f"{name}: interrupted", file=sys.stderr)
        sys.exit(INTERRUPTED)
    from node.base.installation import explain
    from node.base.process_exit import run_to_the_end

    try:
        run_to_the_end(lambda: cli(prog_name=name))
    except ImportError as failed:  # verbs are loaded when they are called
        sys.exit(f"{name}: {explain(failed)}")


def node() -> None:
    """Runs `shoal-node`."""
    stop_at_foreign_packages()
    from node.__main__ import main

    main()


def sentinel() -> None:
    """Runs `shoal-sentinel`, which is `shoal-node --sentinel`."""
    stop_at_foreign_packages()
    from node.__main__ import main

    main("--sentinel")


def stop_at_foreign_packages() -> None:
    """Exits with an explanation unless `ctl`, `node` and `gossip` are Shoal's."""
    for name in PACKAGES:
        try:
            package = import_module(name)
        except ImportError as missing:
            sys.exit(_report(name, f"cannot be imported ({missing})"))
        if not getattr(package, "OF_SHOAL", False):
            sys.exit(_report(name, f"in {_place(package)} belongs to another project"))


def _place(package: ModuleType) -> str:
    """The package's file, or its folder if it has no `__init__.py`."""
    return package.__file__ or next(iter(package.__path__))


def _report(name: str, what: str) -> str:
    return (
        f"shoal: the Python package '{name}' {what}, and Shoal needs its own package of that name.\n"
        f"       Install Shoal into an environment of its own: python3 -m venv shoal-env, then "
        f"shoal-env/bin/pip install with the same arguments as before.\n"
        f"       If PYTHONPATH is set, remove the folder with the other '{name}' from it."
    )
