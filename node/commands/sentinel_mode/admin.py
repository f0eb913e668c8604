"""SENTINEL subcommands that configure monitoring or force a failover. Error texts are Redis 7.0's."""

from collections.abc import Iterator
from dataclasses import fields, replace
from itertools import islice

from gossip.sentinel.conf import GLOBAL_SETTINGS, InvalidValue, set_global, set_option, value_of
from gossip.sentinel.messages import is_master_name
from gossip.sentinel.model import NO_FAILURE, SimulatedFailure
from gossip.sentinel.settings import MasterSettings, Periods
from node.base.errors import CommandError
from node.base.integers import parse_integer
from node.client.blocks import Block
from node.client.client import Client
from node.client.registry import Clients
from node.commands.sentinel_mode.shared import bytes_of, find_master, subcommand, text_of
from node.config.config import Config
from node.engine.core.glob import glob_matches
from node.registry.help import help_reply
from node.registry.spec import ADMIN, FOR_SENTINELS, command
from node.resp.encode import OK, array, bulk, bulks, error, simple
from node.resp.encode import integer as number
from node.sentinel.service import SentinelService

_LOOKUP_MS = 5_000
_SCRIPTS = ("notification-script", "client-reconfig-script")
_SCRIPTS_DENIED = (
    b"ERR Reconfiguration of scripts path is denied for security reasons. Check the deny-scripts-reconfig "
    b"configuration directive in your Sentinel configuration"
)
_CERTIFICATE_FILES = (
    *(b"tls-cert-file", b"tls-key-file", b"tls-key-file-pass", b"tls-ca-cert-file", b"tls-ca-cert-dir"),
    *(b"tls-client-cert-file", b"tls-client-key-file", b"tls-client-key-file-pass"),
)
_BAD_HOST = b"ERR Invalid IP address or hostname specified"
_CONFIG_USAGE = b"ERR Only SENTINEL CONFIG GET <option> / SET <option> <value> are supported."


@command(
    b"SENTINEL|MONITOR", arity=6, group="sentinel", since="2.8.4", flags=ADMIN, among=FOR_SENTINELS,
    needs=(SentinelService, Clients), complexity="O(1)", waits=True,
)  # fmt: skip
def monitor(sentinels: SentinelService, clients: Clients, client: Client, argv: list[bytes]) -> bytes | Block:
    """Starts to watch a master."""
    name, host = text_of(argv[2]), text_of(argv[3])
    quorum, port = parse_integer(argv[5]), parse_integer(argv[4])
    if quorum is None:
        raise CommandError(b"ERR Invalid quorum")
    if port is None:
        raise CommandError(b"ERR Invalid port")
    if quorum <= 0:
        raise CommandError(b"ERR Quorum must be 1 or greater.")
    if not 0 < port < 1 << 16:
        raise CommandError(b"ERR Invalid port number.")
    if not is_master_name(name):
        raise CommandError(b"ERR A master's name must not contain commas, spaces or control characters")
    address = sentinels.names.find(host, port)
    if address is None:
        return _wait_for_name(sentinels, clients, client, host)
    periods = sentinels.core.state.periods
    settings = MasterSettings(
        quorum=quorum,
        down_after_ms=periods.default_down_after,
        failover_timeout_ms=periods.default_failover_timeout,
    )
    with sentinels.order() as now_ms:
        sentinels.core.monitor(name, address, settings, now_ms)
    return OK


def _wait_for_name(sentinels: SentinelService, clients: Clients, client: Client, host: str) -> Block:
    """Blocks the request until the DNS lookup finishes, then retries it. Raises CommandError if no lookup was
    started or the host is unknown.
    """

    def go_on() -> None:
        if client.blocked is block:
            clients.end_block(client)
            client.resume()

    if not sentinels.names.wait(host, go_on):
        raise CommandError(_BAD_HOST)
    deadline_ms = client.now_ms + _LOOKUP_MS
    block = Block(b"name", deadline_ms, lambda: error(_BAD_HOST), lambda: None, retry=True)
    return block


