"""Switches the nodes to another server program one at a time, while clients keep working.

    fail over to a replica → stop → start → it replicates, the others hear from it, all agree → next node

A node that ctl starts is rolled back automatically. If the new program exits, cannot read its primary's data
or is not heard by the others, the old one is started again and the step counts as never done. So problems
with a new version show on the first replica, where no client writes. If the operator's command restarts the
nodes, ctl can only stop at that point.

Once started, the work on one node is always finished, unless ctl gets a SIGKILL.
"""

import math
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import NoReturn

import trio

from ctl.access.plan.users import Users, is_changed, shared
from ctl.changes.execute.journal.context import ChangeContext
from ctl.changes.plan.change import Change, Restart
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.execute.read.aof import NoAofError, await_aof
from ctl.core.execute.read.gather import gather_only, pause_after
from ctl.core.execute.read.settings import current_settings, readable_settings
from ctl.core.execute.read.sharing import shares_users
from ctl.core.execute.read.users import reported_users, users_of
from ctl.core.plan.bus_contact import STEADY_S, BusContact
from ctl.core.plan.engines import is_supported_shoal
from ctl.core.plan.steps import Event, Note, OnEvent, PlanError
from ctl.errors import CtlError, RevertedError, UnreachableError
from ctl.health.plan.findings.disks import cannot_append
from ctl.health.plan.findings.drift import SECRET
from ctl.health.plan.findings.stopped import NOT_RUNNING
from ctl.local.execute import cluster as local
from ctl.local.execute.cluster import LocalCluster, LocalNode
from ctl.local.execute.kept_files import protect_replicas
from ctl.local.execute.node_files import (
    DATA_NAMES,
    DataFiles,
    FormerFiles,
    data_files,
    loaded_file,
    read_directives,
    require_loaded,
    save_data,
    settings_files,
    translate,
    working_directory,
)
from ctl.local.execute.save_state import save_state
from ctl.local.execute.versions import servers_of, version_of
from ctl.restarts.execute.former_state import (
    MissingDataError,
    add_unsaved_users,
    data_settings,
    require_latest_file,
    require_same_data,
    restore_users,
    settings_notes,
)
from ctl.restarts.execute.restart import RestartCommand
from ctl.restarts.execute.rolling import out_of_service, unwell
from ctl.restarts.plan.rolling import (
    PERSISTENCE,
    FormerSettings,
    FormerUsers,
    outage,
    require_no_skips,
    require_persistence,
    require_settled_slots,
    without_replica,
)
from ctl.roles.plan.failover import lacking
from ctl.roles.plan.voters import SWITCH_BACK
from ctl.snapshot import Address, ClusterSnapshot, Member, NodeView
from ctl.text import listed

SYNCS_MAX = 3
"""How many full syncs a replica may start before it counts as failed."""


class OtherNodeExitedError(CtlError):
    """Another node's process has ended, which says nothing about the new program."""


def next_server(cluster: LocalCluster, wanted: str | None) -> tuple[str, ...]:
    """The nodes' new start command: `wanted`, or else the same server (for Shoal, this ctl's version).

    Raises UsageError.
    """
    if wanted is None and not local.is_own(cluster.server):
        return cluster.server
    return local.server_command(wanted)


async def restart(context: ChangeContext, step: Restart) -> None:
    """Restarts one node with the new program.

    Raises RevertedError if the node was rolled back to its old program, otherwise CtlError.
    """
    await trio.lowlevel.checkpoint()  # Ctrl-C takes effect between two nodes
    with trio.CancelScope(shield=True):
        await _NodeUpgrade(context, step).take()


async def revive(
    cluster: LocalCluster, change: Change, numbers: Iterable[int], credentials: Credentials, on_event: OnEvent
) -> None:
    """Starts the nodes that the steps `numbers` left stopped, since their slots may be needed.

    Raises CtlError.
    """
    ports = {
        Address.parse(change.roster.name(step.node)).port
        for number in numbers
        if isinstance(step := change.steps[number], Restart) and step.server
    }
    down = [node for node in cluster.nodes if node.port in ports and not node.running]
    if down:
        async with Fleet(credentials) as fleet:
            await protect_replicas(cluster, down, fleet, on_event)
            cluster = local.launch(cluster, down)
            await local.wait_ready(cluster, [n for n in cluster.nodes if n.port in ports], fleet)


