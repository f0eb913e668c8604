"""Checks that a restarted node still has its data, and gives it back its users and settings.

A Shoal node reports which file it has loaded (`node.formats.data_version`). For other servers and earlier
releases, only key counts are compared.

ctl cannot see the files of a node that the operator's command restarts. What it has loaded from them may be
outdated or an edit, so it is undone only in memory. The functions return notes, and raise CtlError.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from ctl.access.plan.users import Users, shared
from ctl.core.execute.connect.call import call_each, read_info
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.read.settings import readable_settings
from ctl.core.execute.read.sharing import shares_users
from ctl.core.execute.read.users import delete_users, give_users, reported_users, save, users_of
from ctl.core.plan.engines import BUS_PROTECTION
from ctl.errors import CtlError, UnreachableError
from ctl.health.plan.findings.drift import GRAVE, OWN, SECRET, is_alias
from ctl.inspection import PAUSE_USER
from ctl.local.execute.cluster import LocalCluster
from ctl.local.execute.node_files import FormerFiles, loaded_file
from ctl.restarts.execute.restart import run_id_of
from ctl.restarts.plan.rolling import FormerSettings, FormerUsers
from ctl.snapshot import Address, Member, NodeView, lasting_keys, server_name
from ctl.text import quoted
from node.formats.data_version import DataVersion
from node.resp.client import ReplyError

_LIMITS = ("maxmemory", "maxmemory-policy")
_NO_SETTINGS = ("requirepass", "cluster-last-backup", "cluster-archived-until")
"""The default user's rules override the first, and ctl keeps times in the others."""


class MissingDataError(CtlError):
    """A restarted node may lack data that its files still have."""


async def add_unsaved_users(fleet: Fleet, node: Address, server: str, users: Users) -> list[str]:
    """Restores and saves the `users` that were in none of the node's files."""
    loaded = await users_of(fleet, node) or {}
    if not (missing := {name: rules for name, rules in users.items() if name not in loaded}):
        return []
    await give_users(fleet, node, server, missing)
    names, them = ", ".join(missing), "it" if len(missing) == 1 else "them"
    try:
        await save(fleet, node)
    except CtlError as error:
        return [f"ctl restored {names} on {node}, but only until it restarts: {error.text}."]
    return [f"{node} restarted without {names}, which had never been saved; ctl restored and saved {them}."]


async def restore_users(fleet: Fleet, node: Address, server: str, users: Users) -> list[str]:
    """Leaves the node with exactly these users. They are empty if it did not list them."""
    if not users:
        return [f"{node} may have restarted with other users: ctl could not read them with ACL LIST."]
    loaded = await users_of(fleet, node) or {}
    notes = await add_unsaved_users(fleet, node, server, users)
    revived = sorted(loaded.keys() - users.keys() - {PAUSE_USER})
    kept = {name: users[name] for name in loaded if name in users and name != PAUSE_USER}
    changed = await give_users(fleet, node, server, kept)
    await delete_users(fleet, node, revived)
    for names, loads, undoes in (
        (revived, "users that it did not have before:", "deleted"),
        (changed, "different rules for", "replaced"),
    ):
        if names:
            notes.append(
                f"{node} loaded {loads} {', '.join(names)}. ctl {undoes} them, but left its files "
                "alone: save its users, or the next restart loads them again."
            )
    return notes


def changed_settings(before: Mapping[str, str], now: Mapping[str, str]) -> list[str]:
    """The directives with another value, apart from those that depend on the node's place or role."""
    names = (name for name, value in before.items() if now.get(name, value) != value)
    return sorted(n for n in names if not (n in _NO_SETTINGS or OWN.fullmatch(n) or is_alias(n, before)))


def require_same_file(node: str, written: str, loaded: str, then: str) -> None:
    """Raises CtlError unless the node has loaded the file that it wrote before its restart."""
    if loaded != written:
        raise MissingDataError(
            f"{node} restarted with the {loaded} instead of its {written}, and may lack data",
            f"Stop its clients and copy the {written} now: a save or CONFIG SET may overwrite it. "
            "If data is missing, start the node from that copy, with its former settings. "
            f"Then make the files of all nodes match their running settings, and {then}.",
        )


def settings_notes(view: NodeView, former: FormerSettings, now: Mapping[str, str]) -> list[str]:
    """Reports the changed settings. Another version has other defaults, so only grave ones count there."""
    is_same = server_name(former.info) == server_name(view.info)
    changed = changed_settings(former.values, now)
    names = (name for name in changed if is_same or (GRAVE.fullmatch(name) and name != BUS_PROTECTION))
    values = ", ".join(
        f"{n} {'(not shown)' if SECRET.fullmatch(n) else quoted(former.values[n])}" for n in names
    )
    note = (
        f"{view.address} restarted with other settings. If that was not intended, "
        f"`ctl cluster set-config` restores what it had: {values}."
    )
    return [note] if values else []


