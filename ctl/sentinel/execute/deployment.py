"""A primary with its replicas and sentinels, as the target of a change."""

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from pathlib import Path

import trio

from ctl.access.plan.passwords import NODES, SENTINELS, hash_of
from ctl.changes.execute.journal.deployment import Deployment
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.read.gather import refused
from ctl.errors import CtlError, UnreachableError
from ctl.inspection import text_of
from ctl.sentinel.execute.gather import PROGRAM, SentinelConnections, ask_sentinel
from ctl.sentinel.snapshot import DeploymentSnapshot, flags_of
from ctl.snapshot import Address, ClusterSnapshot
from node.resp.client import LinkError, ReplyError

BACK_WITHIN_S = 3.0
NO_ACL_FILE = "not configured to use an ACL file"
_NAMED = re.compile(r" name=sentinel-([0-9a-f]{8})-.* user=(\S+)")


class SentinelDeployment(Deployment):
    """A primary with its replicas and sentinels.

    `party` has the connections to both servers and sentinels.
    """

    program = PROGRAM

    def __init__(self, party: SentinelConnections) -> None:
        super().__init__(party.servers)
        self._party = party
        self._sentinels: frozenset[Address] = frozenset()
        self._renewed: dict[str, tuple[str, float]] = {}

    @property
    def fleets(self) -> Mapping[str, Fleet]:
        return {NODES: self._party.servers, SENTINELS: self._party.sentinels}

    def fleet_of(self, node: Address) -> Fleet:
        return self._party.sentinels if node in self._sentinels else self._party.servers

    async def look(self, _seeds: Iterable[Address], *, patience_s: float | None = None) -> DeploymentSnapshot:  # noqa: ARG002
        """A snapshot of everything that the sentinels know. Raises CtlError."""
        snapshot = await self._party.look()
        self._sentinels |= {view.address for view in snapshot.sentinels}
        # Remember all sentinels: the one that the user named may go away.
        self._party.watch = replace(self._party.watch, sentinels=tuple(sorted(self._sentinels)))
        return DeploymentSnapshot.of(snapshot)

    def config_command(self, node: Address) -> tuple[str, ...]:
        return ("SENTINEL", "CONFIG") if node in self._sentinels else super().config_command(node)

    def rewrite_command(self, node: Address) -> tuple[str, ...]:
        return ("SENTINEL", "FLUSHCONFIG") if node in self._sentinels else super().rewrite_command(node)

    async def save(self, node: Address, aof: Path | None = None) -> None:
        """Makes a node save its settings. A sentinel has no CONFIG REWRITE; it uses SENTINEL FLUSHCONFIG."""
        if node not in self._sentinels:
            await super().save(node, aof)
            return
        await save_sentinel(self._party.sentinels, node)

    def lockable(self, snapshot: ClusterSnapshot) -> tuple[Address, ...]:
        """Includes the replicas, since one of them may become the primary."""
        assert isinstance(snapshot, DeploymentSnapshot)
        servers = snapshot.watched.servers.members
        return tuple(member.view.address for member in servers if member.view)

    # The sentinels' logins at the servers

    async def renew_logins(
        self, snapshot: ClusterSnapshot, user: str, wanted: Collection[str], password: str | None
    ) -> str:
        """Updates one sentinel at a time. Each drops its connections to log in again, and meanwhile may think
        that the primary is down. So the next waits until the previous one has reached the primary again.
        """
        assert isinstance(snapshot, DeploymentSnapshot)
        name = snapshot.watched.name
        logins: dict[str, str] = {}
        for view in snapshot.watched.sentinels:
            known, since_s = self._renewed.get(view.sentinel_id, ("", 0.0))
            if known not in wanted:
                logins = logins or await self._logins(snapshot)
                own = logins.get(view.sentinel_id[:8])
                if own is None:
                    return f"the sentinel {view.address} is not logged in at the servers"
                if own != user:
                    continue
                if password is None:
                    raise CtlError(
                        f"sentinels log in as {user}, but no server stores the password that they need",
                        "Give it again, in SHOAL_NEW_PASSWORD.",
                    )
                since_s = trio.current_time()
                if not await self._set_auth_pass(view.address, name, password):
                    return f"the sentinel {view.address} does not answer"
                self._renewed[view.sentinel_id] = (hash_of(password), since_s)
            if not await self._is_back(view.address, name, since_s):
                return f"the sentinel {view.address} has not reached the primary again yet"
        return ""

    async def _set_auth_pass(self, sentinel: Address, name: str, password: str) -> bool:
        """Sets auth-pass, which the sentinel saves itself. False if it is unreachable; raises CtlError if it
        refuses.
        """
        try:
            await self._party.sentinels.call(sentinel, "SENTINEL", "SET", name, "auth-pass", password)
        except ReplyError as error:
            raise refused(sentinel, "SENTINEL SET auth-pass", error) from error
        except LinkError:
            return False
        return True

    async def _is_back(self, sentinel: Address, name: str, since_s: float) -> bool:
        """Whether the primary has answered the sentinel since `since_s`; waits briefly for that."""
        with trio.move_on_after(BACK_WITHIN_S):
            async for _ in Polling():
                try:
                    primary = (await ask_sentinel(self._party.sentinels, sentinel, name)).primary
                except LinkError, ReplyError:
                    return False
                answered_ms = int(primary.get("last-ok-ping-reply", "0"))
                is_linked = not {"disconnected", "s_down"} & flags_of(primary)
                if is_linked and answered_ms < (trio.current_time() - since_s) * 1000:
                    return True
        return False

    async def _logins(self, snapshot: DeploymentSnapshot) -> dict[str, str]:
        """The user that each sentinel is logged in as on the servers, by the prefix of the sentinel's id."""
        found: dict[str, str] = {}
        for server in snapshot.watched.servers.views:
            try:
                reply = await self._party.servers.call(server.address, "CLIENT", "LIST")
            except LinkError:
                continue
            except ReplyError as error:
                raise refused(server.address, "CLIENT LIST", error) from error
            found |= {
                match[1]: match[2] for match in map(_NAMED.search, text_of(reply).splitlines()) if match
            }
        return found


async def save_sentinel(fleet: Fleet, node: Address) -> None:
    """Makes a sentinel save its users and settings. Raises CtlError."""
    try:
        users, settings = await fleet.pipeline(node, [("ACL", "SAVE"), ("SENTINEL", "FLUSHCONFIG")])
    except LinkError as error:
        raise UnreachableError(str(error)) from error
    if isinstance(users, ReplyError) and NO_ACL_FILE in users.text:
        users = None  # its users are in its configuration file
    for reply in (users, settings):
        if isinstance(reply, ReplyError):
            raise refused(node, "to save its users and settings", reply)
