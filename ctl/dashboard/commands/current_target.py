"""The cluster that the dashboard shows. Its nodes and its password can change while the dashboard runs."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace

from ctl.access.plan.passwords import DEFAULT
from ctl.changes.commands.stages import reloaded
from ctl.core.commands.common import ClusterTarget
from ctl.core.execute.connect.fleet import Fleet
from ctl.errors import CtlError


class CurrentTarget:
    """Follows the record of a local or deployed cluster, and any password that the page sets."""

    def __init__(self, where: ClusterTarget) -> None:
        self._where = where

    def get(self) -> ClusterTarget:
        before = self._where.local or self._where.deployed
        with suppress(CtlError):  # the cluster may have been destroyed
            where = reloaded(self._where)
            if before and (now := where.local or where.deployed):
                self._where = where
                if now.credentials.password != before.credentials.password:
                    self.use_password(now.credentials.user, now.credentials.password)
        return self._where

    def use_password(self, user: str | None, password: str | None) -> None:
        """Has no effect if the dashboard logs in as another user."""
        own = self._where.credentials
        if (own.user or DEFAULT) == (user or DEFAULT):
            self._where = replace(self._where, credentials=replace(own, password=password or None))

    def logged_in[**P, T](self, fleet: Fleet, read: Callable[P, Awaitable[T]]) -> Callable[P, Awaitable[T]]:
        """Wraps `read`, the only user of `fleet`, so that it runs with the current password."""

        async def wrapped(*args: P.args, **kwargs: P.kwargs) -> T:
            if (password := self.get().credentials.password) != fleet.credentials.password:
                await fleet.log_in(password, None)
            return await read(*args, **kwargs)

        return wrapped