@subcommand(b"REMOVE", arity=3, since="2.8.4")
def remove(sentinels: SentinelService, _client: Client, argv: list[bytes]) -> bytes:
    """Stops monitoring a master."""
    with sentinels.order() as now_ms:
        sentinels.core.remove(text_of(argv[2]), now_ms)
    return OK


@subcommand(b"RESET", arity=3, since="2.8.4", complexity="O(N) where N is the number of monitored masters")
def reset(sentinels: SentinelService, _client: Client, argv: list[bytes]) -> bytes:
    """Forgets the replicas, the sentinels and the failover of all masters whose name matches."""
    names = [name for name in sentinels.core.state.masters if glob_matches(argv[2], bytes_of(name))]
    with sentinels.order() as now_ms:
        sentinels.core.reset(names, now_ms)
    return number(len(names))


@subcommand(b"FAILOVER", arity=3, since="2.8.4")
def failover(sentinels: SentinelService, _client: Client, argv: list[bytes]) -> bytes:
    """Forces a failover, even if the master is healthy."""
    with sentinels.order() as now_ms:
        sentinels.core.failover(text_of(argv[2]), now_ms)
    return OK


@subcommand(b"FLUSHCONFIG", arity=2, since="2.8.4")
def flushconfig(sentinels: SentinelService, _client: Client, _argv: list[bytes]) -> bytes:
    """Rewrites the configuration file."""
    with sentinels.order() as now_ms:
        sentinels.core.flush_config(now_ms)
    if sentinels.is_unsaved:
        raise CommandError(b"ERR Failed to save config file. Check server logs.")
    return OK


# SET


@subcommand(b"SET", arity=-5, since="2.8.4")
def set_(sentinels: SentinelService, _client: Client, argv: list[bytes]) -> bytes:
    """Changes the configuration of a master: all of the options, or none."""
    before = find_master(sentinels, argv[2]).settings
    settings = replace(before, renamed_commands=dict(before.renamed_commands))
    args = iter([text_of(arg) for arg in argv[3:]])
    descriptions = [_set_one(sentinels, settings, option, args) for option in args]
    with sentinels.order() as now_ms:
        sentinels.core.set_options(text_of(argv[2]), settings, descriptions, now_ms)
    return OK


def _set_one(sentinels: SentinelService, settings: MasterSettings, name: str, args: Iterator[str]) -> str:
    """Consumes one option's values from `args`; returns the text of its event. Raises CommandError."""
    option = name.lower()
    count = 2 if option == "rename-command" else 1
    values = list(islice(args, count))
    if len(values) < count:
        raise CommandError(f"ERR Unknown option or number of arguments for SENTINEL SET '{name}'".encode())
    if option in _SCRIPTS and sentinels.core.settings.deny_scripts_reconfig:
        raise CommandError(_SCRIPTS_DENIED)
    try:
        known = set_option(settings, option, values, sentinels.file.is_program)
    except InvalidValue:
        raise CommandError(f"ERR Invalid argument '{values[0]}' for SENTINEL SET '{name}'".encode()) from None
    if not known:
        raise CommandError(f"ERR Unknown option or number of arguments for SENTINEL SET '{name}'".encode())
    return f"{option} {'******' if option == 'auth-pass' else ' '.join(values)}"


# CONFIG, DEBUG