def require_same_data(view: NodeView, former: FormerSettings, now: Mapping[str, str], then: str) -> None:
    """Raises MissingDataError if its settings or key counts show that a shard's only node has lost data."""
    files = [loaded_file([*each.items()]) for each in (former.values, now)]
    has_moved = former.values.get("dir") != now.get("dir")
    if shortfall := shortfall_of(view, former.info, has_moved=has_moved):  # else the files have moved along
        files = [f"{files[0]} in {former.values.get('dir')}", f"{files[1]} in {now.get('dir')}"]
    require_same_file(str(view.address), files[0], files[1], then)
    if {*_LIMITS} & {*changed_settings(former.values, now)} and int(view.info.get("evicted_keys", 0)):
        raise MissingDataError(
            f"{view.address} restarted with another maxmemory or policy, and has evicted keys",
            "Copy its data files now, and restore its limits with CONFIG SET. `ctl cluster import COPY "
            "--skip-existing` brings the keys back from a kept copy or the snapshot; its own AOF has the "
            f"evictions too. Then make the files of all nodes match their running settings, and {then}.",
        )
    if shortfall:
        raise MissingDataError(
            f"{view.address} restarted with {shortfall}, and may lack data",
            "Unless they have expired or been deleted, restore them, and make the command keep the data "
            f"files. Then {then}.",
        )


def require_latest_file(view: NodeView, former: Mapping[str, str], then: str) -> None:
    """Raises MissingDataError if the node has restarted from a file that lacks data of the `former` INFO."""
    had, loaded = former.get("data_version"), view.info.get("loaded_data_version")
    has_restarted = view.info.get("run_id") != former.get("run_id")
    if has_restarted and had and loaded and not DataVersion.parse(loaded).covers(DataVersion.parse(had)):
        raise MissingDataError(
            f"{view.address} has not loaded the last data file that it wrote, and may lack data",
            f"It had data version {had}, and has loaded {loaded}. "
            f"Stop its clients, find that file, and start the node from it. Then {then}.",
        )


