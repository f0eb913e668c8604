"""Gives commands access to the services that exist only in cluster mode."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from node.base.errors import CommandError
from node.config.config import Config

if TYPE_CHECKING:
    from node.cluster.replies import ClusterReplies
    from node.cluster.service import Cluster
    from node.shared_settings.service import SharedSettings
    from node.slot_migration.service import Migrations

DISABLED = b"ERR This instance has cluster support disabled"


@dataclass(eq=False, repr=False)
class ClusterAccess:
    """Gives commands the services of cluster mode.

    The `installed` services are None when cluster-enabled is no.
    """

    config: Config
    installed: Cluster | None
    installed_migrations: Migrations | None
    installed_replies: ClusterReplies | None
    is_loading: Callable[[], bool]
    installed_settings: SharedSettings | None = None

    @property
    def cluster(self) -> Cluster:
        """Returns the cluster service. Raises CommandError without cluster mode."""
        if self.installed is None:
            raise CommandError(DISABLED)
        return self.installed

    @property
    def migrations(self) -> Migrations:
        """Returns the slot migration service. Raises CommandError without cluster mode."""
        if self.installed_migrations is None:
            raise CommandError(DISABLED)
        return self.installed_migrations

    @property
    def replies(self) -> ClusterReplies:
        """Returns the encoder of replies about the cluster. Raises CommandError without cluster mode."""
        if self.installed_replies is None:
            raise CommandError(DISABLED)
        return self.installed_replies

    @property
    def settings(self) -> SharedSettings:
        """Returns the cluster's users and settings. Raises CommandError without cluster mode."""
        if self.installed_settings is None:
            raise CommandError(DISABLED)
        return self.installed_settings

    def require(self) -> None:
        """Checks that cluster mode is enabled. Raises CommandError."""
        if self.installed is None:
            raise CommandError(DISABLED)