@command(
    b"SENTINEL|CONFIG", arity=-3, group="sentinel", since="6.2.0", flags=ADMIN, among=FOR_SENTINELS,
    needs=(SentinelService, Config), complexity="O(N) when N is the number of parameters",
)  # fmt: skip
def config(sentinels: SentinelService, directives: Config, client: Client, argv: list[bytes]) -> bytes:
    """Reads or changes the settings of this sentinel."""
    what = argv[2].lower()
    if what == b"get" and len(argv) == 4 and argv[3].lower().startswith(b"tls-"):
        return client.reply.map([(bulk(name), bulk(value)) for name, value in directives.get([argv[3]])])
    if what == b"set" and len(argv) > 3 and len(argv) % 2 and all(map(_is_certificate_file, argv[3::2])):
        directives.set_many(list(zip(argv[3::2], argv[4::2], strict=True)), is_loading=False)
        return flushconfig(sentinels, client, argv)
    if what == b"get" and len(argv) == 4:
        names = [name for name in GLOBAL_SETTINGS if glob_matches(argv[3], name.encode(), nocase=True)]
        found = [(name, value_of(sentinels.core.settings, name)) for name in names]
        return client.reply.map([(bulk(name.encode()), bulk(bytes_of(value))) for name, value in found])
    if what == b"set" and len(argv) > 3 and len(argv) % 2:
        _set_globals(sentinels, [text_of(arg) for arg in argv[3:]])
        return OK
    raise CommandError(_CONFIG_USAGE)


def _is_certificate_file(name: bytes) -> bool:
    """Whether a directive names a TLS file.

    Sentinels have no CONFIG SET, so SENTINEL CONFIG SET takes these directives. Redis's does not.
    """
    return name.lower() in _CERTIFICATE_FILES


def _set_globals(sentinels: SentinelService, args: list[str]) -> None:
    """Applies all of the settings or none. Raises CommandError."""
    settings = sentinels.core.settings
    wanted = replace(settings)
    for name, value in zip(args[::2], args[1::2], strict=True):
        if name.lower() not in GLOBAL_SETTINGS:
            raise CommandError(f"ERR Invalid argument '{name}' to SENTINEL CONFIG SET".encode())
        try:
            set_global(wanted, name.lower(), value)
        except InvalidValue:
            text = f"ERR Invalid value '{value}' to SENTINEL CONFIG SET '{name}'"
            raise CommandError(text.encode()) from None
    before = (settings.sentinel_user, settings.sentinel_pass)
    for field in fields(settings):
        setattr(settings, field.name, getattr(wanted, field.name))
    with sentinels.order() as now_ms:
        log_in_anew = before != (settings.sentinel_user, settings.sentinel_pass)
        sentinels.core.settings_changed(now_ms, log_in_anew=log_in_anew)


@subcommand(b"DEBUG", arity=-2, since="7.0.0", complexity="O(N) where N is the number of parameters")
def debug(sentinels: SentinelService, client: Client, argv: list[bytes]) -> bytes:
    """Reads or changes the periods and timeouts of this sentinel, in milliseconds."""
    periods = sentinels.core.state.periods
    names = {field.name.replace("_", "-").encode(): field.name for field in fields(Periods)}
    if len(argv) == 2:
        descriptions = [
            (bulk(name.upper()), bulk(b"%d" % getattr(periods, at))) for name, at in names.items()
        ]
        return client.reply.map(descriptions)
    wanted: dict[str, int] = {}
    for at in range(2, len(argv), 2):
        name, value = names.get(argv[at].lower()), argv[at + 1 : at + 2]
        if name is None or not value:
            raise CommandError(
                b"ERR Unknown option or number of arguments for SENTINEL DEBUG '%b'" % argv[at]
            )
        ms = parse_integer(value[0])
        if ms is None or ms <= 0:
            raise CommandError(b"ERR Invalid argument '%b' for SENTINEL DEBUG '%b'" % (value[0], argv[at]))
        wanted[name] = ms
    for name, ms in wanted.items():
        setattr(periods, name, ms)
    with sentinels.order() as now_ms:
        sentinels.core.settings_changed(now_ms)
    return OK


