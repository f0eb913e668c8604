"""Converts between the `sentinel …` lines of sentinel.conf and the state. The leading word is left out here.

The order of lines does not matter: primaries are read first, then the lines about them. We read the files
that Redis writes, and Redis reads ours.

Source: sentinel.conf of Redis 7.0, including its error messages.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from random import Random

from gossip.sentinel.messages import is_master_name, is_run_id
from gossip.sentinel.model import Address, Master, Peer, Replica, Role, SentinelState
from gossip.sentinel.settings import GlobalSettings, MasterSettings

Args = Sequence[str]
Resolve = Callable[[str], Address | None]
"""Maps a host, as written, to an address with port 0; None if it cannot be resolved."""

UNRECOGNIZED = "Unrecognized sentinel configuration statement."
NO_SUCH_MASTER = "No such master with specified name."
_EPOCH_MAX = 2**64 - 1
_INT_MAX = 2**31 - 1


class ConfError(Exception):
    """An invalid line of sentinel.conf.

    `line` is the index of the offending line among the given lines, from 0.
    """

    def __init__(self, reason: str, line: int) -> None:
        super().__init__(reason)
        self.reason = reason
        self.line = line


class InvalidValue(Exception):  # noqa: N818
    """An invalid value; the message says why."""


@dataclass(frozen=True, slots=True)
class Environment:
    """What the reader needs to know about the machine."""

    resolve: Callable[[str, bool], Address | None]  # takes a host, and whether names may be resolved
    is_program: Callable[[str], bool]


def read(
    lines: Sequence[Args], outside: Environment, rng: Random, now_ms: int
) -> tuple[SentinelState, GlobalSettings]:
    """Parse the `sentinel` lines of sentinel.conf. Raises ConfError."""
    reader = _Reader(outside, SentinelState.fresh(rng), now_ms)
    for turn in (_GLOBAL, _FIRST, None):
        for number, args in enumerate(lines):
            name = args[0].lower()
            if (name in _FIRST) != (turn is _FIRST) or (name in _GLOBAL) != (turn is _GLOBAL):
                continue
            try:
                reader.take(name, args[1:])
            except InvalidValue as refused:
                raise ConfError(str(refused), number) from None
    return reader.state, reader.settings


class _Reader:
    def __init__(self, outside: Environment, state: SentinelState, now_ms: int) -> None:
        self.state = state
        self.settings = GlobalSettings()
        self._outside = outside
        self._now_ms = now_ms

    def take(self, name: str, args: Args) -> None:
        known = _LINES.get(name)
        if known is None or len(args) != known[0]:
            raise InvalidValue(UNRECOGNIZED)
        known[1](self, *args)

    def master(self, name: str) -> Master:
        master = self.state.masters.get(name)
        if master is None:
            raise InvalidValue(NO_SUCH_MASTER)
        return master

    def address(self, host: str, port: str, what: str) -> Address:
        number = number_of(port, 1, 65535, f"Invalid port of the {what}: '{port}'")
        found = self._outside.resolve(host, self.settings.resolve_hostnames)
        if found is None:
            raise InvalidValue(f"Wrong hostname or port for {what}.")
        return Address(found.ip, number, found.hostname)

    # lines about the sentinel itself

    def myid(self, run_id: str) -> None:
        if not is_run_id(run_id):
            raise InvalidValue("Malformed Sentinel id in myid option.")
        self.state.run_id = run_id

    def current_epoch(self, epoch: str) -> None:
        self.state.current_epoch = max(self.state.current_epoch, _epoch(epoch))

    def set_global(self, name: str, value: str) -> None:
        set_global(self.settings, name, value)

    # lines about a primary

    def monitor(self, name: str, host: str, port: str, quorum: str) -> None:
        if not is_master_name(name):
            raise InvalidValue("A master's name must not contain commas, spaces or control characters.")
        votes = number_of(quorum, 1, _INT_MAX, "Quorum must be 1 or greater.")
        number = number_of(port, 1, 65535, "Invalid port number")
        if name in self.state.masters:
            raise InvalidValue("Duplicate master name.")
        found = self._outside.resolve(host, self.settings.resolve_hostnames)
        if found is None:
            raise InvalidValue("Can't resolve instance hostname.")
        settings = MasterSettings(quorum=votes)
        link = self.state.new_link(found_at := Address(found.ip, number, found.hostname), self._now_ms)
        master = Master(name, name, found_at, link, settings=settings)
        master.role_reported_ms = self._now_ms
        link.users.append(master)
        self.state.masters[name] = master

    def set_option(self, option: str, name: str, value: str) -> None:
        set_option(self.master(name).settings, option, [value], self._outside.is_program)

    def config_epoch(self, name: str, epoch: str) -> None:
        master = self.master(name)
        master.config_epoch = _epoch(epoch)
        self.state.current_epoch = max(self.state.current_epoch, master.config_epoch)

    def leader_epoch(self, name: str, epoch: str) -> None:
        master = self.master(name)
        master.leader_epoch = _epoch(epoch)
        self.state.current_epoch = max(self.state.current_epoch, master.leader_epoch)

    def known_replica(self, name: str, host: str, port: str) -> None:
        master = self.master(name)
        address = self.address(host, port, "replica")
        if address in master.replicas:
            raise InvalidValue("Duplicate hostname and port for replica.")
        if address == master.address:
            return
        link = self.state.new_link(address, self._now_ms)
        replica = Replica(f"{host}:{port}", name, address, link, role_reported=Role.REPLICA)
        link.users.append(replica)
        master.replicas[address] = replica

    def known_sentinel(self, name: str, host: str, port: str, run_id: str) -> None:
        master = self.master(name)
        if not is_run_id(run_id):
            raise InvalidValue(f"Malformed run id of a sentinel: '{run_id}'")
        address = self.address(host, port, "sentinel")
        if run_id in master.peers:
            raise InvalidValue("Duplicate runid for sentinel.")
        if run_id == self.state.run_id:
            return
        links = [link for link in self.state.links.values() if link.to_sentinel and link.address == address]
        link = links[0] if links else self.state.new_link(address, self._now_ms, to_sentinel=True)
        peer = Peer(run_id, name, address, link, run_id)
        link.users.append(peer)
        master.peers[run_id] = peer

    def rename_command(self, name: str, command: str, new_name: str) -> None:
        renamed = self.master(name).settings.renamed_commands
        if command.upper() in renamed:
            raise InvalidValue("Same command renamed multiple times with rename-command.")
        renamed[command.upper()] = new_name


def set_global(settings: GlobalSettings, name: str, value: str) -> None:
    """Applies a line about the sentinel itself, or SENTINEL CONFIG SET. Raises InvalidValue."""
    if name == "announce-port":
        settings.announce_port = number_of(value, 0, 65535, f"Invalid announce-port: '{value}'")
    elif name in _SWITCHES:
        setattr(settings, _SWITCHES[name], yes_no(name, value))
    else:
        setattr(settings, name.replace("-", "_"), value)


def value_of(settings: GlobalSettings, name: str) -> str:
    """The setting's value as written in the file."""
    value = getattr(settings, _SWITCHES.get(name, name.replace("-", "_")))
    return ("yes" if value else "no") if isinstance(value, bool) else str(value)


