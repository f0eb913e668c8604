"""The digest of a data set, as returned by DEBUG DIGEST. It shows whether two servers hold the same data.

Keys are xored in, each with its value and whether it expires, so their order is irrelevant. The order of
databases does matter.

Source: debug.c of Redis 7.0.
"""

from collections.abc import Iterable

from node.base.errors import NO_MEMORY_FOR_COMMAND, CommandError
from node.dataset.database import Database
from node.dataset.value_digest import ABSENT, mixed, value_digest, xored


def dataset_digest(databases: Iterable[Database]) -> bytes:
    """Twenty bytes, all zero if there are no keys. Expired keys count until they are removed.

    Raises CommandError.
    """
    digest = ABSENT
    for database in databases:
        if not database.count:
            continue
        digest = mixed(digest, database.index.to_bytes(4, "big"))
        for key in database.keys():  # noqa: SIM118
            if not database.can_copy(key, samples=0):
                raise CommandError(NO_MEMORY_FOR_COMMAND)
            value = database.partition(database.key_slot(key)).read(key)
            one = value_digest(value, expires=key in database.expiries, start=mixed(ABSENT, key))
            digest = xored(digest, one)
    return digest