def shortfall_of(view: NodeView, former: Mapping[str, str], *, has_moved: bool = False) -> str:
    """Describes the loss if more than half of the keys are gone, which clients hardly explain.

    A node that `has_moved` to another directory must have all keys without a TTL.
    """
    elapsed_ms = _time_ms(view.info) - _time_ms(former)
    expired = 0 if has_moved else _expired(view.info)
    for kept, before, keys, needs_all in (
        (lasting_keys(view.info), lasting_keys(former), "keys without a TTL", has_moved),
        (view.key_count, _expected_keys(former, elapsed_ms) - expired, "keys", False),
    ):
        if kept < (before if needs_all else before // 2):
            return f"{kept:,} of its {before:,} {keys}"
    return ""


def _expected_keys(former: Mapping[str, str], elapsed_ms: int) -> int:
    """The `former` keys, without the databases in which most may have expired."""
    lines = (re.match(r"keys=(\d+),expires=\d+,avg_ttl=(\d+)", text) for text in former.values())
    databases = ((int(each[1]), int(each[2])) for each in lines if each)  # avg_ttl is 0 until it is sampled
    return sum(keys for keys, ttl_ms in databases if not 0 < ttl_ms < 2 * elapsed_ms)


def _expired(info: Mapping[str, str]) -> int:
    return sum(int(info.get(name, 0)) for name in ("rdb_last_load_keys_expired", "expired_keys"))


def _time_ms(info: Mapping[str, str]) -> int:
    return int(info.get("server_time_usec", 0)) // 1000


async def data_settings(fleet: Fleet, node: Address) -> dict[str, str]:
    """Reads the settings that `require_same_data` needs. ctl has checked a local node's choice of file."""
    return await readable_settings(fleet, node, "dir", *_LIMITS)


async def _restore_settings(fleet: Fleet, node: Address, before: Mapping[str, str]) -> list[str]:
    now = await readable_settings(fleet, node, "*")
    if not (before and now):
        return [f"{node} may have restarted with other settings: ctl could not read them with CONFIG GET."]
    require_same_file(str(node), loaded_file([*before.items()]), loaded_file([*now.items()]), "try again")
    notes = []
    for name in changed_settings(before, now):
        [answer] = await call_each(fleet, [node], ("CONFIG", "SET", name, before[name]))
        change = f"{node} restarted with another {name}"
        if not isinstance(answer.reply, ReplyError):
            notes.append(f"{change}. ctl set it back, but left its files alone.")
        elif "immutable" in answer.reply.text:  # so it is the operator's edit
            notes.append(f"{change}.")
        else:
            raise CtlError(f"{change}, and refuses the former value: {answer.reply.text}")
    return notes


class StateKeeper:
    """Checks restarts that should change nothing, and if it `restores`, gives users and settings back.

    `only_copies` has, by node ID, the earlier views of the primaries without a replica. If one of them loses
    keys and belongs to the `local` cluster, its files are kept. `persisted` has the IDs of the primaries
    whose files have all data of their earlier views. The methods raise CtlError.
    """

    def __init__(
        self,
        fleet: Fleet,
        everybody: Sequence[Address],
        on_note: Callable[[str], None],
        local: LocalCluster | None,
        *,
        restores: bool,
    ) -> None:
        self._fleet, self._everybody, self._on_note, self._restores = fleet, everybody, on_note, restores
        self._confs = {local.address(node): local.conf_path(node) for node in local.servers} if local else {}
        self._files: dict[Address, FormerFiles] = {}
        self.only_copies: dict[str, NodeView] = {}
        self.persisted: set[str] = set()
        self._former: dict[Member, tuple[FormerUsers, dict[str, str]]] = {}

    async def record(self, member: Member) -> None:
        assert member.address is not None, "it answered"
        if not (self._restores or member.node_id in self.only_copies):
            return
        own = await users_of(self._fleet, member.address) or {}
        users = FormerUsers(await run_id_of(self._fleet, member), own, shared(await self._others(member))[0])
        self._former[member] = users, await self._settings(member.address)
        if conf := self._confs.get(member.address):
            self._files[member.address] = FormerFiles(conf)

    async def follow_stop(self) -> None:
        """Measures the files of the stopped nodes. An operator's command may have started them already."""
        for member in self._former:
            if member.address in self._files and not await run_id_of(self._fleet, member):
                self._files[member.address].measure()

    async def restore(self, timeout_s: float) -> None:
        """Waits for each recorded node, and restores it if it has restarted."""
        while self._former:
            member, (users, settings) = self._former.popitem()
            assert member.address is not None, "it answered"
            if await self._run_id(member, timeout_s) == users.run_id:
                continue
            if self._restores and not await shares_users(self._fleet, member.address):
                wanted = users.own
                with suppress(UnreachableError):  # only a change on all other nodes counts
                    wanted = wanted and users.updated(await self._others(member))
                for note in await restore_users(self._fleet, member.address, member.server, wanted):
                    self._on_note(note)
            if before := self.only_copies.get(member.node_id):  # first: its former dir may have the only copy
                await self._require_data(member.address, member.node_id, before, settings, timeout_s)
            if self._restores:
                for note in await _restore_settings(self._fleet, member.address, settings):
                    self._on_note(note)

    async def _settings(self, node: Address) -> dict[str, str]:
        return await (
            readable_settings(self._fleet, node, "*") if self._restores else data_settings(self._fleet, node)
        )

    async def _require_data(
        self, node: Address, node_id: str, before: NodeView, settings: Mapping[str, str], timeout_s: float
    ) -> None:
        former, now = FormerSettings(settings, before.info), await self._settings(node)
        view = replace(before, info=await self._loaded_info(node, timeout_s))
        for note in () if self._restores else settings_notes(view, former, now):
            self._on_note(note)
        try:
            require_same_data(view, former, now, "try again")
            if node_id in self.persisted:
                require_latest_file(view, before.info, "try again")
        except MissingDataError:
            if node in self._files and (note := self._files[node].keep(str(node))):
                self._on_note(note)
            raise

    async def _loaded_info(self, node: Address, timeout_s: float) -> Mapping[str, str]:
        async for _ in Polling(timeout_s):
            if (info := await read_info(self._fleet, node)).get("loading") == "0":
                return info
        raise CtlError(f"after {timeout_s:g} s {node} has not loaded its data; check its keys and settings")

    async def _run_id(self, member: Member, timeout_s: float) -> str:
        async for _ in Polling(timeout_s):
            if run_id := await run_id_of(self._fleet, member):
                return run_id
        raise CtlError(f"after {timeout_s:g} s {member.name} does not answer; check its users and settings")

    async def _others(self, member: Member) -> list[dict[str, str]]:
        return await reported_users(self._fleet, (each for each in self._everybody if each != member.address))