def set_option(
    settings: MasterSettings, option: str, values: Args, is_program: Callable[[str], bool]
) -> bool:
    """Applies a primary's line, or SENTINEL SET. False for an unknown option; Refusal for a bad value."""
    value = values[0]
    if option == "rename-command":
        settings.renamed_commands[value.upper()] = values[1]
    elif option == "quorum":
        settings.quorum = number_of(value, 1, _INT_MAX, "Quorum must be 1 or greater.")
    elif option in _TIMES:
        setattr(settings, _TIMES[option], number_of(value, 1, 2**63 - 1, "negative or zero time parameter."))
    elif option == "master-reboot-down-after-period":
        settings.reboot_down_after_ms = number_of(value, 0, 2**63 - 1, "negative time parameter.")
    elif option == "parallel-syncs":
        settings.parallel_syncs = number_of(value, 1, _INT_MAX, "parallel-syncs must be 1 or greater.")
    elif option in ("notification-script", "client-reconfig-script"):
        if value and not is_program(value):
            what = "Notification" if option == "notification-script" else "Client reconfiguration"
            raise InvalidValue(f"{what} script seems non existing or non executable.")
        setattr(settings, option.replace("-", "_"), value)
    elif option in ("auth-user", "auth-pass"):
        setattr(settings, option.replace("-", "_"), value)
    else:
        return False
    return True


def yes_no(name: str, value: str) -> bool:
    if value.lower() not in ("yes", "no"):
        raise InvalidValue(f"Please specify yes or no for the {name} option.")
    return value.lower() == "yes"


