"""MODULE: loads commands from Python files. enable-module-command controls who may load them.

Source: https://redis.io/commands/?name=module
"""

from node.base.errors import CommandError
from node.base.quoting import quote
from node.client.client import Client
from node.client.locality import may_use
from node.config.config import Config
from node.config.table import ENABLE_MODULE_COMMAND
from node.modules.loader import ModuleError
from node.modules.service import Modules
from node.registry.help import help_reply
from node.registry.spec import (
    ADMIN,
    LOADING,
    NO_ASYNC_LOADING,
    NOSCRIPT,
    STALE,
    Route,
    Trait,
    command,
    container,
)
from node.resp.encode import OK

_DENIED = (
    b'ERR MODULE command not allowed. If the enable-module-command option is set to "local", you can run it '
    b"from a local connection, otherwise you need to set this option in the configuration file, and then "
    b"restart the server."
)
# Clients match the whole text of this error, so the reason goes only to the log.
_NOT_LOADED = b"ERR Error loading the extension. Please check the server logs."
_CHANGES = ADMIN | NOSCRIPT | NO_ASYNC_LOADING

container(b"MODULE", group="server", since="4.0.0", summary="Commands that manage modules.")


def _check_allowed(config: Config, client: Client) -> None:
    if not may_use(config[ENABLE_MODULE_COMMAND], client.address):
        raise CommandError(_DENIED)


def _load(modules: Modules, path: bytes, args: list[bytes], settings: dict[bytes, bytes]) -> bytes:
    try:
        modules.load(path, args, lambda _: settings)
    except ModuleError:
        raise CommandError(_NOT_LOADED) from None
    return OK


@command(
    b"MODULE|LOAD", arity=-3, group="server", since="4.0.0", flags=_CHANGES, complexity="O(1)",
    needs=(Config, Modules), route=Route.ONE_NODE,
)  # fmt: skip
def load(config: Config, modules: Modules, client: Client, argv: list[bytes]) -> bytes:
    """Adds the commands of a module's file."""
    _check_allowed(config, client)
    return _load(modules, argv[2], argv[3:], {})


@command(
    b"MODULE|LOADEX", arity=-3, group="server", since="7.0.0", flags=_CHANGES, complexity="O(1)",
    needs=(Config, Modules), route=Route.ONE_NODE,
)  # fmt: skip
def loadex(config: Config, modules: Modules, client: Client, argv: list[bytes]) -> bytes:
    """Adds the commands of a module's file, with values for its settings."""
    _check_allowed(config, client)
    settings: dict[bytes, bytes] = {}
    at = 3
    while at < len(argv) and argv[at].upper() == b"CONFIG":
        if at + 2 >= len(argv):
            modules.log_failure(argv[2], "CONFIG needs a name and a value")
            raise CommandError(_NOT_LOADED)
        settings[argv[at + 1]] = argv[at + 2]
        at += 3
    if at < len(argv) and argv[at].upper() != b"ARGS":
        modules.log_failure(argv[2], f"expected CONFIG or ARGS, not {quote(argv[at]).decode()}")
        raise CommandError(_NOT_LOADED)
    return _load(modules, argv[2], argv[at + 1 :], settings)


@command(
    b"MODULE|UNLOAD", arity=3, group="server", since="4.0.0", flags=_CHANGES, complexity="O(1)",
    needs=(Config, Modules), route=Route.ONE_NODE,
)  # fmt: skip
def unload(config: Config, modules: Modules, client: Client, argv: list[bytes]) -> bytes:
    """Unloads a module and removes its commands."""
    _check_allowed(config, client)
    try:
        modules.unload(argv[2])
    except ModuleError as refused:
        raise CommandError(b"ERR Error unloading module: " + str(refused).encode()) from None
    return OK


@command(
    b"MODULE|LIST", arity=2, group="server", since="4.0.0", flags=ADMIN | NOSCRIPT, needs=Modules,
    complexity="O(N), N: modules", tips=("nondeterministic_output_order",), route=Route.ANYWHERE,
    traits=Trait.QUIET,
)  # fmt: skip
def list_(modules: Modules, client: Client, _argv: list[bytes]) -> bytes:
    """Returns the name and version of each module."""
    return modules.listing(client.reply)


@command(
    b"MODULE|HELP", arity=2, group="server", since="5.0.0", flags=LOADING | STALE, complexity="O(1)",
    route=Route.ANYWHERE,
)  # fmt: skip
def help_(_client: Client, _argv: list[bytes]) -> bytes:
    """Lists the subcommands."""
    return help_reply(
        "MODULE",
        (
            "LIST",
            "    List the loaded modules.",
            "LOAD <path> [<arg> ...]",
            "    Load the Python file at <path>; the arguments are passed to its on_load.",
            "LOADEX <path> [CONFIG <name> <value> ...] [ARGS <arg> ...]",
            "    Like LOAD, with values for the module's settings, which are named <module>.<setting>.",
            "UNLOAD <name>",
            "    Unload a module.",
        ),
    )