@subcommand(b"SIMULATE-FAILURE", arity=-3, since="3.2.0")
def simulate_failure(sentinels: SentinelService, _client: Client, argv: list[bytes]) -> bytes:
    """Makes this sentinel crash during the next failover that it leads."""
    kinds = {
        failure.name.lower().replace("_", "-").encode(): failure
        for failure in SimulatedFailure
        if failure.name
    }
    wanted = NO_FAILURE
    for arg in argv[2:]:
        if arg.lower() == b"help":
            return array([simple(name) for name in kinds])
        failure = kinds.get(arg.lower())
        if failure is None:
            raise CommandError(b"ERR Unknown failure simulation specified")
        wanted |= failure
    sentinels.core.state.simulated = wanted
    return OK


@subcommand(b"PENDING-SCRIPTS", arity=2, since="2.8.4")
def pending_scripts(sentinels: SentinelService, client: Client, _argv: list[bytes]) -> bytes:
    """Lists the running and scheduled scripts."""
    now_ms = sentinels.now_ms()
    descriptions = []
    for job in sentinels.scripts.jobs:
        runs = job.started_ms != 0
        took_ms = now_ms - job.started_ms if runs else max(0, job.due_ms - now_ms)
        descriptions.append(
            client.reply.map(
                [
                    (bulk(b"argv"), bulks([bytes_of(arg) for arg in job.argv])),
                    (bulk(b"flags"), bulk(b"running" if runs else b"scheduled")),
                    (bulk(b"pid"), number(job.pid)),
                    (bulk(b"run-time" if runs else b"run-delay"), number(took_ms)),
                    (bulk(b"retry-num"), number(job.tries)),
                ]
            )
        )
    return array(descriptions)


@subcommand(b"HELP", arity=2, since="6.2.0")
def help_(_sentinels: SentinelService, _client: Client, _argv: list[bytes]) -> bytes:
    """Returns helpful text about the subcommands."""
    return help_reply("SENTINEL", _HELP)


_HELP = (
    "CKQUORUM <master-name>",
    "    Check whether enough sentinels are up to declare this master down and to replace it.",
    "CONFIG GET <pattern>",
    "    Return this sentinel's settings whose names match the pattern.",
    "CONFIG SET <setting> <value> [<setting> <value> ...]",
    "    Change settings of this sentinel, or its certificate files (tls-cert-file, ...).",
    "DEBUG [<period> <milliseconds> ...]",
    "    Return or change periods and timeouts.",
    "FAILOVER <master-name>",
    "    Force a failover to one of the replicas, even if the master is healthy.",
    "FLUSHCONFIG",
    "    Write the configuration file again.",
    "GET-MASTER-ADDR-BY-NAME <master-name>",
    "    Return the address of this master.",
    "INFO-CACHE <master-name> [<master-name> ...]",
    "    Return the last INFO of these masters and of their replicas.",
    "IS-MASTER-DOWN-BY-ADDR <ip> <port> <current-epoch> <runid>",
    "    Used by other sentinels to ask whether this sentinel sees a master as down, and for its vote.",
    "MASTER <master-name>",
    "    Return the state of this master.",
    "MASTERS",
    "    Return the state of all masters.",
    "MONITOR <name> <ip> <port> <quorum>",
    "    Start monitoring a master.",
    "MYID",
    "    Return the id of this sentinel.",
    "PENDING-SCRIPTS",
    "    List the running and queued scripts.",
    "REMOVE <master-name>",
    "    Stop monitoring a master.",
    "REPLICAS <master-name>",
    "    Return the state of the replicas of this master.",
    "RESET <pattern>",
    "    Forget the replicas and sentinels of masters whose name matches.",
    "SENTINELS <master-name>",
    "    Return the state of the other sentinels that watch this master.",
    "SET <master-name> <option> <value> [<option> <value> ...]",
    "    Change the configuration of this master.",
    "SIMULATE-FAILURE [CRASH-AFTER-ELECTION] [CRASH-AFTER-PROMOTION] [HELP]",
    "    Crash during the next failover that this sentinel leads.",
)