def number_of(text: str, low: int, high: int, refusal: str) -> int:
    digits = text.removeprefix("-")
    if not (digits.isascii() and digits.isdigit() and len(digits) < 21 and low <= int(text) <= high):
        raise InvalidValue(refusal)
    return int(text)


def _epoch(text: str) -> int:
    return number_of(text, 0, _EPOCH_MAX, f"Invalid epoch: '{text}'")


_SWITCHES = {
    "resolve-hostnames": "resolve_hostnames",
    "announce-hostnames": "announce_hostnames",
    "deny-scripts-reconfig": "deny_scripts_reconfig",
}
_TIMES = {"down-after-milliseconds": "down_after_ms", "failover-timeout": "failover_timeout_ms"}
_OPTIONS = (
    *_TIMES, "parallel-syncs", "notification-script", "client-reconfig-script",
    "auth-user", "auth-pass", "master-reboot-down-after-period",
)  # fmt: skip
GLOBAL_SETTINGS = (
    "resolve-hostnames", "announce-hostnames", "announce-ip", "announce-port",
    "sentinel-user", "sentinel-pass",
)  # fmt: skip
"""The settings that SENTINEL CONFIG can change."""
_OF_ITSELF = (*GLOBAL_SETTINGS, "deny-scripts-reconfig")


def _global_setter(name: str) -> Callable[..., None]:
    return lambda reader, value: reader.set_global(name, value)


def _option_setter(option: str) -> Callable[..., None]:
    return lambda reader, name, value: reader.set_option(option, name, value)


_LINES: dict[str, tuple[int, Callable[..., None]]] = {
    "myid": (1, _Reader.myid),
    "current-epoch": (1, _Reader.current_epoch),
    "monitor": (4, _Reader.monitor),
    "config-epoch": (2, _Reader.config_epoch),
    "leader-epoch": (2, _Reader.leader_epoch),
    "known-replica": (3, _Reader.known_replica),
    "known-slave": (3, _Reader.known_replica),
    "known-sentinel": (4, _Reader.known_sentinel),
    "rename-command": (3, _Reader.rename_command),
}
_LINES |= {name: (1, _global_setter(name)) for name in _OF_ITSELF}
_LINES |= {option: (2, _option_setter(option)) for option in _OPTIONS}
_GLOBAL = frozenset((*_OF_ITSELF, "myid"))
_FIRST = frozenset(("monitor",))


def written(state: SentinelState, settings: GlobalSettings) -> Iterator[tuple[str, ...]]:
    """The lines that a sentinel needs to resume after a restart."""
    yield "myid", state.run_id
    for master in state.masters.values():
        yield from _of_master(master, settings)
    yield "current-epoch", str(state.current_epoch)
    defaults = GlobalSettings()
    for name in _OF_ITSELF:
        attribute = _SWITCHES.get(name, name.replace("-", "_"))
        value = getattr(settings, attribute)
        if value != getattr(defaults, attribute):
            yield name, value_of(settings, name)


def _of_master(master: Master, settings: GlobalSettings) -> Iterator[tuple[str, ...]]:
    name, own, defaults = master.name, master.settings, MasterSettings()

    def host(address: Address) -> str:
        return address.hostname if settings.resolve_hostnames and address.hostname else address.ip

    yield "monitor", name, host(master.address), str(master.address.port), str(own.quorum)
    for option, value, default in (
        ("down-after-milliseconds", own.down_after_ms, defaults.down_after_ms),
        ("failover-timeout", own.failover_timeout_ms, defaults.failover_timeout_ms),
        ("parallel-syncs", own.parallel_syncs, defaults.parallel_syncs),
        ("master-reboot-down-after-period", own.reboot_down_after_ms, defaults.reboot_down_after_ms),
        ("notification-script", own.notification_script, ""),
        ("client-reconfig-script", own.client_reconfig_script, ""),
        ("auth-user", own.auth_user, ""),
        ("auth-pass", own.auth_pass, ""),
    ):
        if value != default:
            yield option, name, str(value)
    for command, new_name in own.renamed_commands.items():
        yield "rename-command", name, command, new_name
    yield "config-epoch", name, str(master.config_epoch)
    yield "leader-epoch", name, str(master.leader_epoch)
    for replica in master.replicas.values():
        yield "known-replica", name, host(replica.address), str(replica.address.port)
    for peer in master.peers.values():
        yield "known-sentinel", name, host(peer.address), str(peer.address.port), peer.run_id
