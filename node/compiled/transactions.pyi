from collections.abc import Callable

from node.dispatch.transactions import Transactions
from node.compiled.plane import Plane
from node.client.session import Session

def install(
    plane: Plane,
    units: Callable[[], object],
    transactions: Transactions,
    session: type[Session],
) -> None: ...
