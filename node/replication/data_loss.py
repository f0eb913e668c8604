"""Protects a replica's data from a primary that has lost its own.

If a supervisor restarts a primary without persistence before the failover happens, the primary comes back
empty. Its replicas would copy that, and all data would be lost although they had it. So a replica inspects
the result of a full sync before it replaces its own data. It keeps its own data if

- the data came from this primary, and the replica has not been told to follow another one since,
- the primary's history is unrelated to ours: it has restarted, and without a file that records its position
  (a FLUSHALL, however it reaches us, is part of the same history), and
- the snapshot is nearly empty: less than a hundredth of the keys held here (clients may already have written
  some).

A replica that has restarted too may have missed a flush, so it also asks the primary (REPLCONF LOST FILES)
whether that started without any data file, and has had no flush since. It defends only files that it keeps up
to date: without persistence, a leftover snapshot may be of any age.

The replica then keeps serving its data, logs the fact, and retries periodically. In a cluster it stands for
election, as with CLUSTER FAILOVER FORCE; the primary becomes its replica and gets the data back. The primary
does not serve until that has happened, or its replicas have shown that they have no more data than it has
(`gossip.fencing.data_loss`). The directive replica-refuse-empty-primary controls this: yes, no, or auto,
which means yes in a cluster.
"""

from __future__ import annotations

from collections.abc import Sequence

from node.base.plurals import plural
from node.config.config import Config
from node.config.table import CLUSTER_ENABLED, REPLICA_REFUSE_EMPTY_PRIMARY
from node.dataset.database import Database
from node.persistence.snapshot import StreamPosition

_FEWER_BY = 100


class PrimaryLostData(Exception):  # noqa: N818  a condition of the other side, not a mistake
    """The primary has lost its data. The message is worded to follow the primary's address."""

    def __init__(self, keys: int, held: int) -> None:
        super().__init__(
            f"was restarted without its data: it has {plural(keys, 'key')}, so this replica keeps its own "
            f"{held} (replica-refuse-empty-primary)"
        )


def is_data_loss(keys: int, held: int) -> bool:
    """Whether a data set of `keys` keys is nearly empty compared with the `held` keys here."""
    return keys * _FEWER_BY < held


def refuses_data_loss(config: Config) -> bool:
    """Whether replica-refuse-empty-primary is in effect."""
    chosen = config[REPLICA_REFUSE_EMPTY_PRIMARY]
    return chosen == "yes" or (chosen == "auto" and config[CLUSTER_ENABLED])


def has_lost_data(config: Config, databases: Sequence[Database], position: StreamPosition | None) -> bool:
    """Whether replicas would refuse this node, which has just loaded its files.

    `position` is where its replication stream continues, or None if it starts a new history.
    """
    return (
        position is None and not any(database.count for database in databases) and refuses_data_loss(config)
    )