class _NodeUpgrade:
    """The upgrade of one node."""

    def __init__(self, context: ChangeContext, step: Restart) -> None:
        self._context, self._step = context, step
        self._name = context.roster.name(step.node)
        self._count = len(context.roster.seats)

    async def take(self) -> None:
        snapshot = await self._until_answering_or_stopped()
        member = snapshot.member(self._step.node)
        if member is None:
            raise CtlError(f"{self._name} is no longer a member", "Make the plan again.")
        if member.view is not None:
            await self._check_earlier_restart(member.view, snapshot)
            if self._has_it(member):
                after = await self._until_believed(BusContact(self._step.node))
                if self._context.recorded_users:
                    await self._give_back(await self._former_users(after), after)
                return
            if self._unwell(snapshot):
                snapshot = await self._until(self._unwell, 0)
            try:
                require_settled_slots(snapshot)
                require_no_skips(snapshot)
            except PlanError as error:
                raise RevertedError(error.text, error.hint) from error
            users = await self._former_users(snapshot)
            if self._step.server:
                await self._keep()
                self._files().forget()  # a killed ctl may have left some, which a revert would load
            await self._secure_only_copy(snapshot)
        else:
            users = await self._former_users(snapshot)
            if self._step.server:
                cluster, node = self._local()
                down = [] if node.running else [node]
                await protect_replicas(cluster, down, self._context.fleet, self._note)
        context, seen = self._context, self._context.interruption
        former = files = None
        if self._step.server and without_replica(snapshot, [member]):
            cluster, node = self._local()
            former, files = await self._former_settings(member), FormerFiles(cluster.conf_path(node))
        try:
            async with out_of_service(
                context.fleet, snapshot, member.node_id, context.say, seen, context.timeout_s
            ):
                after = await (self._by_ctl(files) if self._step.server else self._by_command(member))
        except RevertedError:
            if former and files:
                await self._require_local_data(await context.look(), former, files)
            raise
        await self._give_back(users, after)
        if self._step.server:
            cluster, _ = self._local()
            local.update(cluster, lambda now: now.seen(servers_of(after)))
        self._context.former[self._step.node] = member.server or self._step.before
        if former and files:
            await self._require_local_data(after, former, files)
        self._require_same_primaries(snapshot, after)

    def _require_same_primaries(self, before: ClusterSnapshot, after: ClusterSnapshot) -> None:
        """A command that restarts a whole host would empty one shard after another."""
        run_ids = {view.myself.node_id: view.info.get("run_id") for view in after.views}
        others = [
            view for view in before.views if view.myself.slots and view.myself.node_id != self._step.node
        ]
        old = {view.myself.node_id: view.info.get("run_id") for view in others}
        if restarted := [node for node, run_id in old.items() if run_ids.get(node, run_id) != run_id]:
            names = listed([self._context.roster.name(node) for node in restarted], "has")
            raise CtlError(
                f"{names} restarted with {self._name}, without a failover, and may have lost keys",
                "Check its data. A restart command must restart only the node at $NODE_HOST and $NODE_PORT.",
            )

    async def _former_settings(self, member: Member) -> FormerSettings | None:
        """Records them. For a node that is down, they are what an interrupted run has recorded."""
        if member.view is None:
            return self._context.recorded_settings
        self._record(former := FormerSettings(await self._settings(member), member.view.info))
        return former

    async def _require_local_data(
        self, snapshot: ClusterSnapshot, former: FormerSettings, files: FormerFiles
    ) -> None:
        """Keeps the files if keys are missing, since `resume` and `rollback` would save over them."""
        member = snapshot.member(self._step.node)
        if member is None or (view := member.view) is None:
            raise CtlError(f"{self._name} has stopped answering, so ctl cannot check its data")
        now = await self._settings(member)
        for note in settings_notes(view, former, now):
            self._context.note(note)
        try:
            self._require_data(view, former, now)
        except MissingDataError as error:
            if not (note := await trio.to_thread.run_sync(files.keep, self._name)):
                self._stop_for(error, view, former)
            self._context.note(note)
            self._context.record_settings(None)
            raise
        self._context.record_settings(None)

    def _require_data(self, view: NodeView, former: FormerSettings, now: dict[str, str]) -> None:
        require_same_data(view, former, now, "resume")
        require_latest_file(view, former.info, "resume")

    def _stop_for(self, error: MissingDataError, view: NodeView, former: FormerSettings) -> NoReturn:
        """Stops the upgrade for missing data, and keeps later runs from restarting this process."""
        self._record(former._replace(failed_run_id=view.info.get("run_id", "")))
        raise CtlError(error.text, f"{error.hint} Add --accept-data unless you have restarted it.") from error

    def _record(self, former: FormerSettings) -> None:
        public = {name: value for name, value in former.values.items() if not SECRET.fullmatch(name)}
        self._context.record_settings(former._replace(values=public))

    async def _check_earlier_restart(self, view: NodeView, snapshot: ClusterSnapshot) -> None:
        """Makes the checks that an earlier run has missed or failed."""
        former, run_id = self._context.recorded_settings, view.info.get("run_id")
        if former is None:
            return
        if run_id == former.info.get("run_id"):
            self._context.record_settings(None)
        elif run_id != former.failed_run_id:
            await self._check_settings(former, snapshot)
        elif self._context.accept_data:
            self._context.record_settings(None)
        else:
            raise CtlError(
                f"{self._name} may lack data since its restart, and another one may overwrite its files",
                "Copy its data files, and restore what is missing. Then resume or roll back with "
                "--accept-data, which goes on with the data that it has.",
            )

    def _has_it(self, member: Member) -> bool:
        """Whether an interrupted run has already upgraded this node.

        The rollback of a command does not know `before`, which may be a rebuild of the same version.
        """
        step = self._step
        return member.server == step.after != step.before and (
            step.server == self._server_now() if step.server else bool(step.before)
        )

    def _server_now(self) -> tuple[str, ...]:
        cluster, node = self._local()
        return node.server or cluster.server

    def _local(self) -> tuple[LocalCluster, LocalNode]:
        """The cluster and the node, from the current record. Raises CtlError if ctl did not start it."""
        cluster = self._context.local and local.load(self._context.local.directory)
        for node in cluster.nodes if cluster else ():
            assert cluster is not None
            if str(cluster.address(node)) == self._name:
                return cluster, node
        raise CtlError(
            f"{self._name} is not a process that ctl has started here", "Name the local cluster with --dir."
        )

    def _files(self) -> DataFiles:
        """The node's data files. It has none outside its own directory, where nodes may share a folder."""
        cluster, node = self._local()
        directives = read_directives(cluster.conf_path(node))
        used = working_directory(home := cluster.node_directory(node), directives)
        is_own = used.resolve().is_relative_to(home.resolve())
        return DataFiles(used, data_files(directives)) if is_own else DataFiles(home, ())

    def _note(self, event: Event) -> None:
        if isinstance(event, Note):
            self._context.note(event.text)

    async def _keep(self) -> None:
        cluster, node = self._local()
        is_leaving = not is_supported_shoal(self._step.after)
        for note in await save_state(cluster, [node], self._context.fleet, with_shared=is_leaving):
            self._context.note(note)

    async def _secure_only_copy(self, snapshot: ClusterSnapshot) -> None:
        """Prepares the restart of a shard's only node.

        Settings and replicas may have changed since the plan. Raises RevertedError if data would be lost,
        or if the plan did not have this outage.
        """
        member = snapshot.member(self._step.node)
        if member is None or member.view is None or not without_replica(snapshot, [member]):
            return
        if len(self._context.roster.shard_of(member.node_id)) > 1:
            raise RevertedError(
                outage(member),
                f"The plan relies on one. Send `CLUSTER REPLICATE {member.node_id}` to its former replica.",
            )
        if cannot_append(member.view.info):
            raise RevertedError(
                f"{self._name} has no replica, and cannot write its AOF", "Free space on its disk first."
            )
        settings = await self._persistence(snapshot)
        try:
            require_persistence(member, settings)
            await await_aof(self._context.fleet, member.view.address, self._context.say)
        except (PlanError, NoAofError) as error:
            raise RevertedError(error.text, error.hint) from error
        written = loaded_file([*settings.items()])
        if self._step.server:
            cluster, node = self._local()
            require_loaded(cluster.conf_path(node), written, f"{self._name} has no replica, and")
        if not self._step.server and settings.get("appendonly") == "no":
            self._context.say(f"save {self._name}")  # the command may kill it before its final save ends
            await save_data(self._context.fleet, member.view.address)

    async def _former_users(self, snapshot: ClusterSnapshot) -> Users:
        """The users that the node must have after its restart; empty if they are unknown.

        An interrupted run may have restarted it already, so those that ctl cannot save go into the journal.
        """
        context, member = self._context, snapshot.member(self._step.node)
        view = member.view if member else None
        own = (await users_of(context.fleet, view.address) if view else None) or {}
        if self._step.server:
            return own
        others = await reported_users(context.fleet, (v.address for v in snapshot.views if v is not view))
        run_id, recorded = view.info.get("run_id", "") if view else "", context.recorded_users
        if recorded and recorded.run_id != run_id:
            return recorded.updated(others)
        if own:
            context.record_users(FormerUsers(run_id, own, shared(others)[0]))
        return own

    async def _give_back(self, users: Users, snapshot: ClusterSnapshot) -> None:
        """Restores the users that were in none of the node's files.

        ctl has saved a local node's users, so what differs there is an edit of its file, and stays.
        """
        member = snapshot.member(self._step.node)
        if member is None or member.view is None:
            return
        fleet, node = self._context.fleet, member.view.address
        if is_supported_shoal(self._step.before) and await shares_users(fleet, node):
            return  # it has the cluster's users, which may have changed meanwhile
        there = await users_of(fleet, node) or {}
        give_back = add_unsaved_users if self._step.server else restore_users
        for note in await give_back(fleet, node, member.server, users):
            self._context.note(note)
        changed = [name for name in there if name in users and is_changed(users[name], there[name])]
        if changed and self._step.server:
            self._context.note(
                f"{self._name} loaded different rules for {', '.join(changed)} from its files."
            )

    # Restart by ctl

    async def _by_ctl(self, only_copy: FormerFiles | None) -> ClusterSnapshot:
        """Returns the snapshot in which the node works again."""
        step = self._step
        found = await version_of(step.server) if step.after else step.after
        if found not in (step.after, None):
            now = f"it is {found}" if found else "it reports no version"
            raise CtlError(
                f"{step.server[0]} is no longer {step.after}: {now}", f"Install {step.after} again."
            )
        files = self._files()
        await self._stop()
        if only_copy:
            only_copy.measure()
        hearing = BusContact(step.node, await self._others())
        try:
            await self._start(step.server, step.after, files)
            after = await self._until_believed(hearing)
            if found is None:  # --version was too slow, but the running node reports its version too
                self._check_version(after, "after its restart")
        except OtherNodeExitedError:
            files.forget()
            raise
        except CtlError as error:
            await self._put_back(error, files)
        files.forget()
        return after

    async def _stop(self, *, kill: bool = False) -> None:
        _, node = self._local()
        self._context.say(f"stop {self._name}")
        if node.running and await local.stop([node], timeout_s=self._context.timeout_s, kill=kill):
            raise CtlError(
                f"{self._name} did not exit within {self._context.timeout_s:g} s of being asked to",
                f"It may be saving; see `ctl cluster logs {node.port}`.",
            )

    async def _start(self, server: tuple[str, ...], name: str, files: DataFiles) -> None:
        """Starts the node with its data, or without if it cannot load them and can sync from a primary."""
        try:
            await self._launch(server, name)
        except CtlError:
            _, node = self._local()  # one that is merely slow still uses its files
            if node.running or not await self._can_copy() or not files.set_aside():
                raise
            await self._launch(server, name)

    async def _launch(self, server: tuple[str, ...], name: str) -> None:
        cluster, node = self._local()
        self._context.say(f"start {self._name}")
        translate(settings_files(cluster.conf_path(node)), name)
        if name.startswith(("redis ", "valkey ")):  # or on its return, Shoal would refuse the other members
            Path(f"{cluster.nodes_path(node)}.settings").unlink(missing_ok=True)
        cluster = self._context.local = local.launch(cluster, [node], server)
        [node] = [each for each in cluster.nodes if each.port == node.port]
        await local.wait_ready(cluster, [node], self._context.fleet, timeout_s=self._context.timeout_s)

    async def _can_copy(self) -> bool:
        """Whether the node is a replica whose primary answers."""
        lines = [
            line for view in await self._others() for line in view.lines if line.node_id == self._step.node
        ]
        primaries = {line.primary_id for line in lines}
        snapshot = await self._context.look()
        return bool(lines) and all((m := snapshot.member(p or "")) and m.reachable for p in primaries)

    async def _has_outlived_primary(self) -> bool:
        """Whether the node restarted as a replica, and now has keys but no primary to copy them from."""
        if len(self._context.roster.shard_of(self._step.node)) == 1:
            return False
        try:
            snapshot = await self._context.look()
        except UnreachableError:
            return False
        own = snapshot.member(self._step.node)
        primary = snapshot.member(own.line.primary_id or "") if own else None
        return bool(own and own.view and own.view.key_count) and not (primary and primary.reachable)

    async def _put_back(self, why: CtlError, files: DataFiles) -> NoReturn:
        """Restarts the old program. Raises RevertedError, or CtlError if that one fails too."""
        step = self._step
        name = step.after or step.server[0]
        if step.former in ((), step.server):
            raise CtlError(f"{self._name} does not work with {name}: {why.text}", why.hint) from why
        if await self._has_outlived_primary():
            raise CtlError(
                f"{why.text}; {self._name} keeps running {name}, as it may have the only copy of its shard",
                "Bring the shard's other nodes back first.",
            ) from why
        self._context.say(f"{why.text}; reverting {self._name} to {step.before}")
        try:
            await self._stop(kill=True)
            hearing = BusContact(step.node, await self._others())
            files.bring_back()
            await self._start(step.former, step.before, files)
            await self._until_believed(hearing)
        except OtherNodeExitedError:
            pass  # this node works again; `resume` names the other one
        except CtlError as error:
            raise CtlError(
                f"{self._name} does not work with {name}: {why.text}; nor does it come back with"
                f" {step.before}: {error.text}",
                error.hint,
            ) from error
        files.forget()
        raise RevertedError(
            f"{self._name} does not work with {name}: {why.text}", f"It runs {step.before} again."
        ) from why

    # Restart by the operator's command

    async def _by_command(self, member: Member) -> ClusterSnapshot:
        step, context = self._step, self._context
        restarter = RestartCommand(step.command, context.fleet, context.timeout_s)
        former = await self._former_settings(member)
        context.say(f"restart {self._name}")
        await restarter.stop(member)
        await restarter.start(member)
        after = await self._until_believed(BusContact(step.node))
        if former:
            await self._check_settings(former, after)
        self._check_version(after, "after the command")
        return after

    async def _check_settings(self, former: FormerSettings, snapshot: ClusterSnapshot) -> None:
        """Reports what a restart has changed. A lost setting looks like an edit, so it stays."""
        member = snapshot.member(self._step.node)
        assert member is not None, "it has answered"
        assert member.view is not None, "it has answered"
        is_alone = without_replica(snapshot, [member])
        now = await self._settings(member) or (await self._persistence(snapshot) if is_alone else {})
        for note in settings_notes(member.view, former, now):
            self._context.note(note)
        try:
            if is_alone:
                self._require_data(member.view, former, now)
        except MissingDataError as error:
            self._stop_for(error, member.view, former)
        self._context.record_settings(None)

    async def _settings(self, member: Member) -> dict[str, str]:
        assert member.view is not None, "it has answered"
        fleet, node = self._context.fleet, member.view.address
        return await (
            data_settings(fleet, node) if self._step.server else readable_settings(fleet, node, "*")
        )

    async def _persistence(self, snapshot: ClusterSnapshot) -> dict[str, str]:
        settings = await current_settings(self._context.fleet, snapshot, (*PERSISTENCE, *DATA_NAMES))
        return settings.get(self._step.node, {})

    def _check_version(self, snapshot: ClusterSnapshot, when: str) -> None:
        step = self._step
        now = snapshot.member(step.node)
        if step.after and now is not None and now.server != step.after:
            raise CtlError(
                f"{self._name} runs {now.server} {when}, not {step.after}",
                f"Install {step.after} there first.",
            )

    # Conditions to wait for

    async def _others(self) -> tuple[NodeView, ...]:
        seats = (seat for seat in self._context.roster.seats if seat.node != self._step.node)
        addresses = [Address.parse(seat.address).of_node(seat.node) for seat in seats]
        return (await gather_only(self._context.fleet, addresses, "server")).views

    def _unwell(self, snapshot: ClusterSnapshot) -> str:
        """Like `unwell`, but raises OtherNodeExitedError if this node works and another local one has exited:
        waiting would not bring that back.
        """
        cluster, own = self._context.local, snapshot.member(self._step.node)
        works = own is not None and own.reachable and (own.is_primary or own.link_state == "up")
        silent = {member.name for member in snapshot.members if not member.reachable}
        if cluster is not None and works and silent and self._step.server:
            cluster, _ = self._local()
            exited = (str(cluster.address(node)) for node in cluster.nodes if not node.running)
            if down := [name for name in exited if name in silent]:
                raise OtherNodeExitedError(
                    f"{listed(down, 'is')} not running", "Start it with `ctl cluster start` first."
                )
        return unwell(snapshot, self._count)

    async def _until_answering_or_stopped(self) -> ClusterSnapshot:
        """A node that is busy or loading must not be restarted without its failover and its checks.

        One that stays silent may be, if others serve all slots. Raises CtlError otherwise.
        """

        def silent(snapshot: ClusterSnapshot) -> str:
            own = snapshot.member(self._step.node)
            if own is None or own.reachable or own.reason == NOT_RUNNING:
                return ""
            return f"{self._name} does not answer: {own.reason}"

        try:
            return await self._until(silent, 0)
        except CtlError as error:
            snapshot = await self._context.look()
            if silent(snapshot) and any(each.line.slots and not each.reachable for each in snapshot.members):
                raise CtlError(
                    error.text,
                    "It may have writes that no other node has. Wait for it, or restart it yourself.",
                ) from error
            return snapshot

    async def _until_believed(self, hearing: BusContact) -> ClusterSnapshot:
        def missing(snapshot: ClusterSnapshot) -> str | None:
            own = snapshot.member(self._step.node)
            if own and own.view and own.view.voter_set is None and snapshot.named_voters:
                raise CtlError(
                    f"{self._name} runs {own.server}, which does not support named voters",
                    f"Install {self._step.before} there again, and roll back. {SWITCH_BACK}",
                )
            return hearing.unmet(snapshot) or lacking(snapshot, self._step.node) or self._unwell(snapshot)

        return await self._until(missing, STEADY_S)

    async def _until(
        self, missing: Callable[[ClusterSnapshot], str | None], steady_s: float
    ) -> ClusterSnapshot:
        """Returns once nothing has been missing for `steady_s`. The timeout is suspended during a full sync,
        unless the node keeps starting new ones. Raises CtlError.
        """
        deadline_s = trio.current_time() + self._context.timeout_s
        met_since_s, first_syncs = math.inf, None
        while True:
            try:
                snapshot = await self._context.look()
                lacks = missing(snapshot)
            except UnreachableError as error:
                snapshot, lacks = ClusterSnapshot(()), error.text
            now_s = trio.current_time()
            if not lacks:
                met_since_s = min(met_since_s, now_s)
                if now_s - met_since_s >= steady_s:
                    return snapshot
            else:
                met_since_s = math.inf
                self._context.say(lacks)
                syncs, copying = _syncs(snapshot, self._step.node)
                first_syncs = syncs if first_syncs is None else first_syncs
                if not copying and (syncs or 0) - (first_syncs or 0) >= SYNCS_MAX:
                    raise CtlError(f"{lacks}, even after {SYNCS_MAX} full syncs")
                if copying:
                    deadline_s = now_s + self._context.timeout_s
                if now_s > deadline_s:
                    raise CtlError(f"after {self._context.timeout_s:g} s {lacks}")
            await pause_after(snapshot.views)


def _syncs(snapshot: ClusterSnapshot, node: str) -> tuple[int | None, bool]:
    """The number of full syncs that the node's primary has started (None if not reported), and whether the
    node is in a full sync or loading its own data.
    """
    member = snapshot.member(node)
    primary = snapshot.member(member.line.primary_id or "") if member else None
    given = primary.view.info.get("sync_full") if primary and primary.view else None
    loading = any(reason.startswith("LOADING") for reason in snapshot.unreachable.values())
    return int(given) if given else None, loading or (member is not None and member.link_state == "syncing")
